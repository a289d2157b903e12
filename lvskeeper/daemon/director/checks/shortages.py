"""Finds the probes that may have failed because something has run out on the director.

If the conntrack or neighbour table is full, the kernel drops a probe's first packet, for TCP
without an error, and a healthy server looks silent. A shortage excuses only the failures that it
can cause. tests/e2e/checks/test_shortages.py shows which errors each kind of check gets from a real
kernel.
"""

import contextlib
import errno
import socket
import time
from collections.abc import Callable
from math import inf
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, ProbeResult
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.table_size import is_nearly_full
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.network.neighbour_table import Neighbour, NeighbourTable, overflows
from lvskeeper.kernel.system.counters import first_packets, memory_kills
from lvskeeper.kernel.system.namespace import outside_ipvs
from lvskeeper.probes.errors import EXHAUSTED, describe_os_error
from lvskeeper.probes.runner import Prober
from lvskeeper.units import Address

CONNTRACK_FULL: Final = (
    "the director's conntrack table is full: raise net.netfilter.nf_conntrack_max"
)
NEIGHBOURS_FULL: Final = {
    size: f"the director's neighbour table is full: raise net.{name}.neigh.default.gc_thresh3"
    for size, name in ((4, "ipv4"), (16, "ipv6"))
}
"""The message for a full neighbour table, by address length in bytes."""
NO_MEMORY: Final = "the kernel has killed the script, because memory has run out"

COUNTER_CACHE_TIMEOUT: Final = 0.05
"""Seconds for which one reading of the counters serves all failed probes."""
SHORT_CACHE_TIMEOUT: Final = 0.002
"""The shorter cache time for probes that fail at once and find no cause in the last reading."""
SHORTAGE_END_DELAY: Final = 15.0
"""Seconds without a sign of a shortage after which the shortage counts as over."""
BFD_RECOVERY_TIMEOUT: Final = 10.0
"""Seconds from the start of an overflow during which it may explain a BFD session that is down.

After that time the packets of the session have table entries.
"""

_BY_CONNTRACK: Final = frozenset({errno.ETIMEDOUT, errno.EPERM})
_BY_NEIGHBOURS: Final = frozenset(
    {errno.ETIMEDOUT, errno.ENOBUFS, errno.EINVAL, errno.EHOSTUNREACH}
)
"""The error numbers that a probe gets if a full table drops its packet."""


