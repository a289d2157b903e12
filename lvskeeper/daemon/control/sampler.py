"""Reads the kernel's counters for the graphs of the status page; the roles do no work for it."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from lvskeeper.daemon.control.kernel_reader import reading_client
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tally
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.page.history import HOUR, History, Reading

SHARE: Final = 0.002
"""Share of one core that the samples may take; a large table is read less often."""


async def sample_forever(
    history: History,
    run_dir: Path,
    client: Callable[[], IpvsClient] = reading_client,
    period: float = HOUR.step,
) -> None:
    """Add the counters of all services to *history* every *period* seconds."""
    while True:
        readings, took = await asyncio.to_thread(_read, run_dir, client)
        if readings is not None:
            history.add(readings, time.monotonic())
        await asyncio.sleep(max(period, took / SHARE))


def _read(
    run_dir: Path, make_client: Callable[[], IpvsClient]
) -> tuple[dict[str, Reading] | None, float]:
    """Return the counters, or ``None`` if the kernel does not answer, and the CPU time used."""
    began, client = time.thread_time(), make_client()
    readings, tallies = {}, read_tallies(run_dir)
    try:
        client.open()
        for key in client.services():
            servers = [with_tally(one, key, tallies) for one in client.destination_stats(key)]
            readings[str(key)] = Reading(
                sum(one.active for one in servers),
                sum(one.counters.connections for one in servers),
                sum(one.counters.bytes_in + one.counters.bytes_out for one in servers),
            )
    except OperatorError:
        return None, 0.0
    finally:
        client.close()
    return readings, time.thread_time() - began
