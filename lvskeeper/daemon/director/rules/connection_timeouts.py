"""Keeps the table of :mod:`lvskeeper.core.fullnat.timeouts`."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator
from math import inf
from typing import Final, final, override

from lvskeeper.core.fullnat import timeouts
from lvskeeper.core.fullnat.timeouts import OwnTimeouts, Policy
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import uses_fullnat
from lvskeeper.daemon.director.base.sysctls import UDP_TIMEOUT, copy_timeouts
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.sysctl_files import written_number
from lvskeeper.kernel.system.sysctls import TIME_WAIT, read_number

INTERVAL: Final = 5.0
"""Seconds between two readings of the sysctls, which the kernel ignores for these connections."""
RETRY_INTERVAL: Final = 60.0
"""Seconds. nft does not say whether the kernel lacks the feature, or has failed only once."""
USUAL_TIME_WAIT: Final = 120

_PREFIX: Final = "net/netfilter/nf_conntrack_"
_SAME_NAMES: Final = (
    "syn_sent", "syn_recv", "established", "fin_wait", "close_wait", "last_ack", "time_wait",
    "close",
)  # fmt: skip
_TCP_STATES: Final = {
    f"{_PREFIX}tcp_timeout_{sysctl}": state
    for sysctl, state in (
        *((name, name) for name in _SAME_NAMES),
        ("max_retrans", "retrans"),
        ("unacknowledged", "unack"),
    )
}
_UDP_STATES: Final = {
    f"{_PREFIX}udp_timeout": "unreplied",
    f"{_PREFIX}udp_timeout_stream": "replied",
}


@final
class ConnectionTimeouts(Component):
    """Frees closed connections early, and keeps UDP flows for as long as IPVS does."""

    def __init__(self, director: Director, on_result: Callable[[bool], None]) -> None:
        """*on_result* learns whether the kernel has taken the table; if not, sysctls apply."""
        super().__init__(director)
        self._on_result: Final = on_result
        self._table: Final = SmallTable(timeouts.TABLE, "set timeouts", is_edited=True)
        self._lock: Final = asyncio.Lock()
        self._is_needed: Final = asyncio.Event()
        self._spec = DirectorSpec()
        self._services: frozenset[ServiceKey] = frozenset()
        self._may_shorten = True
        self._wanted: OwnTimeouts | None = None
        self._next_try = inf

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return kernel is not None and not kernel.native_fullnat

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        served = filter(uses_fullnat, spec.virtual_servers if spec.manage_sysctls else ())
        self._spec = spec
        self._services = frozenset(key for virtual in served for key in virtual.keys)
        if self._services:
            self._may_shorten = written_number(TIME_WAIT) is None
            self._is_needed.set()
        else:
            self._is_needed.clear()
        await self._update()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("timeouts of connections", self._update, INTERVAL, wait=self._is_needed.wait)

    @override
    async def check_tables(self) -> None:
        if self._wanted is not None:
            with contextlib.suppress(OperatorError):  # a kernel without nftables
                await asyncio.to_thread(self._table.restore)

    @override
    async def remove(self) -> None:
        await self.before_table(DirectorSpec())

    async def _update(self) -> None:
        async with self._lock:
            wanted = OwnTimeouts()
            if self._services:
                wanted = OwnTimeouts(self._services, self._tcp_policy(), self._udp_policy())
            if wanted == self._wanted and time.monotonic() < self._next_try:
                return
            self._wanted, self._next_try = wanted, inf
            try:
                await asyncio.to_thread(lambda: self._table.write(wanted.text()))
            except OperatorError:  # as without CONFIG_NF_CONNTRACK_TIMEOUT
                self._next_try = time.monotonic() + RETRY_INTERVAL
                self._on_result(False)
            else:
                self._on_result(True)

    def _tcp_policy(self) -> Policy:
        # A connection keeps its policy for life, so it must already suit a reload that adds
        # `state_sync` or `fast_path`. IPVS's own timeouts end it no later than without.
        least = {item.name: int(item.wanted) for item in copy_timeouts(self._spec)}
        policy = {
            state: max(read_number(name) or 0, least.get(name, 0))
            for name, state in _TCP_STATES.items()
        }
        if self._may_shorten and policy["time_wait"] == USUAL_TIME_WAIT:
            policy["time_wait"] = timeouts.TIME_WAIT
        return policy

    def _udp_policy(self) -> Policy:
        idle = self._spec.timeouts.udp or UDP_TIMEOUT
        return {state: max(read_number(name) or 0, idle) for name, state in _UDP_STATES.items()}
