"""Events of suspects, and of ``redispatch``."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class RealServerSuspect(Event, frozen=True):
    """A real server fails a client and a probe, or at the VIP, or has an invalid certificate.

    It has weight 0 until that ends, or its checks take it down. It keeps its connections.
    """

    NAME: ClassVar = "real_server_suspect"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SERVER_SUSPECT,)
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    reason: Annotated[str, "how it fails"]


@final
class RealServerCleared(Event, frozen=True):
    """A suspect has its weight again."""

    NAME: ClassVar = "real_server_cleared"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    reason: Annotated[str, "why it is no longer a suspect"]


@final
class ClientsMoved(Event, frozen=True):
    """Clients that waited for a real server reach another one with their next SYN."""

    NAME: ClassVar = "clients_moved"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server that did not accept them"]
    clients: Annotated[int, "their connections"]


@final
class RealServerUnprobed(Event, frozen=True):
    """A real server is up, but has never answered a probe, so it cannot become a suspect."""

    NAME: ClassVar = "real_server_unprobed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It is advice: the server may admit only clients. `explain` has it."
    CURE: ClassVar = (
        "Let the director connect to the port of the real server. If that listens only at the "
        "virtual address, add `check_vip`."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    reason: Annotated[str, "how the probes failed"]
