"""The status of all nodes of a cluster: answers the others, and asks them."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final, TypeAlias, final

import msgspec

from lvskeeper.access.denials import Denial
from lvskeeper.daemon.control.node_changes import message_of, reports_of, view_of
from lvskeeper.daemon.control.node_client import NodeClient
from lvskeeper.daemon.control.node_credentials import NodeCredentials, expiry_problem
from lvskeeper.daemon.control.node_listener import open_listener, serve_nodes
from lvskeeper.daemon.ipc.requests import (
    GetNode,
    MergeDenials,
    NodesChanged,
    Question,
    RequestError,
    Response,
)
from lvskeeper.daemon.specs.cluster import ClusterSpec, NodeSpec
from lvskeeper.errors import OperatorError
from lvskeeper.health.agreement import Agreement
from lvskeeper.observe.status.nodes import (
    ClusterSummary,
    ClusterView,
    DifferenceView,
    NodeAnswer,
    NodeView,
)

OWN_LIMIT: Final = 4.0
"""Seconds. Time limit for the state of this node; that for its director is shorter."""
FRESH: Final = 1.0
"""Seconds. How long other nodes get the same report, so that many of them cost no more than one."""
PERIOD: Final = 10.0
"""Seconds between two questions to all nodes, and until the next attempt to listen."""

Asker: TypeAlias = Callable[[Question, float, str], Awaitable[Response]]
Complain: TypeAlias = Callable[[str, str], Awaitable[None]]
"""Reports a problem and a hint."""
Send: TypeAlias = Callable[[NodesChanged], Awaitable[None]]


@final
class Cluster:
    """This node among the others of *spec*."""

    def __init__(self, spec: ClusterSpec, ask: Asker, complain: Complain, send: Send) -> None:
        """Make it; *ask*, *complain* and *send* talk to the supervisor."""
        self._spec = spec
        self._ask = ask
        self._complain = complain
        self._send = send
        self._known = ""
        self._agreement = Agreement()
        self._answers: dict[str, bool] | None = None
        """Whether each other node answered when it was last asked."""
        self._credentials = NodeCredentials(spec)
        self._client = NodeClient(spec, self._credentials)
        self._report: asyncio.Task[bytes] | None = None
        self._reported = float("-inf")

    async def run(self) -> None:
        """Answer other nodes until cancelled."""
        serving: asyncio.Task[None] | None = None
        try:
            while True:
                try:
                    credentials = self._credentials.refresh()
                    if serving is None or serving.done():
                        listener = open_listener(self._spec)
                        work = serve_nodes(listener, self._credentials, self.report, self._fetch)
                        serving = asyncio.create_task(work)
                    problem = expiry_problem(credentials, self._spec.certificate)
                    await self._note(problem, "Renew it; a restart is not needed.")
                    await self._compare()
                except OperatorError as error:
                    await self._note(error.message, error.hint)
                await asyncio.sleep(PERIOD)
        finally:
            if serving is not None:
                serving.cancel()
                await asyncio.wait({serving})
            await self._client.close()

    async def _note(self, problem: str, hint: str) -> None:
        """Report *problem* once, until another one or none is found."""
        if problem != self._known and problem:
            await self._complain(problem, hint)
        self._known = problem

    async def report(self) -> bytes:
        """Return the state of this node as JSON; raise :class:`RequestError`."""
        now = asyncio.get_running_loop().time()
        if self._report is None or (self._report.done() and now - self._reported > FRESH):
            self._reported = now
            self._report = asyncio.create_task(self._own())
        return await asyncio.shield(self._report)

    async def _own(self) -> bytes:
        reply = await self._ask(GetNode(), OWN_LIMIT, "")
        if reply.problem is not None:
            raise RequestError(reply.problem.code, reply.problem.message, reply.problem.hint)
        return bytes(reply.body)

    async def view(self) -> ClusterView:
        """Return the state of all nodes, within a few seconds."""
        answers = await asyncio.gather(*map(self._answer, self._spec.nodes))
        return ClusterView(self._spec.own, tuple(answers), self._differences())

    async def spread_denials(self) -> dict[str, str]:
        """Make the other nodes fetch the orders of ``lvskeeper deny``; return their problems."""
        self._report = None  # it lacks the latest order
        others = [node for node in self._spec.nodes if node.name != self._spec.own]
        problems = await asyncio.gather(*map(self._client.make_fetch, others))
        return {node.name: problem for node, problem in zip(others, problems, strict=True)}

    async def _fetch(self, name: str) -> None:
        node = next((one for one in self._spec.nodes if one.name == name), None)
        view = (await self._answer(node)).view if node else None
        if view is None or view.director is None:
            raise RequestError("unavailable", f"{name} does not answer")
        await self._adopt(view.director.denials)

    async def _adopt(self, denials: tuple[Denial, ...]) -> None:
        reply = await self._ask(MergeDenials(denials), OWN_LIMIT, "")
        if reply.problem is not None:
            raise RequestError(reply.problem.code, reply.problem.message, reply.problem.hint)

    async def _catch_up(self, view: ClusterView) -> None:
        """Adopt the orders that this node has missed."""
        known = {
            node.name: node.view.director.denials
            for node in view.nodes
            if node.view is not None and node.view.director is not None
        }
        own = set(known.get(view.own, ()))
        if missed := {one for denials in known.values() for one in denials} - own:
            with contextlib.suppress(RequestError):  # the next comparison tries again
                await self._adopt(tuple(missed))

    def summary(self) -> ClusterSummary | None:
        """Return what the last comparison found; ``None`` before the first one."""
        if self._answers is None:
            return None
        return ClusterSummary(self._answers, self._differences())

    def _differences(self) -> tuple[DifferenceView, ...]:
        now = asyncio.get_running_loop().time()
        return tuple(view_of(one, now) for one in self._agreement.lasting)

    async def _compare(self) -> None:
        """Ask all nodes, and report differences that have lasted or ended."""
        view = await self.view()
        self._answers = {
            node.name: node.view is not None for node in view.nodes if node.name != view.own
        }
        now = asyncio.get_running_loop().time()
        for change in self._agreement.update(now, reports_of(view)):
            await self._send(message_of(change, now))
        await self._catch_up(view)

    async def _answer(self, node: NodeSpec) -> NodeAnswer:
        if node.name != self._spec.own:
            return await self._client.ask(node)
        try:
            return NodeAnswer(*node, msgspec.json.decode(await self._own(), type=NodeView))
        except RequestError as error:
            return NodeAnswer(*node, None, error.problem.message)
