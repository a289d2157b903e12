"""The control socket: HTTP and JSON for operators and their programs, in a separate process.

The process stores only the samples for the graphs of the status page. It forwards each request to
the supervisor and returns the response, adding the kernel's data to snapshots. So a slow or hostile
client delays no other process, and no response is older than its request. aiohttp is imported at
the first connection, so that an unused API costs nothing.
"""

import asyncio
import contextlib
import grp
import os
import resource
import socket
import time
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.channel import Channel, Heartbeat
from lvskeeper.daemon.ipc.pending_requests import PendingRequests
from lvskeeper.daemon.ipc.requests import (
    NOTHING,
    AccessRules,
    ControlFacts,
    ControlProblem,
    Deny,
    FromControl,
    GetProblems,
    GetSnapshot,
    Override,
    Question,
    Reload,
    RequestError,
    Response,
    ToControl,
    WebRefusals,
)
from lvskeeper.daemon.runtime.gc_pause import GC
from lvskeeper.daemon.runtime.name_lookup import REPORT_DELAY, start_lookup
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.namespace import separate_ipvs
from lvskeeper.kernel.system.safe_paths import held, located
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.access import DenyResult
from lvskeeper.observe.views.snapshot import SOCKET_NAME, ReloadView, Snapshot
lazy from lvskeeper.daemon.control.api import serve
lazy from lvskeeper.daemon.control.cluster import Cluster
lazy from lvskeeper.daemon.control.kernel_reader import KernelReader
lazy from lvskeeper.daemon.control.remote_web import RemoteWeb
lazy from lvskeeper.daemon.control.sampler import sample_forever
lazy from lvskeeper.daemon.control.status_page import serve_web
lazy from lvskeeper.daemon.specs.cluster import ClusterSpec
lazy from lvskeeper.daemon.specs.web import WebSpec
lazy from lvskeeper.observe.page.history import History
lazy from lvskeeper.observe.views.nodes import ClusterView

BACKLOG: Final = 32
"""Connections that may wait while aiohttp is imported."""
MAX_FILES: Final = 256
"""Files that this process may open: for the connections of all listeners, and some more."""
BEAT_INTERVAL: Final = 5.0
"""Seconds between two heartbeats to the supervisor."""
PAGE_TIMEOUT: Final = 8.0
"""Seconds. Time limit for the snapshot of a page."""
REFUSAL_INTERVAL: Final = 60.0
"""Seconds between two events about refused clients, because scanners come all the time."""
NICE: Final = 5
"""Nice value: importing aiohttp takes up to a second of a core, and the roles come first."""

CONTROL_SOCKET, CLUSTER, WEB_LISTEN = "control_socket", "cluster", "web_listen"
_WITH_PEERS: Final = GetSnapshot(), GetProblems()
"""The questions whose answers need the latest reports of the other nodes."""