@final
class Shortages:
    """Blames failed probes on shortages of the director.

    It reads the kernel's overflow counters only at startup and after failures, so an old overflow
    may excuse one failure and cost an extra probe.
    """

    def __init__(self, probes_packets: Callable[[], int]) -> None:
        """*probes_packets* returns how many of the kernel's ``first_packets`` came from probes."""
        self._probes_packets = probes_packets
        self._read_at = self._tried_at = -inf
        self._was_nearly_full = False
        self._overflows: dict[str, int] = {}
        self._grown_at: dict[str, float] = {}
        self._began_at: dict[str, float] = {}
        self._resolved: set[Address] = set()
        """The servers that had a neighbour entry after their last failure."""
        self._refusal: OSError | None = None
        """The shortage that stopped the last test connection, if any."""
        self._trials = 0
        self._kills = memory_kills()
        self._last = "", -inf
        self._read_counters(-inf)  # overflows before the start explain nothing

    def current(self, now: float) -> str:
        """Return the shortage that recently stopped a probe; empty if there was none."""
        detail, found_at = self._last
        return detail if now - found_at < SHORTAGE_END_DELAY else ""

    async def run_script(self, run: Prober, spec: CheckSpec) -> ProbeResult:
        """Return the result of *run*, with ``ETIMEDOUT`` if the script may have lost a packet."""
        overflowed = (
            time.monotonic() - max(self._grown_at.values(), default=-inf) < SHORTAGE_END_DELAY
        )
        before = self._others_packets() if overflowed else None
        result = await run(spec)
        if result.phase not in {Phase.STATUS, Phase.TIMEOUT} or result.errno:
            return result
        is_local = before is not None and before == self._others_packets()
        return result if is_local else replace(result, errno=errno.ETIMEDOUT)

    def classify(self, spec: CheckSpec, result: ProbeResult, now: float) -> ProbeResult:
        """Return the failure *result*, or the director's shortage if that may have caused it."""
        detail = self._full_table(spec, result, now) or self._exhausted(spec, result, now)
        if not detail:
            return result
        self._last = detail, now
        return replace(result, phase=Phase.INTERNAL, detail=detail, shortage=True)

    def _full_table(self, spec: CheckSpec, result: ProbeResult, now: float) -> str:
        number, waited = result.errno, result.phase is Phase.TIMEOUT
        of_session = spec.kind is CheckKind.BFD and result.phase is Phase.CONNECT
        if not (waited or of_session or number in _BY_CONNTRACK | _BY_NEIGHBOURS):
            return ""
        neighbours = NEIGHBOURS_FULL.get(len(spec.address), "")
        began = now - result.elapsed - (COUNTER_CACHE_TIMEOUT if number == errno.ETIMEDOUT else 1.0)
        unexplained = not waited and max(self._grown_at.values(), default=-inf) < began
        if (
            now - self._read_at >= (SHORT_CACHE_TIMEOUT if unexplained else COUNTER_CACHE_TIMEOUT)
            or number == errno.EINVAL
        ):
            self._read_counters(now)
        full = [
            table
            for table in (CONNTRACK_FULL, neighbours)
            if self._grown_at.get(table, -inf) >= began
        ]
        if of_session:
            return next(
                (table for table in full if now - self._began_at[table] < BFD_RECOVERY_TIMEOUT), ""
            )
        if number in _BY_CONNTRACK and CONNTRACK_FULL in full:
            return CONNTRACK_FULL
        # An open connection keeps its conntrack entry, but may lose its neighbour entry.
        sends = number in _BY_NEIGHBOURS or (waited and spec.kind is not CheckKind.MISC)
        if sends and neighbours in full:
            return "" if self._had_neighbour(spec.address) else neighbours
        return ""

    def _had_neighbour(self, address: Address) -> bool:
        """Return whether the next hop had a neighbour entry at this failure and the last one."""
        before = address in self._resolved
        self._resolved.discard(address)
        with (
            contextlib.suppress(OperatorError),
            outside_ipvs(),
            RouteClient() as routes,
            contextlib.closing(NeighbourTable()) as table,
        ):
            if table.has_room_for(Neighbour(*routes.next_hop(address))):
                self._resolved.add(address)
        return before and address in self._resolved

    def _exhausted(self, spec: CheckSpec, result: ProbeResult, now: float) -> str:
        """Return the text for a lack of descriptors, ports or memory."""
        if result.phase is Phase.INTERNAL:
            return result.detail if result.errno in EXHAUSTED or self._try_connection(now) else ""
        if spec.kind is not CheckKind.MISC:
            return ""
        if result.errno == errno.ENOMEM:
            before, self._kills = self._kills, memory_kills()
            return NO_MEMORY if self._kills > before else ""
        # A script has its own descriptor limit, but shares all other resources with this process.
        refusal = self._try_connection(now)
        return describe_os_error(refusal) if refusal and refusal.errno != errno.EMFILE else ""

    def _try_connection(self, now: float) -> OSError | None:
        """Connect to port 0, where nothing listens; return the error if it shows a shortage."""
        if now - self._tried_at >= (
            COUNTER_CACHE_TIMEOUT if self._refusal else SHORT_CACHE_TIMEOUT
        ):
            self._tried_at, self._refusal = now, None
            try:
                with outside_ipvs(), socket.socket() as trial:
                    trial.setblocking(False)
                    trial.connect(("127.0.0.1", 0))
            except BlockingIOError:
                self._trials += 1
            except OSError as error:
                self._refusal = error if error.errno in EXHAUSTED else None
        return self._refusal

    def _others_packets(self) -> int:
        with outside_ipvs():
            return first_packets() - self._probes_packets() - self._trials

    def _read_counters(self, now: float) -> None:
        self._read_at = now
        with outside_ipvs():
            found = {NEIGHBOURS_FULL[size]: number for size, number in overflows().items()}
            # Query conntrack only if its table is nearly full. Otherwise drops have other causes,
            # and the query would load the module.
            nearly_full = is_nearly_full()
            if nearly_full or self._was_nearly_full:
                with (
                    contextlib.suppress(OperatorError, OSError),
                    contextlib.closing(ConntrackClient()) as conntrack,
                ):
                    stats = conntrack.stats()
                    found[CONNTRACK_FULL] = stats.dropped - stats.insert_failed
        self._was_nearly_full = nearly_full
        for table, number in found.items():
            if number > self._overflows.get(table, 0):
                if now > self._grown_at.get(table, -inf) + SHORTAGE_END_DELAY:
                    self._began_at[table] = now
                    self._resolved.clear()
                self._grown_at[table] = now
        self._overflows |= found
