"""Messages between the supervisor and the SNMP process."""

from typing import Final, final

from msgspec import Raw, Struct

from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.observe.events.event_ring import Entry

FORWARDED: Final = frozenset(
    {
        "vrrp_state_changed", "vrrp_group_changed", "real_server_up", "real_server_down",
        "quorum_gained", "quorum_lost", "role_revived",
    }
)  # fmt: skip
"""The events after which a view is out of date."""


@final
class Specs(Struct, frozen=True, tag=True):
    """To the SNMP process: the configuration in force, encoded as in ``Loaded``."""

    snmp: Raw
    director: Raw
    router: Raw


@final
class Events(Struct, frozen=True, tag=True):
    """To the SNMP process: events of :data:`FORWARDED`."""

    entries: list[Entry]


@final
class GetView(Struct, frozen=True, tag=True):
    """To the supervisor: ask one role, so that a stuck role delays no other."""

    role: RoleName


@final
class View(Struct, frozen=True, tag=True):
    """To the SNMP process: the state of *role*, after its earlier events; ``null`` if unknown."""

    role: RoleName
    body: Raw


@final
class Connection(Struct, frozen=True, tag=True):
    """To the supervisor: why monitors get no answer through *socket*; empty if they do."""

    socket: str
    problem: str


type ToSnmp = Specs | Events | View
type FromSnmp = GetView | Connection
