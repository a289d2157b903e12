"""Starts the overload process while a table of the kernel is full."""

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterator
from typing import Final, final

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.overload.full_tables import FullTables
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.fork import describe_status, end_child, fork_child
from lvskeeper.daemon.runtime.time_slice import in_step
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.dumps import lasting_tables
from lvskeeper.kernel.nft.own_flows import TABLE
from lvskeeper.kernel.system.namespace import inside_ipvs_namespace, ipvs_namespace
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import ProblemView
from lvskeeper.units import format_duration

INTERVAL: Final = 1.0
END_TIMEOUT: Final = 5.0
"""Seconds that the process may take to remove its table."""


@final
class OverloadWatch:
    """Watches each network namespace in which the daemon talks to peers."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._wanted: dict[str | None, tuple[OwnPackets, ...]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._full: dict[str | None, list[str]] = {}

    def problems(self) -> Iterator[ProblemView]:
        """Yield a problem for each table that is full."""
        for table in sorted({table for full in self._full.values() for table in full}):
            text = f"the kernel has little or no room for {table}"
            yield ProblemView.of(ProblemKind.TABLE_FULL, text, part=table)

    async def apply(self, loaded: Loaded | None, tasks: asyncio.TaskGroup) -> None:
        """Protect the peer traffic of *loaded* from now on; ``None`` stops watching."""
        wanted: dict[str | None, tuple[OwnPackets, ...]] = {}
        if loaded is not None:
            wanted[None] = loaded.own_packets
            of_ipvs = ipvs_namespace()
            wanted[of_ipvs] = wanted.get(of_ipvs, ()) + loaded.sync_packets
        if wanted == self._wanted:
            return
        for task in self._tasks:
            task.cancel()
            await asyncio.wait({task})
        self._wanted, self._full = wanted, {}
        self._tasks = [
            tasks.create_task(self._watch(*place)) for place in wanted.items() if place[1]
        ]

    async def _watch(self, namespace: str | None, packets: tuple[OwnPackets, ...]) -> None:
        tables, backoff, reported = FullTables(), Backoff(1.0, 60.0, stable_after=60.0), ""
        may_be_left = True
        while True:
            began, full, is_left = time.monotonic(), [], False
            with contextlib.suppress(OperatorError, OSError), inside_ipvs_namespace(namespace):
                full = tables.poll(began)
                is_left = may_be_left and not full and numbered(TABLE) in lasting_tables()
            may_be_left, self._full[namespace] = bool(full), full
            if is_left:  # by a killed process; with room in the tables, a new one only cleans up
                await self._run(packets, tables, of_ipvs=namespace is not None)
            if not full:
                reported = ""
                await asyncio.sleep(in_step(INTERVAL, time.monotonic(), INTERVAL))
                continue
            if not reported:
                self._emit(events.KernelTableFull(", ".join(full)))
            failure = await self._run(packets, tables, of_ipvs=namespace is not None)
            if not failure:
                self._emit(events.KernelTablesHaveRoom(format_duration(time.monotonic() - began)))
                tables = FullTables()  # the old one missed the overflows in between
                reported = ""
                continue
            if failure != reported:
                message = f"a full table may drop the packets of peers: {failure}"
                self._emit(events.UpkeepFailed(message, "Raise the limit of that table."))
            reported = failure
            await asyncio.sleep(backoff.next(time.monotonic() - began))

    async def _run(
        self, packets: tuple[OwnPackets, ...], tables: FullTables, *, of_ipvs: bool
    ) -> str:
        """Run the process to its end; return why it has failed, if it has."""

        def main(sock: socket.socket) -> int:
            from lvskeeper.daemon.overload.process import overload_main

            return overload_main(sock, packets, tables, of_ipvs=of_ipvs)

        try:
            child = fork_child("overload", main)
        except OSError as error:
            return error.strerror or str(error)
        try:
            child.sock.setblocking(False)
            said = await asyncio.get_running_loop().sock_recv(child.sock, 1000)
        finally:
            child.release()
            child.sock.close()
            status = await end_child(child, END_TIMEOUT)
        return said.decode(errors="replace") or (describe_status(status) if status else "")
