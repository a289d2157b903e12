"""``fast_path.json``: the fast path's traffic, which readers add to the counters of IPVS.

The IPVS process writes the file.
"""

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Literal, final

from msgspec import Struct
from msgspec.structs import astuple, replace

from lvskeeper.core.ipvs.fast_traffic import Counts, Subject, Tally
from lvskeeper.core.ipvs.kernel_info import Counters, DestinationStats, ServiceStats
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.kernel.system.safe_paths import remove

FILE: Final = "fast_path.json"
RATES_TIMEOUT: Final = 30.0
"""Seconds until the rates count as 0. With traffic, a live IPVS process writes more often."""


@final
class _Saved(Struct, frozen=True):
    format: Literal[1]
    kernel: str
    tallies: list[tuple[Subject, Tally]]


def read_tallies(run_dir: Path) -> dict[Subject, Tally]:
    """Return the tallies for this boot and network namespace; none without a readable file."""
    if (saved := KernelFile(run_dir / FILE, _Saved).load()) is None:
        return {}
    try:
        age = time.time() - (run_dir / FILE).stat().st_mtime
    except OSError:
        return {}
    if age > RATES_TIMEOUT:
        return {key: replace(tally, rates=Counts()) for key, tally in saved.tallies}
    return dict(saved.tallies)


def save_tallies(run_dir: Path, tallies: Mapping[Subject, Tally]) -> None:
    """Replace the file, or remove it without *tallies*. Raises :class:`OperatorError`."""
    if tallies:
        KernelFile(run_dir / FILE, _Saved).save(format=1, tallies=list(tallies.items()))
    else:
        remove(run_dir / FILE)


def with_tally(
    stats: DestinationStats, service: ServiceKey, tallies: Mapping[Subject, Tally]
) -> DestinationStats:
    """Return the *stats* of a real server with the traffic of the fast path."""
    tally = tallies.get((service, stats.key))
    if tally is None:
        return stats
    return replace(stats, counters=Counters(*tally.added_to(astuple(stats.counters))))


def with_tallies(stats: ServiceStats, tallies: Mapping[Subject, Tally]) -> ServiceStats:
    """Return the *stats* of a service and of its real servers with the traffic of the fast path."""
    tally, counters = tallies.get((stats.key, None)), stats.counters
    if tally is not None:
        counters = Counters(*tally.added_to(astuple(counters)))
    servers = tuple(
        with_tally(server_stats, stats.key, tallies) for server_stats in stats.destinations
    )
    return ServiceStats(stats.key, counters, servers)
