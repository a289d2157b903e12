"""Answers the requests of the control socket, from the supervisor's own data and from the roles."""

import asyncio
import contextlib
import os
import sys
import time
from pathlib import Path
from typing import Final, assert_never, final

import msgspec

from lvskeeper import __version__
from lvskeeper.daemon.ipc.channel import Readiness
from lvskeeper.daemon.ipc.requests import (
    NOTHING,
    Confirm,
    CopyYoung,
    Deny,
    Examine,
    Examined,
    GetFiles,
    GetHandover,
    GetNode,
    GetProblems,
    GetReadiness,
    GetRecording,
    GetServed,
    GetSettings,
    GetSnapshot,
    ListOverrides,
    MergeDenials,
    MergeOverrides,
    OrderHandover,
    Override,
    ReadEvents,
    Reload,
    Request,
    RequestError,
    Response,
    RoleQuestion,
    Withdraw,
    WriteRecording,
)
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.event_history import EventHistory
from lvskeeper.daemon.supervisor.flight_recorder import FlightRecorder
from lvskeeper.daemon.supervisor.problem_watch import ProblemWatch
from lvskeeper.daemon.supervisor.reloads import Reloads
from lvskeeper.daemon.supervisor.role_manager import RoleManager, RoleSlot
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.events.event_ring import EventsView
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import HandoverProgressView, IpvsProcessView, OverridesView
from lvskeeper.observe.views.nodes import DirectorHealth
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.snapshot import (
    DEATH_TIMEOUT,
    DaemonView,
    ErrorView,
    ProblemsView,
    RecordingView,
    ReloadView,
    RoleView,
    Snapshot,
)

ROLE_TIMEOUT: Final = 3.0
"""Seconds. How long a role may take to answer; it sends a heartbeat every second."""
VIEW_TIMEOUT: Final = 7.0
"""Seconds. How long a role may take for its whole state while its heartbeats continue: the state of
100,000 real servers takes 2 seconds of CPU time."""
ORDER_TIMEOUT: Final = 15.0
"""Seconds. How long an override may take until it is in the kernel's table."""
RELOAD_TIMEOUT: Final = 300.0
"""Seconds. How long a reload may take: loading the file, and applying it in both roles."""


@final
class _Node(msgspec.Struct, frozen=True):
    """A :class:`~lvskeeper.observe.views.nodes.NodeView` with the JSON of the roles."""

    version: str
    configuration: str
    generation: int
    applied_age: float | None
    director: msgspec.Raw
    problem: str
    instances: msgspec.Raw
    settings: str


