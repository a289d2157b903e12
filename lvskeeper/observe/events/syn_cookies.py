"""The events of SYN cookies: floods, XDP, and the options that cookies promise.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class SynProxyMismatch(Event, frozen=True):
    """SYN cookies promise clients a TCP option value that some real servers do not support."""

    NAME: ClassVar = "syn_proxy_mismatch"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SERVICE_IN_DOUBT,)
    MOMENTARY: ClassVar = "A promise below the servers' values is advice: it only costs throughput."
    CURE: ClassVar = (
        "Give all real servers the same MTU and tcp_rmem; leave syn_proxy_mss and syn_proxy_wscale "
        "at auto, or set them to what the servers offer."
    )
    virtual_server: Annotated[str, "the virtual server"]
    option: Annotated[str, "mss or wscale"]
    promised: Annotated[int, "value promised to clients"]
    offered: Annotated[str, "values that the real servers support"]
    consequence: Annotated[str, "effect on the connections"]


@final
class SynCookiesOn(Event, frozen=True):
    """A service gets more SYNs than the rate of its ``syn_proxy``, so it answers with cookies."""

    NAME: ClassVar = "syn_cookies_on"
    LEVEL: ClassVar = Level.NOTICE
    service: Annotated[str, "the virtual service"]
    above: Annotated[int, "its limit of SYNs per second"]


@final
class SynCookiesOff(Event, frozen=True):
    """The connections of a service with ``syn_proxy`` are ordinary again."""

    NAME: ClassVar = "syn_cookies_off"
    LEVEL: ClassVar = Level.NOTICE
    service: Annotated[str, "the virtual service"]
    lasted: Annotated[str, "how long it has sent cookies"]


@final
class XdpChanged(Event, frozen=True):
    """XDP began or ceased to answer the SYNs of a flood at a device."""

    NAME: ClassVar = "xdp_changed"
    device: Annotated[str, "the device"]
    change: Annotated[str, "attached or detached"]


@final
class XdpUnavailable(Event, frozen=True):
    """XDP cannot answer the SYNs of a flood. nftables answers them, with more CPU time."""

    NAME: ClassVar = "xdp_unavailable"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "It needs Linux 6.0, libbpf, and a device without another XDP program."
    reason: Annotated[str, "why"]


@final
class SynFloodStarted(Event, frozen=True):
    """A SYN flood has started: for seconds, clients send SYNs without completing the handshake.

    SYN cookies keep these SYNs away from the real servers.
    """

    NAME: ClassVar = "syn_flood_started"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SYN_FLOOD,)
    CURE: ClassVar = "Nothing, unless the link is full; `syn_flood_ended` reports the end."
    syns: Annotated[int, "SYNs since the flood started"]
    handshakes: Annotated[int, "handshakes that clients completed since then"]
    rate: Annotated[int, "highest number of SYNs per second without a handshake so far"]


@final
class SynFloodEnded(Event, frozen=True):
    """A SYN flood has ended."""

    NAME: ClassVar = "syn_flood_ended"
    LEVEL: ClassVar = Level.NOTICE
    syns: Annotated[int, "SYNs during the flood"]
    handshakes: Annotated[int, "handshakes that clients completed during the flood"]
    peak: Annotated[int, "highest number of SYNs per second without a handshake"]
    duration: Annotated[str, "duration of the flood"]


@final
class SynCounters(Event, frozen=True):
    """Counters of SYN cookies, logged on request (SIGUSR1)."""

    NAME: ClassVar = "syn_counters"
    LEVEL: ClassVar = Level.NOTICE
    syns: Annotated[int, "SYNs answered with a cookie"]
    handshakes: Annotated[int, "ACKs with a valid cookie"]
    forged: Annotated[int, "ACKs with an invalid or expired cookie"]
    flood: Annotated[str, "yes during a flood, otherwise no"]
    rates: Annotated[str, "increase per second of each growing counter, by the kernel's name"]
    others: Annotated[str, "other counters of the kernel that are not 0"]