@final
class ControlServer:
    """The work of the control process: its listeners, and the channel to the supervisor."""

    def __init__(
        self,
        channel: Channel,
        run_dir: Path,
        web: socket.socket | None = None,
        listener: socket.socket | None = None,
    ) -> None:
        """*web* is the listening socket of the status page, if configured.

        *listener* is the control socket, if the supervisor has opened it already.
        """
        self._channel = channel
        self._web = web
        self._run_dir = run_dir
        self._path = run_dir / SOCKET_NAME
        self._requests = PendingRequests(channel, "the daemon")
        self._kernel: KernelReader | None = None
        self._listener = listener
        self._changing_access: asyncio.Task[None] | None = None
        self._cluster: Cluster | None = None
        self._in_cluster: asyncio.Task[None] | None = None
        self._history: History | None = None
        self._sampling: asyncio.Task[None] | None = None
        self._web_spec: WebSpec | None = None
        self._remote_web: asyncio.Task[None] | None = None
        self._problems: dict[str, Problem] = {}
        """By the keyword that does not work."""
        self._pages: RemoteWeb | None = None
        self._web_refused, self._refusal_due = 0, -inf
        self._reporting: asyncio.Task[None] | None = None
        self._access: tuple[int, str] | None = None
        """Mode and group of the users who have access."""

    async def run(self) -> None:
        """Serve until the supervisor is gone."""
        decoder: msgspec.json.Decoder[ToControl] = msgspec.json.Decoder(ToControl)
        serving: list[asyncio.Task[None]] = []
        if self._web is not None:
            serving.append(asyncio.create_task(self._serve_web(self._web)))
        if self._listener is not None:
            serving.append(asyncio.create_task(self._serve(self._listener)))
        while (message := await self._channel.receive(decoder)) is not None:
            match message:
                case AccessRules(mode=mode, group=group):
                    if self._listener is None:
                        self._listener = listen(self._path)
                        serving.append(asyncio.create_task(self._serve(self._listener)))
                    self._start_access_change(mode, group)
                    await self._join_cluster(message.cluster)
                    await self._follow_web(message.web)
                case Response():
                    self._requests.resolve(message)
            for task in (*serving, *self._lasting_tasks()):
                if task.done():
                    task.result()
        for task in (*serving, *self._lasting_tasks(), *filter(None, [self._changing_access])):
            task.cancel()

    def _lasting_tasks(self) -> list[asyncio.Task[None]]:
        return [*filter(None, (self._in_cluster, self._sampling, self._remote_web))]

    def _start_access_change(self, mode: int, group: str) -> None:
        """Apply the access rules in the background: finding the group may take long."""
        if self._changing_access is not None:
            self._changing_access.cancel()
        self._changing_access = asyncio.create_task(self._change_access(mode, group))

    async def _change_access(self, mode: int, group: str) -> None:
        """Apply *mode* and *group*; until that has worked, only the daemon's user has access."""
        wanted, before, self._access = (mode, group), self._access, None
        try:
            if before != wanted:
                _close_access(self._path)
            answer = start_lookup(partial(_group_id, group))
            await asyncio.wait({answer}, timeout=REPORT_DELAY)
            if not answer.done():
                await self._report(f"the lookup of the group {group} takes long")
            set_access(self._path, mode, await answer)
            self._access = wanted
            await self._set_problem(CONTROL_SOCKET, None)
        except (OSError, LookupError) as error:
            with contextlib.suppress(OSError):
                _close_access(self._path)
            unknown = isinstance(error, KeyError)
            await self._report(f"there is no group {group}" if unknown else str(error))

    async def _report(self, reason: str) -> None:
        hint = "Set mode and group with `control_socket` in global_defs."
        text = f"control socket {self._path}: {reason}"
        problem = Problem.of(ProblemKind.FEATURE_FAILS, CONTROL_SOCKET, text, remedy=hint)
        await self._set_problem(CONTROL_SOCKET, problem)

    async def _join_cluster(self, spec: ClusterSpec | None) -> None:
        """Work as a node of the cluster *spec* from now on; with ``None``, leave the cluster."""
        if self._in_cluster is not None:
            self._in_cluster.cancel()
            await asyncio.wait({self._in_cluster})
        self._cluster = self._in_cluster = None
        if spec is not None:
            self._cluster = Cluster(
                spec, self.query, partial(self._set_problem, CLUSTER), self._send
            )
            self._in_cluster = asyncio.create_task(self._cluster.run())
        else:
            await self._set_problem(CLUSTER, None)

    async def _follow_web(self, spec: WebSpec | None) -> None:
        """Serve the pages as *spec* says from now on."""
        if spec == self._web_spec:
            return
        if self._remote_web is not None:
            self._remote_web.cancel()
            await asyncio.wait({self._remote_web})
        self._web_spec, self._remote_web, self._pages = spec, None, None
        await self._set_problem(WEB_LISTEN, None)
        if spec is not None:
            self._pages = RemoteWeb(
                spec, self.get_snapshot, self._samples(), self._on_web_problem, self._on_web_refusal
            )
            self._remote_web = asyncio.create_task(self._pages.run())

    async def _on_web_problem(self, reason: str, hint: str) -> None:
        problem = Problem.of(ProblemKind.WEB_FAILS, "", f"{WEB_LISTEN}: {reason}", remedy=hint)
        await self._set_problem(WEB_LISTEN, problem if reason else None)

    def _on_web_refusal(self, client: str, reason: str) -> None:
        self._web_refused += 1
        if (now := time.monotonic()) >= self._refusal_due:
            self._refusal_due = now + REFUSAL_INTERVAL
            message = WebRefusals(client, reason, self._web_refused)
            self._reporting = asyncio.create_task(self._send(message))

    async def _with_listener(self, reply: Response) -> Response:
        """Return the result of a reload, which is partial if ``web_listen`` does not work."""
        if (listener := self._pages) is None:
            return reply
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(listener.has_tried.wait(), PAGE_TIMEOUT)
        view = msgspec.json.decode(reply.body, type=ReloadView)
        if listener.is_open or not (view.applied and WEB_LISTEN in self._problems):
            return reply
        view = view.with_refusals([self._problems[WEB_LISTEN].text])
        return msgspec.structs.replace(reply, body=msgspec.Raw(msgspec.json.encode(view)))

    def _samples(self) -> History:
        """Return the samples for the graphs, which are taken from the first call on."""
        if self._history is None:
            self._history = History()
            self._sampling = asyncio.create_task(sample_forever(self._history, self._run_dir))
        return self._history

    async def _set_problem(self, keyword: str, problem: Problem | None) -> None:
        """Set or end the problem of *keyword*, and bring the supervisor's facts up to date."""
        before = self._problems.pop(keyword, None)
        if problem is not None:
            self._problems[keyword] = problem
            if problem != before:
                await self._send(ControlProblem(problem.text, problem.remedy))
        await self._send_facts()

    async def _send_facts(self) -> None:
        cluster = self._cluster.summary() if self._cluster is not None else None
        await self._send(ControlFacts(tuple(self._problems.values()), cluster))

    async def _send(self, message: FromControl) -> None:
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)

    async def view_cluster(self) -> ClusterView:
        """Return the state of all nodes; raise :class:`RequestError` if there are none."""
        if self._cluster is None:
            raise RequestError(
                "not_found",
                "the configuration has no cluster whose nodes answer one another",
                "Add token_file, certificate and ca to cluster, and an address to each node.",
            )
        return await self._cluster.view()

    async def query(self, question: Question, limit: float, by: str) -> Response:
        """Send *question* to the supervisor and return its response.

        A snapshot gets the kernel's data too, and an order reaches the other nodes. Raises
        :class:`RequestError`, also after *limit* seconds.
        """
        reply = await self._forward(question, limit, by)
        if question == GetSnapshot() and reply.body != NOTHING:
            body = await asyncio.to_thread(msgspec.json.encode, await self._with_kernel(reply))
            return msgspec.structs.replace(reply, body=msgspec.Raw(body))
        if isinstance(question, Reload) and reply.problem is None:
            return await self._with_listener(reply)
        if isinstance(question, Deny) and reply.problem is None and self._cluster is not None:
            here = msgspec.json.decode(reply.body, type=DenyResult)
            result = msgspec.structs.replace(here, nodes=await self._cluster.spread())
            return msgspec.structs.replace(reply, body=msgspec.Raw(msgspec.json.encode(result)))
        if isinstance(question, Override) and reply.problem is None and self._cluster is not None:
            body = await self._cluster.spread_overrides(bytes(reply.body))
            return msgspec.structs.replace(reply, body=msgspec.Raw(body))
        return reply

    async def get_snapshot(self, question: GetSnapshot) -> Snapshot:
        """Return a snapshot for a page. Raises :class:`RequestError`."""
        reply = await self._forward(question, PAGE_TIMEOUT, "")
        if reply.problem is not None and reply.body == NOTHING:
            raise RequestError(reply.problem.code, reply.problem.message, reply.problem.hint)
        if question == GetSnapshot():
            return await self._with_kernel(reply)
        return msgspec.json.decode(reply.body, type=Snapshot)

    async def _forward(self, question: Question, limit: float, by: str) -> Response:
        if self._cluster is not None and question in _WITH_PEERS:
            await self._cluster.refresh_roles()
            await self._send_facts()
        try:
            return await self._requests.send(question, limit, by)
        except TimeoutError:
            raise RequestError(
                "timed_out",
                f"the daemon did not answer within {limit:g} s",
                "See its log: it may be busy or stuck.",
            ) from None
        except ConnectionError:
            raise RequestError("unavailable", "the daemon is about to stop") from None

    async def _with_kernel(self, reply: Response) -> Snapshot:
        if self._kernel is None:
            self._kernel = KernelReader(self._run_dir)
        with GC.paused():  # garbage collection would double the time for a big table
            snapshot = await self._kernel.complete(reply.body)
        return msgspec.structs.replace(snapshot, web_refused=self._web_refused)

    async def _serve(self, listener: socket.socket) -> None:
        await _first_connection(listener)
        await serve(listener, self.query, self.get_snapshot, self.view_cluster)

    async def _serve_web(self, listener: socket.socket) -> None:
        history = self._samples()
        await _first_connection(listener)
        await serve_web(listener, self.get_snapshot, history)


