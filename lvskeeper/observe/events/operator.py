"""The events of operator requests: overrides, drains, and reloads that need a confirmation.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level


@final
class HandoverBegan(Event, frozen=True):
    """An operator sent the clients of this director to other nodes: it announces no address."""

    NAME: ClassVar = "handover_began"
    LEVEL: ClassVar = Level.NOTICE
    addresses: Annotated[int, "number of withdrawn addresses"]
    by: Annotated[str, "the user who requested it"]
    reason: Annotated[str, "the operator's reason"]


@final
class HandoverEnded(Event, frozen=True):
    """An operator cancelled the handover: the director announces its addresses again."""

    NAME: ClassVar = "handover_ended"
    LEVEL: ClassVar = Level.NOTICE
    by: Annotated[str, "the user who requested it"]


@final
class VrrpHandoverBegan(Event, frozen=True):
    """An operator has handed VRRP instances over: they are master only while no peer can be."""

    NAME: ClassVar = "vrrp_handover_began"
    LEVEL: ClassVar = Level.NOTICE
    instances: Annotated[str, "the first instances"]
    by: Annotated[str, "the user who requested it"]
    reason: Annotated[str, "the operator's reason"]


@final
class VrrpHandoverEnded(Event, frozen=True):
    """An operator cancelled the handover of VRRP instances: their priorities decide again."""

    NAME: ClassVar = "vrrp_handover_ended"
    LEVEL: ClassVar = Level.NOTICE
    instances: Annotated[str, "the first instances"]
    by: Annotated[str, "the user who requested it"]


@final
class OverrideGiven(Event, frozen=True):
    """An operator drained, disabled or re-weighted a real server or a whole virtual server."""

    NAME: ClassVar = "override_given"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server; empty for all of the virtual server"]
    order: Annotated[str, "drain, weight or disable"]
    weight: Annotated[int, "the new weight"]
    lasts: Annotated[str, "time until the override ends by itself, if limited"]
    deadline: Annotated[str, "longest time that a drain waits for connections, if limited"]
    by: Annotated[str, "the user who requested it"]
    reason: Annotated[str, "the operator's reason"]


@final
class OverrideEnded(Event, frozen=True):
    """An override of an operator has ended."""

    NAME: ClassVar = "override_ended"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server; empty for all of the virtual server"]
    order: Annotated[str, "drain, weight or disable"]
    reason: Annotated[str, "the user who ended it, or why it ended by itself"]


@final
class OverrideResumed(Event, frozen=True):
    """A server has returned to the configuration, and an order from before its removal applies."""

    NAME: ClassVar = "override_resumed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "`lvskeeper status overrides` lists the order."
    CURE: ClassVar = (
        "If another machine has that address now, end the order with `lvskeeper undrain` or "
        "`enable`."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server; empty for all of the virtual server"]
    order: Annotated[str, "drain, weight or disable"]
    by: Annotated[str, "who has given it"]
    age: Annotated[str, "how long ago"]


@final
class OverrideOrphaned(Event, frozen=True):
    """A drained, disabled or re-weighted server is no longer in the configuration.

    lvskeeper keeps this override for an hour, in case the server returns.
    """

    NAME: ClassVar = "override_orphaned"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The order affects no server, and expires."
    CURE: ClassVar = (
        "If the server will not return, end the override with `lvskeeper undrain` or `enable`."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server; empty for all of the virtual server"]
    order: Annotated[str, "drain, weight or disable"]


@final
class DrainEnded(Event, frozen=True):
    """A drained server was removed from the kernel's IPVS table."""

    NAME: ClassVar = "drain_ended"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    reason: Annotated[str, "why the drain ended: no connections are left, or another cause"]
    connections: Annotated[int, "connections that were still open"]
    flows: Annotated[int, "UDP only: connection-tracking entries that were deleted"]
    took: Annotated[str, "time since the drain was requested"]


@final
class ReloadUnconfirmed(Event, frozen=True):
    """A reload was applied, and will be rolled back unless an operator confirms it in time."""

    NAME: ClassVar = "reload_unconfirmed"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "Run `lvskeeper confirm` to keep the new configuration."
    within: Annotated[str, "time left to confirm"]


@final
class ReloadConfirmed(Event, frozen=True):
    """An operator confirmed the reload: the new configuration stays."""

    NAME: ClassVar = "reload_confirmed"
    LEVEL: ClassVar = Level.NOTICE
    by: Annotated[str, "the user who confirmed it"]


@final
class ReloadRolledBack(Event, frozen=True):
    """No confirmation arrived in time, so the previous configuration is active again."""

    NAME: ClassVar = "reload_rolled_back"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The configuration that worked runs again."
    CURE: ClassVar = (
        "Correct the configuration file before the next start: it still has the rejected version."
    )
    operations: Annotated[int, "changes made to the kernel's table"]
    took: Annotated[str, "duration of the rollback"]
