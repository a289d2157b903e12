"""The events of addresses on devices, of paused checks, incomplete pages and silent servers.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level


@final
class VipBound(Event, frozen=True):
    """A virtual address was added to its device with the quorum, or removed after its loss."""

    NAME: ClassVar = "vip_bound"
    LEVEL: ClassVar = Level.NOTICE
    address: Annotated[str, "the address"]
    device: Annotated[str, "the device of `vip_bind_dev`"]
    change: Annotated[str, "added, removed, or restored after another program had removed it"]


@final
class VipBindFailed(Event, frozen=True):
    """A virtual address could not be added to its device or removed from it; lvskeeper retries."""

    NAME: ClassVar = "vip_bind_failed"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Follow the instruction in `hint`."
    change: Annotated[str, "the requested change"]
    reason: Annotated[str, "why the kernel refused it"]
    hint: Annotated[str, "what to do"]


@final
class ChecksRest(Event, frozen=True):
    """The checks of a virtual server paused or resumed.

    With `ha_suspend`, checks run only while the director has the virtual address.
    """

    NAME: ClassVar = "checks_rest"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    resting: Annotated[bool, "true: paused; false: resumed"]


@final
class RealServerSilent(Event, frozen=True):
    """Clients of a real server get no reply, although its checks may succeed.

    The kernel's counters show it. Replies that do not pass through the director (DR, TUN) cannot be
    counted.
    """

    NAME: ClassVar = "real_server_silent"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = (
        "Run `lvskeeper doctor`: often a firewall on the director drops the replies. Otherwise "
        "look at the firewall and the routes of the real server."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    what: Annotated[str, "what the counters show"]
    connections: Annotated[int, "new connections since its last reply"]
    packets: Annotated[int, "packets to it since then"]


@final
class RealServerReplies(Event, frozen=True):
    """A silent real server replies to clients again, or has received no packet for 30 seconds."""

    NAME: ClassVar = "real_server_replies"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]


@final
class VirtualServerSilent(Event, frozen=True):
    """No client of a virtual server gets a reply: all its real servers with clients are silent."""

    NAME: ClassVar = "virtual_server_silent"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "As for `real_server_silent`."
    virtual_server: Annotated[str, "the virtual server"]


@final
class VirtualServerReplies(Event, frozen=True):
    """Clients of a silent virtual server get replies again, or none has sent a packet lately."""

    NAME: ClassVar = "virtual_server_replies"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]


@final
class BackupServersServe(Event, frozen=True):
    """The backup servers serve, because too many real servers are down or the quorum is lost."""

    NAME: ClassVar = "backup_servers_serve"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Repair the real servers that are down."
    virtual_server: Annotated[str, "the virtual server"]
    down: Annotated[str, "how many of its real servers are down"]


@final
class BackupServersRest(Event, frozen=True):
    """The backup servers no longer serve."""

    NAME: ClassVar = "backup_servers_rest"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    up: Annotated[bool, "whether any backup server is up; if so, the real servers serve again"]


@final
class ClientsReset(Event, frozen=True):
    """``on_server_down`` resets the clients of a failed real server, so that they connect again."""

    NAME: ClassVar = "clients_reset"
    service: Annotated[str, "the virtual service"]
    real_server: Annotated[str, "the failed real server"]
    clients: Annotated[int, "their connections"]


@final
class ClientRefused(Event, frozen=True):
    """A real server has refused a client, so it is checked at once; at most once a second."""

    NAME: ClassVar = "client_refused"
    LEVEL: ClassVar = Level.DEBUG
    address: Annotated[str, "address of the real server"]


@final
class SlowStartBegan(Event, frozen=True):
    """A real server has come up, and gets its share of the clients step by step."""

    NAME: ClassVar = "slow_start_began"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    takes: Annotated[str, "time until it gets its whole share"]


@final
class SlowStartEnded(Event, frozen=True):
    """A real server gets its whole share of the clients now."""

    NAME: ClassVar = "slow_start_ended"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]


@final
class VipUnanswered(Event, frozen=True):
    """A real server answers at its own address, but not at the virtual one (``check_vip``)."""

    NAME: ClassVar = "vip_unanswered"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Do on the real server what the event says; docs/forwarding.md has all steps."
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    cause: Annotated[str, "what the real server lacks"]
    command: Annotated[str, "what to do there"]


@final
class VipChecksUnavailable(Event, frozen=True):
    """``check_vip`` does not work, so checks go to the real servers' own addresses.

    lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "vip_checks_unavailable"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class PageIncomplete(Event, frozen=True):
    """A check succeeded, but the page has a wrong length; logged once for each check."""

    NAME: ClassVar = "page_incomplete"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "Correct the web server. With `digest`, such a page takes the server down."
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    detail: Annotated[str, "what is wrong"]
