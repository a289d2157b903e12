"""Drop packets without a connection for a moment after a take-over, so that none is reset."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from math import inf
from typing import Final, final, override

from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.takeover_hold import HoldSwitch
from lvskeeper.observe.events.catalogue import UpkeepFailed
lazy from lvskeeper.core.vrrp.types import InstanceKey

MIN_HOLD_INTERVAL: Final = 0.1
"""Minimum seconds between two holds, because all instances of a sync group take over together."""
MAX_WAIT: Final = 0.05
"""Seconds for which the addresses wait for the hold; without it, early packets are reset."""


@final
class PacketHold(Component):
    """Starts the holds. A failure is reported, and VRRP continues without a hold."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._seconds = self._wait = 0.0
        self._begun_at = -inf
        self._thread: ThreadPoolExecutor | None = None
        self._installed: Final[set[InstanceKey]] = set()

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        self._seconds = spec.hold
        # The wait also delays the adverts of other instances.
        self._wait = min([MAX_WAIT, *(config.spec.interval / 2 for config in spec.instances)])
        if spec.hold and self._thread is None:
            # Start the thread now: at a take-over, that would delay the addresses.
            self._thread = ThreadPoolExecutor(1, "hold")
            self._thread.submit(int)

    @override
    def install(self, runtime: InstanceRuntime) -> None:
        if runtime.key not in self._installed:  # else it only restores lost addresses
            self._installed.add(runtime.key)
            self.begin(self._loop.time())

    @override
    def release(self, runtime: InstanceRuntime) -> None:
        self._installed.discard(runtime.key)

    def begin(self, now: float) -> None:
        """Start a hold, so that it is active when the first packets arrive.

        The kernel delays this nftables transaction while the IPVS process runs its own, which takes
        60 ms with 5,000 services. So it runs in a thread, and the wait for it has a limit.
        """
        if not self._seconds or now - self._begun_at < MIN_HOLD_INTERVAL:
            return
        self._begun_at = now
        is_on = threading.Event()
        turned = self._loop.run_in_executor(self._thread, _turn_on, self._seconds, is_on)
        turned.add_done_callback(self._on_turned)
        is_on.wait(self._wait)

    def _on_turned(self, turned: asyncio.Future[None]) -> None:
        if turned.cancelled():
            return
        match turned.exception():
            case None:
                pass
            case OperatorError() as error:
                self._emit(UpkeepFailed(error.message, error.hint))
            case error:
                raise error


def _turn_on(seconds: float, is_on: threading.Event) -> None:
    with contextlib.closing(HoldSwitch()) as switch:
        switch.turn_on(seconds)
        is_on.set()  # closing the socket can take milliseconds
