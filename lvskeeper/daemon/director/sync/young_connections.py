"""Has conntrackd copy the connections that have lasted for ``copy_after``.

:mod:`lvskeeper.core.sync.copy_delay` explains how.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from itertools import takewhile
from math import inf
from struct import unpack
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.timed_sets import ALIVE, CLOCK_TOLERANCE
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol
from lvskeeper.core.sync import copy_delay
from lvskeeper.core.sync.copy_delay import Sweeps
from lvskeeper.core.sync.transfer.hiding import MAX_TIME_WAIT
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.labels import LabelledEntry, Labels, paced
from lvskeeper.kernel.conntrack.listeners import count_listeners
from lvskeeper.kernel.network.forged_segments import signal_table
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.generation import table_handle
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.sysctls import EVENTS, TIME_WAIT, read_number
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.views.director import IpvsProcessView

SHARE: Final = 0.5
"""A slow sweep lengthens the next pause, until the lease lapses and the set gets no more."""
MOVE_TIMEOUT: Final = 10.0
"""Seconds for which new connections are copied at once, when a move is announced."""
MAX_LAST_SWEEPS: Final = 5
"""Before a move, sweeps are repeated until one finds nothing, because a reading can miss some."""
SEARCH_INTERVAL: Final = 1.0
"""Least seconds between two searches of the whole table."""


@final
class YoungConnections(Component):
    """Keeps the table of ``copy_after``, and sweeps its set."""

    DESCRIBES_ONLY_COUNTERS = True

    def __init__(
        self, director: Director, may_wait: Callable[[], bool], may_hide: Callable[[], bool]
    ) -> None:
        """*may_wait* says whether conntrackd sends, and this director expects to keep serving.

        *may_hide* says whether conntrackd can do without the ends of short connections.
        """
        super().__init__(director)
        self._may_wait, self._may_hide = may_wait, may_hide
        self._table = SmallTable(copy_delay.TABLE, "note young connections for `copy_after`")
        self._sweeps: Sweeps | None = None
        self._sweeping = asyncio.Lock()
        self._changed = asyncio.Event()
        self._moves_until = -inf
        self._is_suspended = self._needs_listing = False
        self._text = ""
        self._search_is_due = asyncio.Event()
        self._has_missed = self._reports_all = False

    @property
    def is_late(self) -> bool:
        """Whether connections that are old enough may have no copy."""
        is_late = self._sweeps is not None and self._sweeps.is_late(time.monotonic())
        return is_late or self._has_missed

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._needs_listing = any(map(_reports_twice, spec.virtual_servers))
        sync = spec.state_sync
        delay = sync.copy_after if sync and sync.tracks else 0.0
        remainder = copy_delay.render_remainder() if sync and self._text else ""
        text = copy_delay.render(delay, _exempt_servers(spec)) if delay else remainder
        if text == self._text:
            return
        await self.copy_all()
        async with self._sweeping:
            if not self._text and table_handle(numbered(copy_delay.TABLE)):
                self._note_miss()  # a killed process has left connections waiting
            await asyncio.to_thread(self._table.write, text)
            self._text = text
            self._sweeps, self._moves_until = Sweeps(delay) if delay else None, -inf
        self._changed.set()

    @override
    async def check_tables(self) -> None:
        was_replaced = await asyncio.to_thread(self._table.restore)
        if was_replaced and self._sweeps and not self._sweeps.is_idle:
            self._note_miss()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("young connections", self._sweep_on_time, share=SHARE, wait=self._wait_for_sweep)
        is_due = self._search_is_due.wait
        yield Job("missed connections", self._search, SEARCH_INTERVAL, SHARE, wait=is_due)

    async def copy_all(self) -> int:
        """Copy the young connections before a move, and new ones at once; return how many."""
        self._moves_until = time.monotonic() + MOVE_TIMEOUT
        return await self._sweep_all()

    def follow_loss(self) -> None:
        """Have the next sweep come now and copy all, because the peer has taken an instance."""
        self._moves_until = time.monotonic() + MOVE_TIMEOUT
        self._changed.set()

    @contextlib.asynccontextmanager
    async def suspended(self) -> AsyncIterator[None]:
        """Let no connection be young while conntrackd reads the kernel's table.

        It would copy a young connection too, but not learn of its end. After a move, that copy
        would block the client's port.
        """
        self._is_suspended = True
        try:
            with contextlib.suppress(OperatorError):  # the regular sweep reports it
                await self._sweep_all()
            yield
        finally:
            self._is_suspended = False

    async def _sweep_all(self) -> int:
        total = 0
        for _ in range(MAX_LAST_SWEEPS):
            total += (count := await self._sweep())
            if not count:
                break
        return total

    def resume(self) -> None:
        """Let new connections wait again, because this director has become master."""
        self._moves_until = -inf

    async def has_hidden(self) -> bool:
        """Return whether conntrackd must not list the table. Raises :class:`OperatorError`.

        It asks the kernel, because an earlier process or file may have hidden connections.
        """
        return await asyncio.to_thread(_has_hidden)

    def report_all(self) -> None:
        """Have the kernel report each entry again, except the entries of short connections."""
        self._reports_all = True
        self._note_miss()

    def _note_miss(self) -> None:
        self._has_missed = True
        self._search_is_due.set()

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        sweeps, sync = self._sweeps, view.state_sync
        if sweeps is None or sync is None:
            return view
        ages, _ = await asyncio.to_thread(_read, sweeps.delay)
        young = len(sweeps.waiting(ages, time.monotonic()))
        return replace(view, state_sync=replace(sync, copy_after=sweeps.delay, too_young=young))

    async def _wait_for_sweep(self) -> None:
        interval = self._sweeps.delay / copy_delay.SWEEPS if self._sweeps else None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(interval):
                await self._changed.wait()
        self._changed.clear()

    async def _sweep_on_time(self) -> None:
        await (self._sweep_all() if time.monotonic() < self._moves_until else self._sweep())

    async def _sweep(self) -> int:
        """Renew or end the lease, and copy the connections that are due; return how many."""
        async with self._sweeping:
            sweeps = self._sweeps
            is_paused = self._is_suspended or time.monotonic() < self._moves_until
            waits = self._may_wait() and not is_paused
            if sweeps is None or (sweeps.is_idle and not waits):
                return 0
            if sweeps.is_late(time.monotonic()):
                self._note_miss()
            hides = waits and self._may_hide() and not self._needs_listing
            count, has_lease = await asyncio.to_thread(_sweep, sweeps, waits=waits, hides=hides)
        if waits and not has_lease and not await asyncio.to_thread(self._table.restore):
            raise OperatorError(
                "`copy_after` has no effect: this machine cannot send a segment to 127.0.0.1",
                status=ExitStatus.KERNEL,
                hint="Bring `lo` up, and let the firewall accept all output on it.",
            )
        if waits and not has_lease:
            self._note_miss()
        return count

    async def _search(self) -> None:
        """Copy the connections whose elements have expired unread, or were lost with the table."""
        self._search_is_due.clear()
        cancelled = threading.Event()
        reports_all, self._reports_all = self._reports_all, False
        try:
            await asyncio.to_thread(_search, cancelled, reports_all=reports_all)
        except BaseException:
            cancelled.set()
            if reports_all:
                self._reports_all = True
            self._search_is_due.set()
            raise
        if not self._search_is_due.is_set():
            self._has_missed = False


def _reports_twice(virtual: VirtualServerSpec) -> bool:
    """Return whether its copied connections may cause several events before their end."""
    is_tcp = all(key.protocol is Protocol.TCP and not key.fwmark for key in virtual.keys)
    has_copies = any(server.forward in TRANSLATING for server in virtual.servers)
    return virtual.syn_proxy is not None or (has_copies and not is_tcp)


def _exempt_servers(spec: DirectorSpec) -> set[DestKey]:
    """Return the servers of FULLNAT behind SYN cookies; the peer must know all their local ports.

    A server refuses a port that it has in TIME_WAIT, and the SYN proxy does not repeat its SYN.
    """
    return {
        server.key_in(key)
        for virtual in spec.virtual_servers
        if virtual.syn_proxy is not None and virtual.syn_proxy.is_always
        for key in virtual.keys
        for server in virtual.servers
        if server.forward is Forward.FULLNAT
    }


def _read(delay: float) -> tuple[dict[bytes, float], bool]:
    """Return the age of each element, and whether the lease is in force."""
    lifetime = copy_delay.LIFETIME * delay
    with TableReader(numbered(copy_delay.TABLE)) as table:
        has_lease = any(lease.seconds_left > CLOCK_TOLERANCE for lease in table.elements(ALIVE))
        ages = {
            element.key: lifetime - left
            for name in copy_delay.SETS.values()
            for element in table.elements(name)
            if (left := element.seconds_left) > CLOCK_TOLERANCE
        }
    return ages, has_lease


def _can_hide() -> bool:
    """Return whether only conntrackd listens, and the kernel has the settings that hiding needs."""
    return (
        count_listeners() == 1
        and read_number(EVENTS.name) == EVENTS.wanted
        and (read_number(TIME_WAIT) or 0) <= MAX_TIME_WAIT
    )


def _sweep(sweeps: Sweeps, *, waits: bool, hides: bool) -> tuple[int, bool]:
    if waits:
        signal_table(copy_delay.HIDE_MARK if hides and _can_hide() else copy_delay.RENEW_MARK)
    else:
        signal_table(copy_delay.REVOKE_MARK)
        time.sleep(CLOCK_TOLERANCE)  # until the lease has ended
    ages, has_lease = _read(sweeps.delay)
    min_age = sweeps.delay if waits else -inf
    waiting = sweeps.waiting(ages, time.monotonic())
    due = [key for key, age in waiting.items() if age >= min_age]
    _copy((LabelledEntry.of(_flow(key)) for key in due), are_young=True)
    sweeps.note(due, time.monotonic(), goes_on=has_lease or bool(ages))
    return len(due), has_lease


def _has_hidden() -> bool:
    def is_hidden(entry: LabelledEntry) -> bool:
        # A copy keeps the labels of its first report.
        has_ended_here = ct.has_ended(entry.attributes) and not ct.is_injected(entry.attributes)
        return copy_delay.may_end_unreported(entry.labels, has_ended_here=has_ended_here)

    with contextlib.closing(Labels()) as labels:
        return any(map(is_hidden, labels.entries(needs_label=True)))


def _search(cancelled: threading.Event, *, reports_all: bool) -> None:
    def is_wanted(entry: LabelledEntry) -> bool:
        if copy_delay.is_uncopied(entry.labels):
            return ct.is_open(entry.attributes)
        return reports_all

    with contextlib.closing(Labels()) as labels:
        # Copies come first: a returning peer takes a pause for the end of the transfer.
        for status in (ct.DESTINATION_NAT, 0):
            only = ct.status_filter(status, ct.DESTINATION_NAT)
            entries = labels.entries(only, needs_label=not reports_all)
            _copy(filter(is_wanted, takewhile(lambda _: not cancelled.is_set(), entries)))


def _copy(entries: Iterable[LabelledEntry], *, are_young: bool = False) -> None:
    """Have the *entries* reported; with *are_young*, their labels need not be known."""

    def waits(entry: LabelledEntry) -> bool:
        return are_young or copy_delay.is_uncopied(entry.labels)

    copied = 1 << copy_delay.COPIED
    with contextlib.closing(Labels()) as labels:
        for batch in paced(entries):
            labels.change(list(filter(waits, batch)), copied, copied | 1 << copy_delay.SETTLED)
            labels.report([entry for entry in batch if not waits(entry)])


def _flow(key: bytes) -> Flow:
    size = (len(key) - 8) // 2
    client, service, *ports = unpack(f"!{size}s{size}sH2xH2x", key)
    return Flow(client, service, Protocol.TCP, tuple(ports))
