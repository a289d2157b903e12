"""Starts the overload process while a table of the kernel is full."""

import asyncio
import contextlib
import socket
import time
from collections.abc import Iterable, Iterator
from typing import Final, final, override

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.overload.full_tables import FullTables
from lvskeeper.daemon.runtime.fork import ForkedChild, describe_status
from lvskeeper.daemon.runtime.time_slice import in_step
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.dumps import lasting_tables
from lvskeeper.kernel.nft.own_flows import TABLE
from lvskeeper.kernel.system.namespace import inside_ipvs_namespace, ipvs_namespace
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import format_duration
lazy from lvskeeper.daemon.overload.process import overload_main

INTERVAL: Final = 1.0


def packets_by_namespace(loaded: Loaded) -> dict[str | None, tuple[OwnPackets, ...]]:
    """Return the packets of peers in each network namespace that has any; ``None`` is the own."""
    packets: dict[str | None, tuple[OwnPackets, ...]] = {}
    if loaded.own_packets:
        packets[None] = loaded.own_packets
    if loaded.sync_packets:
        of_ipvs = ipvs_namespace()
        packets[of_ipvs] = packets.get(of_ipvs, ()) + loaded.sync_packets
    return packets


@final
class OverloadProcess(SideProcess):
    """Watches the tables of one network namespace, and protects *packets* while one is full."""

    NAME = "overload"
    END_TIMEOUT = 5.0
    MIN_RESTART_DELAY = 1.0
    MAX_RESTART_DELAY = 60.0
    DIES_WITH_PARENT = False  # it must remove its nftables table first

    def __init__(self, namespace: str | None, packets: tuple[OwnPackets, ...], emit: Emit) -> None:
        super().__init__(emit)
        self._namespace: Final = namespace
        self._packets: Final = packets
        self._tables = FullTables()
        self.full_tables: list[str] = []
        self._may_have_leftovers = True
        """Whether a killed process may have left its nftables table."""
        self._last_words = ""
        """The failure that the last process has sent."""
        self._reported_failure = ""

    @override
    async def _wait_until_needed(self) -> None:
        while True:
            has_leftovers = self._poll()
            if self.full_tables:
                break
            if has_leftovers:
                await self._run_once()  # with room in the tables, a process only cleans up
            self._reported_failure = ""
            await asyncio.sleep(in_step(INTERVAL, time.monotonic(), INTERVAL))
        if not self._reported_failure:
            self._emit(events.KernelTableFull(", ".join(self.full_tables)))

    def _poll(self) -> bool:
        """Update the list of full tables; return whether a killed process has left its table."""
        self.full_tables, has_leftovers = [], False
        with contextlib.suppress(OperatorError, OSError), inside_ipvs_namespace(self._namespace):
            self.full_tables = self._tables.poll(time.monotonic())
            if self._may_have_leftovers and not self.full_tables:
                has_leftovers = numbered(TABLE) in lasting_tables()
        self._may_have_leftovers = bool(self.full_tables)
        return has_leftovers

    @override
    def _main(self, sock: socket.socket) -> int:
        return overload_main(sock, self._packets, self._tables, of_ipvs=self._namespace is not None)

    @override
    async def _serve(self, child: ForkedChild) -> None:
        with child.sock:
            child.sock.setblocking(False)
            said = await asyncio.get_running_loop().sock_recv(child.sock, 1000)
        self._last_words = said.decode(errors="replace")

    @override
    def _failure_of(self, status: int) -> str:
        if self._last_words:
            return self._last_words
        return "" if status == 0 else describe_status(status)

    @override
    def _on_failure(self, failure: str, pause: float) -> None:
        if failure != self._reported_failure:
            message = f"a full table may drop the packets of peers: {failure}"
            self._emit(events.UpkeepFailed(message, "Raise the limit of that table."))
        self._reported_failure = failure

    @override
    def _on_finished(self, lived: float) -> None:
        self._emit(events.KernelTablesHaveRoom(format_duration(lived)))
        self._tables = FullTables()  # the old one missed the overflows in between
        self._reported_failure = ""


def table_problems(processes: Iterable[OverloadProcess]) -> Iterator[Problem]:
    """Yield one problem for each table that is full in any of the namespaces."""
    for table in sorted({table for process in processes for table in process.full_tables}):
        text = f"the kernel has little or no room for {table}"
        yield Problem.headed(ProblemKind.TABLE_FULL, text, subject=table)
