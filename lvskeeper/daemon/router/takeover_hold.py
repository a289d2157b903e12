"""Hold packets without a connection while a take-over is in progress."""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from math import inf
from typing import Final, final

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.takeover_hold import HoldSwitch
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event

MIN_HOLD_INTERVAL: Final = 0.1
"""Minimum seconds between two holds, because all instances of a sync group take over together."""


@final
class TakeoverHold:
    """Starts the holds. A failure is reported, and VRRP continues without a hold."""

    def __init__(self, emit: Callable[[Event], None]) -> None:
        self._emit = emit
        self._seconds = 0.0
        self._begun = -inf
        self._thread: ThreadPoolExecutor | None = None

    def set_duration(self, seconds: float) -> None:
        """Set the length of a hold in *seconds*; 0 disables it."""
        self._seconds = seconds
        if seconds and self._thread is None:
            # Start the thread now: at a take-over, that would delay the addresses.
            self._thread = ThreadPoolExecutor(1, "hold")
            self._thread.submit(int)

    def begin(self, now: float) -> None:
        """Start a hold in a thread, so that it is active when the first packets arrive.

        The kernel delays this nftables transaction while the IPVS process runs its own, which takes
        60 ms with 5,000 services.
        """
        if not self._seconds or now - self._begun < MIN_HOLD_INTERVAL:
            return
        self._begun = now
        turned = asyncio.get_running_loop().run_in_executor(self._thread, _turn_on, self._seconds)
        turned.add_done_callback(self._on_turned)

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


def _turn_on(seconds: float) -> None:
    with contextlib.closing(HoldSwitch()) as switch:
        switch.turn_on(seconds)
