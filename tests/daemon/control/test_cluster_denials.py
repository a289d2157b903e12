"""An order of ``lvskeeper deny`` reaches the other nodes at once, or when they return."""

import asyncio
import contextlib

import msgspec
import pytest
from support.pair.cluster_nodes import Supervisor, make_files, spec_of, state
from support.traffic.http_servers import free_port
from support.waiting import until

from lvskeeper.core.access.denials import Denial, Denials
from lvskeeper.daemon.control.cluster import Cluster
from lvskeeper.daemon.ipc.requests import MergeDenials, Response
from lvskeeper.observe.views.nodes import DirectorHealth

pytestmark = [pytest.mark.integration, pytest.mark.asyncio, pytest.mark.steady_clock(skip=False)]

NAMES = ("one", "two", "three")
ORDER = Denial("203.0.113.7", 1.0, None, "root", "one")


class Node(Supervisor):
    denials = Denials()

    async def query(self, question, _limit, _by):
        if isinstance(question, MergeDenials):
            self.denials = self.denials.merged(question.denials, 2.0)
        view = state(director=DirectorHealth({}, (), tuple(self.denials.orders.values())))
        return Response(1, msgspec.Raw(msgspec.json.encode(view)))


async def test_an_order_reaches_all_nodes(tmp_path):
    make_files(tmp_path, *NAMES)
    port, nodes = free_port(), {name: Node() for name in NAMES}

    async def start(name):
        node = nodes[name]
        cluster = Cluster(spec_of(tmp_path, name, port, *NAMES), node.query, node.report, node.send)
        task = asyncio.create_task(cluster.run())
        stack.push_async_callback(asyncio.wait, {task})
        stack.callback(task.cancel)
        await until(cluster.summary)
        return cluster

    async with contextlib.AsyncExitStack() as stack:
        one = await start("one")
        await start("two")
        nodes["one"].denials = Denials().merged([ORDER], 2.0)
        assert await one.spread() == {"two": "", "three": "Connection refused"}
        assert nodes["two"].denials.holding(2.0) == [ORDER]
        await start("three")
        await until(lambda: nodes["three"].denials.holding(2.0) == [ORDER])
