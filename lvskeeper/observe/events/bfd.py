"""The events of the bfd role."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class BfdSessionUp(Event, frozen=True):
    """A BFD session came up: packets pass in both directions."""

    NAME: ClassVar = "bfd_session_up"
    LEVEL: ClassVar = Level.NOTICE
    session: Annotated[str, "name of the session"]
    neighbour: Annotated[str, "address of the neighbour"]


@final
class BfdSessionDown(Event, frozen=True):
    """A BFD session went down."""

    NAME: ClassVar = "bfd_session_down"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.BFD_DOWN, Kind.FAST_FAILOVER_OFF)
    session: Annotated[str, "name of the session"]
    neighbour: Annotated[str, "address of the neighbour"]
    reason: Annotated[str, "why"]
    lasted: Annotated[str, "how long it was up"]


@final
class BfdReport(Event, frozen=True):
    """State of a BFD session, logged on request (SIGUSR1)."""

    NAME: ClassVar = "bfd_report"
    LEVEL: ClassVar = Level.NOTICE
    session: Annotated[str, "name of the session"]
    neighbour: Annotated[str, "address of the neighbour"]
    state: Annotated[str, "UP, DOWN or INIT"]
    since: Annotated[str, "time in this state"]
    reason: Annotated[str, "why it is not up"]
    flaps: Annotated[int, "how often it went down"]
    received: Annotated[int, "packets of the neighbour"]


@final
class BfdSocketFailed(Event, frozen=True):
    """The bfd role cannot receive packets; lvskeeper retries every second."""

    NAME: ClassVar = "bfd_socket_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.BFD_DOWN, Kind.FAST_FAILOVER_OFF)
    reason: Annotated[str, "error of the kernel"]
    hint: Annotated[str, "what to do"]


@final
class BfdSendFailed(Event, frozen=True):
    """The packets of a session cannot be sent; logged again only after a success."""

    NAME: ClassVar = "bfd_send_failed"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.BFD_DOWN, Kind.FAST_FAILOVER_OFF)
    session: Annotated[str, "name of the session"]
    reason: Annotated[str, "error of the kernel"]
    hint: Annotated[str, "what to do"]


@final
class BfdLate(Event, frozen=True):
    """The bfd role ran late, so neighbours may have taken sessions down; logged once a minute."""

    NAME: ClassVar = "bfd_late"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It reports one delay."
    CURE: ClassVar = (
        "Set `bfd_rt_priority` and `bfd_no_swap`, reduce the load of the machine, or use longer "
        "intervals."
    )
    late: Annotated[str, "the longest delay"]
