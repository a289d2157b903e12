"""Requests to the supervisor and to the roles, and their responses.

Each request has a number, and its response has the same one, so that many may be open at the same
time. The body of a response is JSON of a type in :mod:`lvskeeper.observe`. A process that only
forwards it does not decode it.
"""

from typing import Annotated, Final, Literal, final

import msgspec

from lvskeeper.core.access.denials import Denial
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.daemon.specs.web import WebSpec
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.nodes import ClusterSummary, DifferenceView, SharedOrder
from lvskeeper.observe.views.router import Holder
from lvskeeper.observe.views.snapshot import ErrorView

NOTHING: Final = msgspec.Raw(b"null")
"""An empty body, or an empty part of a configuration."""

type Wait = Annotated[float, msgspec.Meta(ge=0, le=86_400)]
"""Seconds. The limits also refuse ``inf`` and ``nan``, which JSON cannot carry."""


@final
class GetSnapshot(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Return the state of the daemon."""

    roles: bool = True
    """Include the roles; False returns the supervisor's part only."""
    virtual_server: str | None = None
    """Of the IPVS process, only the virtual servers of this name, and those that are blocked.

    The cost then does not depend on the size of the table, and nothing is read from the kernel.
    """


@final
class GetProblems(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Return all that is wrong."""


@final
class Examine(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: return :class:`Examined`; *holders* are the instances of the router."""

    holders: tuple[Holder, ...]
    with_view: bool


@final
class Examined(msgspec.Struct, frozen=True):
    """The problems of the IPVS process, and if that was asked for, the view that shows them."""

    problems: tuple[Problem, ...]
    view: msgspec.Raw = NOTHING


@final
class GetNode(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Return what the other nodes of the cluster see; the IPVS process returns its part of it."""


@final
class GetServed(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: return the state of each virtual server, and nothing more."""


@final
class CopyYoung(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: copy all connections to the peer before a move; return how many were young."""


@final
class Withdraw(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: remove the announced addresses before a stop, and return their number."""


@final
class ReadEvents(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Return the events with a number above *after*; without it the *last* events."""

    after: int | None = None
    last: int = 50
    wait: Wait = 0.0
    """Seconds to wait for an event if there is none after that number."""


@final
class ListOverrides(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: return the overrides in force, and the progress of drains."""


@final
class Override(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: set or remove an override; the response comes when the kernel has it."""

    action: Literal["drain", "undrain", "weight", "disable", "enable"]
    server: str = ""
    """Real server: ``ADDRESS`` for all its ports, or ``ADDRESS:PORT``."""
    virtual_servers: tuple[str, ...] = ()
    """Names, with or without the protocol; empty for all that have the server."""
    weight: int = 0
    for_seconds: float | None = None
    """Seconds until the override ends by itself."""
    deadline_seconds: float | None = None
    """Seconds until a drain stops waiting for connections."""
    force: bool = False
    """Do it even if no server remains for new connections."""
    reason: str = ""
    more_servers: tuple[str, ...] = ()
    """Further real servers; if one is refused, all are."""
    if_needed: bool = False
    """It is no error if a configured subject has no override to remove."""
    dry_run: bool = False
    """Change nothing; only name the subjects, and say whether any would change."""


@final
class Deny(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: refuse clients at all virtual servers, or with *lift* serve them again."""

    networks: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    for_seconds: Annotated[float, msgspec.Meta(gt=0, le=3650 * 86_400)] | None = None
    reason: str = ""
    lift: bool = False
    force: bool = False
    """Accept a very large network."""
    if_needed: bool = False
    """It is no error if there is no order to lift."""


@final
class MergeDenials(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: adopt each order of another node that is later than the known one."""

    denials: tuple[Denial, ...]


@final
class MergeOverrides(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: adopt each override of another node that is later than the known one."""

    orders: tuple[SharedOrder, ...]


@final
class GetHandover(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process and router: return the progress of a handover."""


@final
class GetReadiness(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: return what it serves, and whether a change of master keeps connections."""


@final
class OrderHandover(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """IPVS process: announce no address. Router: leave the role of master to a peer."""

    cancel: bool = False
    reason: str = ""
    instances: tuple[str, ...] = ()
    """Names of VRRP instances and sync groups; empty for all."""
    force: bool = False
    """Do it although the peer is not known to be ready."""
    if_needed: bool = False
    """It is no error if there is nothing to cancel."""


@final
class Reload(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Supervisor: load the configuration file again."""

    confirm_seconds: float | None = None
    """Seconds. Roll back after this time unless the reload is confirmed."""
    wait: bool = True
    """Respond when the reload is applied and verified, or refused; False responds at once."""
    allow_empty: bool = False
    """Accept a file that has no virtual servers left, or that serves nothing at all."""


@final
class GetRecording(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """A role: return what the flight recorder has of the last minutes."""


@final
class WriteRecording(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Supervisor: write a recording of the last minutes."""


@final
class Confirm(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Supervisor: keep the running configuration, which would be rolled back otherwise."""


@final
class GetFiles(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Supervisor: the files of the running configuration."""


@final
class GetSettings(msgspec.Struct, frozen=True, tag=True, forbid_unknown_fields=True):
    """Supervisor: the settings of the running configuration, for the other nodes."""


type RoleQuestion = (
    GetSnapshot
    | Examine
    | GetNode
    | GetServed
    | GetRecording
    | ListOverrides
    | Override
    | Deny
    | MergeDenials
    | MergeOverrides
    | GetHandover
    | GetReadiness
    | OrderHandover
    | Withdraw
    | CopyYoung
)
"""Requests that a role handles."""
type Question = (
    RoleQuestion
    | GetProblems
    | ReadEvents
    | WriteRecording
    | Reload
    | Confirm
    | GetFiles
    | GetSettings
)
"""Requests that the supervisor handles, with the help of its roles."""


@final
class Request(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor, and supervisor to a role: answer *question*."""

    number: int
    question: Question
    by: str = ""
    """The user at the other end of the control socket."""


@final
class Response(msgspec.Struct, frozen=True, tag=True):
    """The answer to the request *number*: a *body*, or a *problem*, or both."""

    number: int
    body: msgspec.Raw = NOTHING
    problem: ErrorView | None = None


@final
class AccessRules(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to control process: open the socket to the users that *mode* and *group* admit."""

    mode: int = 0o600
    group: str = ""
    cluster: ClusterSpec | None = None
    """Also answer the other nodes of this cluster."""
    web: WebSpec | None = None


@final
class ControlFacts(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: what it knows for the list of problems."""

    problems: tuple[Problem, ...] = ()
    cluster: ClusterSummary | None = None


@final
class ControlProblem(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: a listener could not be set up as configured."""

    message: str
    hint: str = ""


@final
class WebRefusals(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: ``web_listen`` has refused a client, *total* so far."""

    client: str
    reason: str
    total: int


@final
class NodesChanged(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: nodes of the cluster differ, or do so no longer."""

    began: bool
    difference: DifferenceView


@final
class MastersChanged(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: the *nodes* are all master; without any, that has ended."""

    instance: str
    nodes: tuple[str, ...]


@final
class OrdersCompared(msgspec.Struct, frozen=True, tag=True):
    """Control process to supervisor: the IPVS process has the orders that other nodes had *at*."""

    at: float | None
    """Monotonic seconds; ``None`` if no other node has answered."""


type ToControl = AccessRules | Response
type FromControl = (
    Request
    | ControlFacts
    | ControlProblem
    | WebRefusals
    | NodesChanged
    | MastersChanged
    | OrdersCompared
)


class RequestError(Exception):
    """A request that failed or was refused; *problem* says why."""

    def __init__(self, code: str, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.problem = ErrorView(code, message, hint)
