"""The events of the eBPF programs for ``toa``, ``proxy_protocol`` and ``fast_path``.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class ToaAttached(Event, frozen=True):
    """The director now sends clients' addresses to real servers as a TCP option (``toa``)."""

    NAME: ClassVar = "toa_attached"
    services: Annotated[int, "virtual services with toa"]
    devices: Annotated[int, "devices that lead to their real servers"]


@final
class ToaUnavailable(Event, frozen=True):
    """``toa`` does not work, so the real servers see local addresses instead of their clients.

    Everything else works. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "toa_unavailable"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolUnavailable(Event, frozen=True):
    """``proxy_protocol`` does not work, so the director refuses the clients of its real servers.

    lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "proxy_protocol_unavailable"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolMismatch(Event, frozen=True):
    """A real server does not expect the PROXY header that it gets, or misses one."""

    NAME: ClassVar = "proxy_protocol_mismatch"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.PROXY_MISMATCH,)
    real_server: Annotated[str, "address and port"]
    reason: Annotated[str, "how it reacts"]
    hint: Annotated[str, "what to do"]


@final
class FastPathAttached(Event, frozen=True):
    """The programs of ``fast_path`` are now at the devices that have addresses."""

    NAME: ClassVar = "fast_path_attached"
    devices: Annotated[int, "devices with the programs"]


@final
class FastPathUnavailable(Event, frozen=True):
    """``fast_path`` does not work, so all packets take the kernel's path.

    Clients are served. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "fast_path_unavailable"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProgramsRepaired(Event, frozen=True):
    """Another program removed eBPF programs from a device; lvskeeper has attached them again."""

    NAME: ClassVar = "programs_repaired"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.DRIFT_RETURNS,)
    MOMENTARY: ClassVar = "A single repair leaves none."
    CURE: ClassVar = (
        "Let scripts with `tc` delete only their own filters, and keep the qdisc clsact."
    )
    keyword: Annotated[str, "the keyword that needs them"]
    devices: Annotated[str, "where they were missing"]


@final
class ProgramsBypassed(Event, frozen=True):
    """Packets to or from real servers miss the eBPF programs of a keyword."""

    NAME: ClassVar = "programs_bypassed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.FEATURE_FAILS,)
    keyword: Annotated[str, "the keyword that needs them"]
    reason: Annotated[str, "the servers, the effect and the cause"]
    hint: Annotated[str, "what to do"]


@final
class ProgramsPassed(Event, frozen=True):
    """No packets are known to miss the eBPF programs of a keyword any more."""

    NAME: ClassVar = "programs_passed"
    LEVEL: ClassVar = Level.NOTICE
    keyword: Annotated[str, "the keyword that needs them"]