def listen(path: Path) -> socket.socket:
    """Return a socket that listens at *path*, for the daemon's user only; raise ``OSError``.

    It replaces whatever is at *path*.
    """
    made = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with located(path) as entry:
            draft = entry.with_suffix(".new")
            draft.unlink(missing_ok=True)
            before = os.umask(0o177)
            try:
                made.bind(str(draft))
            finally:
                os.umask(before)
            made.setblocking(False)
            made.listen(BACKLOG)
            draft.replace(entry)
    except BaseException:
        made.close()
        raise
    return made


def set_access(path: Path, mode: int, group: int) -> None:
    """Give *mode* and *group* access to the socket at *path*; raise ``OSError``."""
    with held(path) as file:
        file.chmod(0o600)
        os.chown(file, -1, group)
        file.chmod(mode)


def _close_access(path: Path) -> None:
    with held(path) as file:
        file.chmod(0o600)


def _group_id(group: str) -> int:
    return grp.getgrnam(group).gr_gid if group else os.getgid()


async def _first_connection(listener: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    came = asyncio.Event()
    loop.add_reader(listener, came.set)
    try:
        await came.wait()
    finally:
        loop.remove_reader(listener)


async def _beat(channel: Channel) -> None:
    with contextlib.suppress(ConnectionError):
        while True:
            await asyncio.sleep(BEAT_INTERVAL)
            await channel.send(Heartbeat())


def control_main(
    sock: socket.socket,
    run_dir: Path,
    web: socket.socket | None = None,
    listener: socket.socket | None = None,
) -> int:
    """Serve the control socket in *run_dir* until the supervisor closes *sock*.

    *web* is the listening socket of the status page, if there is one, and *listener* the control
    socket, if it is open.
    """
    separate_ipvs()

    async def main() -> None:
        channel = await Channel.connect(sock)
        beating = asyncio.create_task(_beat(channel))
        await ControlServer(channel, run_dir, web, listener).run()
        beating.cancel()

    with contextlib.suppress(OSError, ValueError):
        os.nice(NICE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (MAX_FILES, MAX_FILES))
    asyncio.run(main())
    return ExitStatus.OK
