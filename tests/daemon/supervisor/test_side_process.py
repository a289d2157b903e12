"""The one way to start, restart, reload and stop a side process, with real child processes."""

import asyncio
import os
import signal
from pathlib import Path

import pytest

from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.daemon.supervisor.side_processes import SideSlot
from lvskeeper.observe.events.catalogue import RoleDied

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]


class Idler(SideProcess):
    """Its process ends when the channel closes. Any value serves as a configuration."""

    NAME = "idler"
    END_TIMEOUT = 0.1
    MIN_RESTART_DELAY = 0.01
    MAX_RESTART_DELAY = 0.04

    def __init__(self):
        self.events, self.pids, self.configurations = [], asyncio.Queue(), []
        super().__init__(self.events.append)

    async def _configure(self, loaded):
        self.configurations.append(loaded)

    def _main(self, sock):
        return len(sock.recv(1))

    async def _serve(self, child):
        with child.sock:
            child.sock.setblocking(False)
            self.pids.put_nowait(child.pid)
            await asyncio.get_running_loop().sock_recv(child.sock, 1)


class Stuck(Idler):
    def _main(self, _sock):
        while True:
            signal.pause()


def exists(pid):
    return Path(f"/proc/{pid}").exists()


async def test_a_killed_process_is_restarted_after_a_growing_pause():
    process = Idler()
    async with asyncio.TaskGroup() as tasks:
        await process.apply("first", tasks)
        for _ in range(4):
            os.kill(await process.pids.get(), signal.SIGKILL)
        await process.pids.get()
        await process.close()
    pauses = ("10 ms", "20 ms", "40 ms", "40 ms")
    assert process.events == [RoleDied("idler", "killed by SIGKILL", pause) for pause in pauses]


async def test_a_stop_kills_a_process_that_ignores_its_channel():
    process = Stuck()
    async with asyncio.TaskGroup() as tasks:
        await process.apply("first", tasks)
        pid = await process.pids.get()
        await process.close()
        assert not exists(pid)
    assert process.events == []


async def test_a_reload_replaces_the_process_only_if_the_need_changes():
    slot = SideSlot(len, lambda _loaded: [Idler()])
    async with asyncio.TaskGroup() as tasks:
        await slot.apply("a", tasks)
        [first] = slot.processes
        first_pid = await first.pids.get()
        await slot.apply("b", tasks)
        assert (first.configurations, exists(first_pid)) == (["a", "b"], True)

        await slot.apply("longer", tasks)
        [second] = slot.processes
        assert (second.configurations, exists(first_pid)) == (["longer"], False)
        second_pid = await second.pids.get()

        await slot.apply("", tasks)
        assert (slot.processes, exists(second_pid)) == ((), False)