@final
class RequestHandler:
    """Routes each request to the supervisor or to a role."""

    def __init__(
        self,
        role_manager: RoleManager,
        file: Path,
        event_history: EventHistory,
        reloads: Reloads,
        emit: Emit,
        *,
        run_dir: Path,
        dry_run: bool = False,
    ) -> None:
        self._role_manager = role_manager
        self._dry_run = dry_run
        self._reloads = reloads
        self._emit = emit
        self.event_history: Final = event_history
        self.flight_recorder: Final = FlightRecorder(
            self._flight_parts, event_history.ring, run_dir, emit
        )
        self.problems: Final = ProblemWatch(self._view, self._daemon, emit)
        event_history.listeners += (self.flight_recorder.on_entry, self.problems.on_entry)
        self.mail_failure = ""
        self._errors: dict[str, ErrorView] = {}
        """Why each role last failed to answer; that decides the HTTP status of a snapshot."""
        self._file = file
        self._started = time.monotonic()
        self._generation = 0
        self._applied: float | None = None
        self._last_reload: ReloadView | None = None
        self._reloaded = 0.0

    def on_applied(self, generation: int) -> None:
        """Record that *generation* is in force."""
        self._generation, self._applied = generation, time.monotonic()

    def on_reloaded(self, view: ReloadView) -> None:
        """Store the result of a reload for later status requests."""
        self._last_reload, self._reloaded = view, time.monotonic()

    async def answer(self, request: Request) -> Response:  # noqa: PLR0911 - a case each
        """Return the response to a request of the control socket."""
        try:
            match request.question:
                case GetSnapshot() | GetProblems() | GetNode() | GetFiles() | GetSettings():
                    return await self._state(request.number, request.question)
                case ListOverrides() | Override() | Deny() | MergeDenials() | MergeOverrides():
                    director, limit = self._role_manager.director, ORDER_TIMEOUT
                    reply = await self.query_role(director, request.question, request.by, limit)
                    return Response(request.number, reply.body, reply.problem)
                case GetHandover() | OrderHandover():
                    reply = await self._handover(request.question, request.by)
                    return Response(request.number, reply.body, reply.problem)
                case Reload():
                    return await self._reload(request.number, request.question)
                case Confirm():
                    self._reloads.confirm()
                    self._emit(events.ReloadConfirmed(request.by))
                    return Response(request.number)
                case (
                    Examine()
                    | GetRecording()
                    | GetServed()
                    | GetReadiness()
                    | Withdraw()
                    | CopyYoung()
                ):
                    problem = ErrorView("bad_request", "only the supervisor asks a role for this")
                    return Response(request.number, problem=problem)
                case ReadEvents() | WriteRecording():
                    found = await self._answer_from_history(request.question, request.by)
                    return Response(request.number, msgspec.Raw(msgspec.json.encode(found)))
                case _:
                    assert_never(request.question)
        except RequestError as error:
            return Response(request.number, problem=error.problem)

    async def _answer_from_history(
        self, question: ReadEvents | WriteRecording, by: str
    ) -> EventsView | RecordingView:
        match question:
            case ReadEvents():
                return await self.event_history.read(question)
            case WriteRecording():
                path = await self.flight_recorder.write(f"requested by {by or 'an unknown user'}")
                self.flight_recorder.share(path)
                return RecordingView(str(path))
            case _:
                assert_never(question)

    async def copy_young_connections(self) -> None:
        """Have the connections copied that ``copy_after`` holds back; a move goes on regardless."""
        if self._reloads.running and self._reloads.running.delays_copies:
            with contextlib.suppress(RequestError):
                await self.query_role(self._role_manager.director, CopyYoung())

    async def _handover(self, question: GetHandover | OrderHandover, by: str) -> Response:
        """Return the answer of the IPVS process if it announces addresses, or else the router's."""
        director, router = self._role_manager.director, self._role_manager.router
        running = self._reloads.running
        if isinstance(question, OrderHandover) and not question.cancel:
            await self.copy_young_connections()
        named = isinstance(question, OrderHandover) and bool(question.instances)
        if named or (router.spec != NOTHING and not (running and running.announces)):
            return await self.query_role(router, question, by, ORDER_TIMEOUT)
        reply = await self.query_role(director, question, by, ORDER_TIMEOUT)
        if router.spec == NOTHING:
            return reply
        # The file has both, and VRRP may have orders for named instances.
        if isinstance(question, OrderHandover):
            if not question.cancel:
                return reply
            other = await self.query_role(router, question, by, ORDER_TIMEOUT)
            return other if reply.problem else reply
        other = await self.query_role(router, question, by, ORDER_TIMEOUT)
        if reply.problem or other.problem:
            return reply
        view, of_vrrp = (
            msgspec.json.decode(r.body, type=HandoverProgressView) for r in (reply, other)
        )
        both = msgspec.structs.replace(view, instances=of_vrrp.instances)
        return Response(0, msgspec.Raw(msgspec.json.encode(both)))

    async def send_readiness(self) -> None:
        """Send the router what the IPVS process serves."""
        try:
            reply = await self.query_role(self._role_manager.director, GetReadiness())
        except RequestError as error:
            reply = Response(0, problem=error.problem)
        if reply.problem is None:
            readiness = msgspec.json.decode(reply.body, type=Readiness)
        else:
            readiness = Readiness(problem=reply.problem.message)
        self._role_manager.send(self._role_manager.router, readiness)

    async def _reload(self, number: int, request: Reload) -> Response:
        order = self._reloads.order(request.confirm_seconds, allow_empty=request.allow_empty)
        if not request.wait:
            view = ReloadView(applied=False, message="the reload was requested")
            return Response(number, msgspec.Raw(msgspec.json.encode(view)))
        view = await order.result(RELOAD_TIMEOUT)
        problem = None if view.applied else ErrorView("refused", view.message)
        return Response(number, msgspec.Raw(msgspec.json.encode(view)), problem)

    async def query_role(
        self, slot: RoleSlot, question: RoleQuestion, by: str = "", limit: float | None = None
    ) -> Response:
        """Return the response of the role of *slot*; raise :class:`RequestError` if it has none."""
        if slot.spec == NOTHING:
            if slot is self._role_manager.director and (view := _view_of_idle(question)):
                return Response(0, msgspec.Raw(msgspec.json.encode(view)))
            raise RequestError("not_found", f"the {slot.name} is not configured")
        if slot.role is None:
            raise RequestError(
                "unavailable",
                f"the {role_title(slot.name)} is not running",
                "lvskeeper restarts it. Try again in a moment.",
            )
        longest = VIEW_TIMEOUT if isinstance(question, GetSnapshot | Examine) else 0.0
        given = ROLE_TIMEOUT if limit is None else limit
        return await slot.role.query(question, given, by, longest=longest)

    async def _state(
        self, number: int, question: GetSnapshot | GetProblems | GetNode | GetFiles | GetSettings
    ) -> Response:
        running = self._reloads.running
        match question:
            case GetSettings():
                return Response(number, running.settings if running else msgspec.Raw(b"{}"))
            case GetFiles():
                return Response(number, running.files if running else msgspec.Raw(b"{}"))
            case GetNode():
                return await self._node(number)
            case GetProblems():
                snapshot, _ = await self.problems.examine(for_client=True, with_view=False)
                listed = ProblemsView(snapshot.daemon.host, snapshot.problems)
                return Response(number, msgspec.Raw(msgspec.json.encode(listed)))
            case GetSnapshot():
                return await self._snapshot(number, question)

    async def _snapshot(self, number: int, question: GetSnapshot) -> Response:
        views: dict[str, msgspec.Raw] = {}
        if question == GetSnapshot():
            snapshot, views["director"] = await self.problems.examine(
                for_client=True, with_view=True
            )
        else:
            roles = [*RoleName] if question.roles else []
            answers = await asyncio.gather(*(self._view(role, question) for role in roles))
            views = {
                r: a for r, a in zip(roles, answers, strict=True) if isinstance(a, msgspec.Raw)
            }
            silent = tuple(answer for answer in answers if isinstance(answer, Problem))
            snapshot = Snapshot(self._daemon(), None, None, silent)
        body = msgspec.Raw(msgspec.json.encode(msgspec.structs.asdict(snapshot) | views))
        error = next((self._errors[problem.role] for problem in snapshot.silent), None)
        return Response(number, body, error)

    async def _node(self, number: int) -> Response:
        director, instances = await asyncio.gather(
            self._view(RoleName.DIRECTOR, GetNode()), self._view(RoleName.ROUTER, GetNode())
        )
        running, daemon = self._reloads.running, self._daemon()
        view = _Node(
            daemon.version,
            running.fingerprint if running else "",
            daemon.generation,
            daemon.applied_age,
            NOTHING if isinstance(director, Problem) else director,
            director.text if isinstance(director, Problem) else "",
            NOTHING if isinstance(instances, Problem) else instances,
            running.settings_digest if running else "",
        )
        return Response(number, msgspec.Raw(msgspec.json.encode(view)))

    async def _flight_parts(self) -> tuple[Response | RequestError, Response | RequestError]:
        """Return the record of the IPVS process and of the router, or why one is missing."""
        director, router = await asyncio.gather(
            self.query_role(self._role_manager.director, GetRecording()),
            self.query_role(self._role_manager.router, GetRecording()),
            return_exceptions=True,
        )
        return _or_problem(director), _or_problem(router)

    async def _view(self, role: RoleName, question: RoleQuestion) -> msgspec.Raw | Problem:
        slot = self._role_manager.slots[role]
        if slot.spec == NOTHING and role is not RoleName.DIRECTOR:
            return NOTHING
        try:
            reply = await self.query_role(slot, question)
        except RequestError as error:
            reply = Response(0, problem=error.problem)
        if reply.problem is None:
            return reply.body
        self._errors[role] = reply.problem
        return Problem.of(ProblemKind.PROCESS_SILENT, role.value, reply.problem.message)

    def _daemon(self) -> DaemonView:
        now, deadline = time.monotonic(), self._reloads.deadline
        last, running = self._last_reload, self._reloads.running
        return DaemonView(
            taken=now,
            time=time.time(),
            version=__version__,
            python_home=sys.base_prefix,
            pid=os.getpid(),
            age=now - self._started,
            file=str(self._file),
            generation=self._generation,
            applied_age=None if self._applied is None else now - self._applied,
            unconfirmed=None if deadline is None else max(0.0, deadline - now),
            last_reload=last.message if last else "",
            reload_result=last.result if last else "",
            reload_age=now - self._reloaded if last else None,
            roles=tuple(
                _role_view(slot, now, needed=slot.spec != NOTHING or self._applied is None)
                for slot in self._role_manager.slots.values()
                if slot is not self._role_manager.bfd or slot.spec != NOTHING
            ),
            dry_run=self._dry_run,
            host=os.uname().nodename,
            warnings=tuple(found.text for found in running.other_warnings) if running else (),
            mail_failure=self.mail_failure,
            lists_problems=True,
        )


def _or_problem(found: Response | BaseException) -> Response | RequestError:
    if isinstance(found, Response | RequestError):
        return found
    raise found


def _view_of_idle(question: RoleQuestion) -> msgspec.Struct | None:  # noqa: PLR0911 - a case each
    """Return the answer of an IPVS process that does not run because it has nothing to do."""
    now = time.monotonic()
    match question:
        case GetSnapshot():
            return IpvsProcessView(now)
        case Examine():
            return Examined((), msgspec.Raw(msgspec.json.encode(IpvsProcessView(now))))
        case GetNode():
            return DirectorHealth({}, ())
        case GetReadiness():
            return Readiness()
        case ListOverrides():
            return OverridesView(now, ())
        case GetHandover():
            return HandoverProgressView(now, None, (), 0, 0)
        case _:
            return None


def _role_view(slot: RoleSlot, now: float, *, needed: bool) -> RoleView:
    role, deaths = slot.role, sum(now - death < DEATH_TIMEOUT for death in slot.deaths)
    if role is None:
        return RoleView(slot.name, None, None, None, needed, deaths)
    return RoleView(slot.name, role.pid, now - role.born, now - role.last_sign, needed, deaths)
