"""Benchmark of 255 instances at 0.1 s beside 2,000 checks a second: CPU, false alarms, take-over.

Pairs of routers run one after the other, A B A B: lvskeeper with lvskeeper, keepalived with
keepalived, and each with the other as peer, so that a role is also measured in the very same
company. Both daemons get the same file, with ``vrrp_rt_priority``. CPU is that of all their
processes.
"""

import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from statistics import fmean
from typing import Final, final

from bench.measure import Bound, Row, show
from bench.vrrp_link import Capture, Kind, Link, Router, link, wait_for
from bench.whole_daemon import cpu_seconds

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

VRIDS: Final = range(1, 256)
INTERVAL: Final = 0.1
SECONDS: Final = 10.0
"""How long each pair is measured, in all."""
SLICES: Final = 1
CHECKS: Final = 2000
"""TCP connects a second beside them."""
CALM: Final = 7.0
"""Seconds until the announcements of the start are repeated and over."""
LVSKEEPER, THEIRS = Kind.LVSKEEPER, Kind.KEEPALIVED
PAIRS: Final = ((LVSKEEPER, LVSKEEPER), (THEIRS, THEIRS), (LVSKEEPER, THEIRS), (THEIRS, LVSKEEPER))
"""Master and backup."""
SPREAD_LIMIT: Final = 2 * INTERVAL
"""Seconds for the take-over of all: the dead master's last adverts are up to an interval apart."""
LATE_LIMIT: Final = INTERVAL
"""Seconds by which an advert of a new master may be late during its take-over."""


@final
@dataclass
class Measured:
    """What one slice of one pair came to."""

    master: float
    """CPU seconds a second."""
    backup: float
    alarms: int
    """Instances that became master, and adverts of the backup: all of them false."""
    late: int
    """How often an lvskeeper router reported that it was late."""
    spread: float
    """Seconds from the first to the last instance that was taken over."""
    latest: float
    """By how many seconds an advert came too late in the second after the take-over."""
    garp: float
    """Longest time from the first advert of an instance to its gratuitous ARP."""


def _whole(router: Router) -> float:
    return sum(map(cpu_seconds, router.tree()))


def _speak(capture: Capture, since: float) -> bool:
    """Return whether all instances have advertised since then."""
    return len({frame.vrid for frame in capture.adverts(since)}) == len(VRIDS)


def _measure(pair: Link, seconds: float) -> Measured:
    first, second = pair.first, pair.second
    first.start()
    wait_for(lambda: _speak(pair.from_first, 0.0), "not all are master", first)
    second.start()
    second.speaker()
    pair.from_first.close()  # it would cost as much as what is measured
    time.sleep(CALM)
    capture, taken = len(pair.from_second.adverts()), second.took_over()
    began, before = time.monotonic(), [_whole(first), _whole(second)]
    time.sleep(seconds)
    lasted = time.monotonic() - began
    after = [_whole(first), _whole(second)]
    used = [(new - old) / lasted for old, new in zip(before, after, strict=True)]
    alarms = len(pair.from_second.adverts()) - capture + second.took_over() - taken
    late = sum(router.log.read_text().count("vrrp_late") for router in (first, second))
    since = time.time()
    first.kill()
    wait_for(lambda: _speak(pair.from_second, since), "not all were taken over", second)
    time.sleep(1)
    spread, latest, garp = _take_over(pair.from_second, since)
    return Measured(used[0], used[1], alarms, late, spread, latest, garp)


def _take_over(capture: Capture, since: float) -> tuple[float, float, float]:
    adverts: dict[int, list[float]] = {vrid: [] for vrid in VRIDS}
    garps: dict[int, float] = {}
    for frame in capture.frames[:]:
        if frame.at > since and frame.priority >= 0:
            adverts[frame.vrid].append(frame.at)
        elif frame.at > since:
            garps.setdefault(frame.vrid, frame.at)
    firsts = [times[0] for times in adverts.values()]
    latest = max(
        later - earlier - INTERVAL
        for times in adverts.values()
        for earlier, later in pairwise(times)
    )
    garp = max(garps[vrid] - times[0] for vrid, times in adverts.items())
    return max(firsts) - min(firsts), latest, garp


def measure(
    pairs: Sequence[tuple[Kind, Kind]], seconds: float
) -> dict[tuple[Kind, Kind], list[Measured]]:
    """Measure the *pairs* in turn, *seconds* each in all, beside the checks."""
    found: dict[tuple[Kind, Kind], list[Measured]] = {kinds: [] for kinds in pairs}
    host = Namespace(f"{netns.laboratory_prefix()}-load")
    netns.run_ip(batch=[f"netns add {host.name}"])
    try:
        host.ip("link set lo up")
        load = host.python("-m", "bench.vrrp_load", str(CHECKS), stdout=subprocess.PIPE)
        for kinds in (*pairs,) * SLICES:
            with (
                tempfile.TemporaryDirectory() as name,
                link(kinds, Path(name), VRIDS, INTERVAL) as pair,
            ):
                found[kinds].append(_measure(pair, seconds / SLICES))
        load.terminate()
        assert load.stdout is not None
        rate = load.stdout.read().strip()
        print(f"     beside it, for the director: a process of its own with {rate} TCP connects/s")
    finally:
        netns.delete([host.name])
        host.reap()
    return found


def _print_cpu(found: dict[tuple[Kind, Kind], list[Measured]]) -> None:
    def master(*kinds: Kind) -> float:
        return fmean(each.master for each in found[kinds[0], kinds[1]])

    def backup(*kinds: Kind) -> float:
        return fmean(each.backup for each in found[kinds[0], kinds[1]])

    name = "keepalived, same"
    for row in (
        Row("P12", "master of 255 (s/s), backup of its kind", master(LVSKEEPER, LVSKEEPER), name,
            master(THEIRS, THEIRS), 1.3, 0.9),
        Row("P12", "same, keepalived as backup", master(LVSKEEPER, THEIRS), name,
            master(THEIRS, THEIRS), 1.3, 0.9),
        Row("P13", "backup of 255 (s/s), master of its kind", backup(LVSKEEPER, LVSKEEPER), name,
            backup(THEIRS, THEIRS), 2.5, 1.5),
        Row("P13", "same, keepalived as master", backup(THEIRS, LVSKEEPER), name,
            backup(THEIRS, THEIRS), 2.5, 1.5),
    ):  # fmt: skip
        show(row)


def main(seconds: float = SECONDS) -> None:
    """Print the rows."""
    found = measure(PAIRS, seconds)
    _print_cpu(found)
    own, theirs = found[LVSKEEPER, LVSKEEPER], found[THEIRS, THEIRS]
    alarms = sum(each.alarms for kinds in PAIRS if LVSKEEPER in kinds for each in found[kinds])
    anchors = sum(each.alarms for each in theirs)
    show(Bound("P14", f"false master-downs in 3 x {seconds:g} s", alarms, anchors, 0))
    for what, mine, others, limit in (
        ("take-over of 255, first to last, s", [m.spread for m in own],
         [m.spread for m in theirs], SPREAD_LIMIT),
        ("then the latest advert, s late", [m.latest for m in own],
         [m.latest for m in theirs], LATE_LIMIT),
    ):  # fmt: skip
        show(Bound("P14", what, max(mine), max(others), limit))
    for who, each in (("ours", own), ("keepalived's", theirs)):
        print(
            f"     {who}: late {sum(m.late for m in each)} times; "
            f"last first GARP {max(m.garp for m in each) * 1000:.0f} ms after its advert",
            flush=True,
        )


if __name__ == "__main__":
    main(*map(float, sys.argv[1:]))
