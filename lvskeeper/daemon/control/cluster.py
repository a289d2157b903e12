"""The status of all nodes of a cluster: serves this node's state, and queries the other nodes."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.health.agreement import Agreement, NodeReport
from lvskeeper.core.health.settings import SharedSettings, differing_lines
from lvskeeper.daemon.control.node_changes import (
    lacks_orders,
    later_orders,
    message_of,
    reports_of,
    summary_of,
    to_compare,
    view_of,
)
from lvskeeper.daemon.control.node_client import NodeClient
from lvskeeper.daemon.control.node_credentials import NodeCredentials, expiry_problem
from lvskeeper.daemon.control.node_listener import open_listener, serve_nodes
from lvskeeper.daemon.ipc.requests import (
    GetNode,
    GetSettings,
    MastersChanged,
    MergeDenials,
    MergeOverrides,
    NodesChanged,
    OrdersCompared,
    Question,
    RequestError,
    Response,
)
from lvskeeper.daemon.runtime.refresh import Refresh
from lvskeeper.daemon.specs.cluster import ClusterSpec, NodeSpec
from lvskeeper.errors import OperatorError
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import OverridesView
from lvskeeper.observe.views.nodes import (
    ClusterSummary,
    ClusterView,
    DifferenceView,
    NodeAnswer,
    NodeView,
)

OWN_STATE_TIMEOUT: Final = 4.0
"""Seconds. Time limit for the state of this node; the limit for its IPVS process is shorter."""
REPORT_CACHE_TIMEOUT: Final = 1.0
"""Seconds. How long other nodes get the same report, so that many of them cost no more than one."""
COMPARE_INTERVAL: Final = 10.0
"""Seconds between two comparisons of all nodes."""
EARLY_COMPARE_INTERVAL: Final = 0.5
"""Seconds between comparisons during the first ``COMPARE_INTERVAL``, until all nodes have answered.
This node may soon be master, and by then it needs the orders that it has missed."""
RETRY_INTERVAL: Final = 1.0
"""Seconds between two questions to a node that has not answered, and between two attempts to open
the listener: at a boot, the address of this node may come late."""

type Query = Callable[[Question, float, str], Awaitable[Response]]
type Report = Callable[[Problem | None], Awaitable[None]]
"""Takes the problem of this node, if it has one, after each comparison."""
type Send = Callable[[NodesChanged | MastersChanged | OrdersCompared], Awaitable[None]]


@final
class Cluster:
    """This node among the others of *spec*."""

    def __init__(self, spec: ClusterSpec, query: Query, report: Report, send: Send) -> None:
        """*query*, *report* and *send* talk to the supervisor."""
        self._spec = spec
        self._query = query
        self._report_problem = report
        self._send = send
        self._agreement = Agreement()
        self._lines = ""
        """Where the configurations differed when they last did."""
        self._compared: dict[str, str] = {}
        """The nodes that have these lines, with the checksums of their files."""
        self._masters: dict[str, tuple[str, ...]] = {}
        """The instances that were reported to have several masters."""
        self._last: ClusterSummary | None = None
        """What the nodes answered when they were last asked."""
        self._soon = asyncio.Event()
        """Set if orders have changed or a node is back: the next comparison must not wait."""
        self._complete = False
        """Whether the IPVS processes of all nodes have ever answered in the same comparison."""
        self._credentials = NodeCredentials(spec)
        self._client = NodeClient(spec, self._credentials)
        self._report: asyncio.Task[bytes] | None = None
        self._serving: asyncio.Task[None] | None = None
        self._reported = float("-inf")
        self._refresh = Refresh(self.view, REPORT_CACHE_TIMEOUT)

    async def run(self) -> None:
        """Answer other nodes until cancelled."""
        early_until = asyncio.get_running_loop().time() + COMPARE_INTERVAL
        retrying = asyncio.create_task(self._retry_silent_nodes())
        try:
            while True:
                interval = await self._serve_and_compare()
                if not self._complete and asyncio.get_running_loop().time() < early_until:
                    interval = min(interval, EARLY_COMPARE_INTERVAL)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(interval):
                        await self._soon.wait()
                self._soon.clear()
        finally:
            self._refresh.cancel()
            tasks = {retrying} if self._serving is None else {retrying, self._serving}
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            await self._client.close()

    async def _serve_and_compare(self) -> float:
        """Follow the files, listen and compare; return the seconds until the next time."""
        problem, interval = self._read_credentials(), COMPARE_INTERVAL
        if self._credentials.is_read:  # else try no sooner, because it is costly to read the files
            try:
                interval = RETRY_INTERVAL
                self._listen()
                interval = COMPARE_INTERVAL
                await self._compare()
            except OperatorError as error:
                problem = _problem_of(error)
        await self._report_problem(problem)
        return interval

    def _read_credentials(self) -> Problem | None:
        try:
            text = expiry_problem(self._credentials.refresh(), self._spec.certificate)
        except OperatorError as error:
            return _problem_of(error)
        if not text:
            return None
        remedy = "Renew it; a restart is not needed."
        return Problem.of(ProblemKind.CERTIFICATE_EXPIRES, "cluster", text, remedy=remedy)

    def _listen(self) -> None:
        if self._serving is None or self._serving.done():
            listener = open_listener(self._spec)
            settings = partial(self._own, GetSettings())
            work = serve_nodes(listener, self._credentials, self.report, settings, self._fetch)
            self._serving = asyncio.create_task(work)

    async def _retry_silent_nodes(self) -> None:
        """Compare as soon as a node answers again, so that status no longer reports it."""
        while True:
            await asyncio.sleep(RETRY_INTERVAL)
            answered = self._last.answers if self._last else {}
            silent = (node for node in self._spec.nodes if answered.get(node.name) is False)
            answers = await asyncio.gather(*map(self._client.query, silent))
            if any(answer.view is not None for answer in answers):
                self._soon.set()

    async def report(self) -> bytes:
        """Return the state of this node as JSON; raise :class:`RequestError`."""
        now = asyncio.get_running_loop().time()
        if self._report is None or (
            self._report.done() and now - self._reported > REPORT_CACHE_TIMEOUT
        ):
            self._reported = now
            self._report = asyncio.create_task(self._own(GetNode()))
        return await asyncio.shield(self._report)

    async def _own(self, question: GetNode | GetSettings) -> bytes:
        reply = await self._query(question, OWN_STATE_TIMEOUT, "")
        if reply.problem is not None:
            raise RequestError(reply.problem.code, reply.problem.message, reply.problem.hint)
        return bytes(reply.body)

    async def view(self) -> ClusterView:
        """Return the state of all nodes, within a few seconds."""
        answers = await asyncio.gather(*map(self._answer, self._spec.nodes))
        view = ClusterView(self._spec.own, tuple(answers), self._differences())
        self._last = summary_of(view)
        return view

    async def spread(self) -> dict[str, str]:
        """Make the other nodes fetch the orders of this one; return their problems."""
        self._report = None  # the cached report lacks the latest order
        others = [node for node in self._spec.nodes if node.name != self._spec.own]
        problems = await asyncio.gather(*map(self._client.make_fetch, others))
        return {node.name: problem for node, problem in zip(others, problems, strict=True)}

    async def spread_overrides(self, answer: bytes) -> bytes:
        """Bring the overrides to the other nodes; add to *answer* which nodes have them."""
        given = msgspec.json.decode(answer, type=OverridesView)
        if not self._spec.shares_orders:
            self._report = None
            self._soon.set()  # so that status shows the difference
            return msgspec.json.encode(replace(given, shared=False))
        problems = await self.spread()
        directors = (await self.view()).directors
        own = directors.get(self._spec.own)
        for name in problems.keys() & directors.keys():
            if not directors[name].shares:
                problems[name] = "its file lacks share_orders"
            elif own is not None and lacks_orders(directors[name], own.orders):
                problems[name] = problems[name] or "it has not taken all orders"
        return msgspec.json.encode(replace(given, shared=True, nodes=problems))

    async def _fetch(self, name: str) -> None:
        node = next((node for node in self._spec.nodes if node.name == name), None)
        view = (await self._answer(node)).view if node else None
        if view is None or view.director is None:
            raise RequestError("unavailable", f"{name} does not answer")
        if self._spec.shares_orders and view.director.shares:
            await self._adopt(MergeOverrides(view.director.orders))
        await self._adopt(MergeDenials(view.director.denials))
        self._soon.set()

    async def _adopt(self, orders: MergeDenials | MergeOverrides) -> None:
        reply = await self._query(orders, OWN_STATE_TIMEOUT, "")
        self._report = None
        if reply.problem is not None:
            raise RequestError(reply.problem.code, reply.problem.message, reply.problem.hint)

    async def _catch_up(self, view: ClusterView) -> bool:
        """Adopt the orders that this node has missed; return whether it is in sync with a peer."""
        directors = view.directors
        if (own := directors.get(view.own)) is None:
            return False
        sharing = [director for director in directors.values() if director.shares]
        offered = [order for director in sharing for order in director.orders]
        denials = {order for director in directors.values() for order in director.denials}
        with contextlib.suppress(RequestError):  # the next comparison tries again
            if self._spec.shares_orders and (later := later_orders(offered, own)):
                await self._adopt(MergeOverrides(later))
                await self.view()
            if missed := denials - set(own.denials):
                await self._adopt(MergeDenials(tuple(missed)))
            if len(directors) == len(view.nodes):
                self._complete = True
            return len(directors) > 1
        return False

    async def refresh_roles(self) -> None:
        """Ask the nodes again if they have VRRP, whose roles change within seconds."""
        if self._last is not None and any(node.instances is not None for node in self._last.nodes):
            await self._refresh.run()

    def summary(self) -> ClusterSummary | None:
        """Return what the last comparison found; ``None`` before the first one."""
        return self._last and replace(self._last, differences=self._differences())

    def _differences(self) -> tuple[DifferenceView, ...]:
        now = asyncio.get_running_loop().time()
        return tuple(
            view_of(difference, now, self._lines) for difference in self._agreement.lasting
        )

    async def _compare(self) -> None:
        """Ask all nodes, and report differences that have lasted or ended."""
        began = asyncio.get_running_loop().time()
        view = await self.view()
        reports = reports_of(view)
        await self._find_lines(view, reports)
        now = asyncio.get_running_loop().time()
        for change in self._agreement.update(now, reports):
            await self._send(message_of(change, now, self._lines))
        before, self._masters = self._masters, {
            found.instance: found.nodes for found in view.two_masters()
        }  # fmt: skip
        for name in {**before, **self._masters}:
            if before.get(name) != self._masters.get(name):
                await self._send(MastersChanged(name, self._masters.get(name, ())))
        await self._send(OrdersCompared(began if await self._catch_up(view) else None))

    async def _find_lines(self, view: ClusterView, reports: Mapping[str, NodeReport]) -> None:
        """Fetch the settings of nodes that differ, once for each change of their files."""
        chosen = to_compare(view, reports)
        if chosen == self._compared or len({r.configuration for r in reports.values()}) <= 1:
            return
        nodes = [node for node in self._spec.nodes if node.name in chosen and len(chosen) > 1]
        answers = await asyncio.gather(*map(self._settings, nodes))
        found = {node.name: got for node, got in zip(nodes, answers, strict=True) if got}
        self._lines = differing_lines(found)
        self._compared = chosen if all(answers) else {}

    async def _settings(self, node: NodeSpec) -> SharedSettings | None:
        if node.name != self._spec.own:
            return await self._client.settings(node)
        try:
            return msgspec.json.decode(await self._own(GetSettings()), type=SharedSettings)
        except RequestError:
            return None

    async def _answer(self, node: NodeSpec) -> NodeAnswer:
        if node.name != self._spec.own:
            return await self._client.query(node)
        try:
            return NodeAnswer(*node, msgspec.json.decode(await self._own(GetNode()), type=NodeView))
        except RequestError as error:
            return NodeAnswer(*node, None, error.problem.message)


def _problem_of(error: OperatorError) -> Problem:
    return Problem.of(ProblemKind.FEATURE_FAILS, "cluster", error.message, remedy=error.hint)
