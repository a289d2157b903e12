"""Reads the kernel's counters for the graphs of the status page; the roles do no work for it."""

import asyncio
import time
from pathlib import Path
from typing import Final

from lvskeeper.daemon.control.kernel_reader import reading_client
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tallies
from lvskeeper.errors import OperatorError
from lvskeeper.observe.page.history import HOUR, History, Reading

SHARE: Final = 0.002
"""Share of one core that the samples may take; a large table is read less often."""


async def sample_forever(history: History, run_dir: Path) -> None:
    """Add the counters of all services to *history*, once for each slot of the last hour."""
    while True:
        pause = await sample(history, run_dir)
        await asyncio.sleep(pause)


async def sample(history: History, run_dir: Path) -> float:
    """Add the counters of all services to *history*; return the seconds until the next sample."""
    readings, reading = await asyncio.to_thread(_read, run_dir)
    began = time.thread_time()
    if readings is not None:
        history.add(readings, time.monotonic())
    return max(HOUR.step, (reading + time.thread_time() - began) / SHARE)


def _read(run_dir: Path) -> tuple[dict[str, Reading] | None, float]:
    """Return the counters, or ``None`` if the kernel does not answer, and the CPU time used."""
    began, client = time.thread_time(), reading_client()
    readings, tallies = {}, read_tallies(run_dir)
    try:
        client.open()
        for key in client.services():
            # Use the service's own counters, not the sum over its servers: a server gets its old
            # counters back when it returns, so the sum would jump.
            stats = with_tallies(client.stats(key), tallies)
            active, own = (
                sum(server_stats.active for server_stats in stats.destinations),
                stats.counters,
            )
            readings[str(key)] = Reading(active, own.connections, own.bytes_in + own.bytes_out)
    except OperatorError:
        return None, 0.0
    finally:
        client.close()
    return readings, time.thread_time() - began
