"""Benchmark of 255 instances at 0.1 s beside 2,000 checks a second: CPU, false alarms, take-over.

Pairs of routers run one after the other: lvskeeper with lvskeeper, keepalived with
keepalived, and each with the other as peer, so that a role is also measured in the very same
company. Both daemons get the same file, with ``vrrp_rt_priority``. CPU is that of all their
processes. For the limits, a pair of lvskeeper and a pair of its last release share one processor.
"""

import contextlib
import subprocess
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final, final

from bench.measure import Bound, Row, show_confirmed
from bench.vrrp_link import Capture, Kind, Link, Router, link, wait_for
from bench.whole_daemon import ON_ONE_PROCESSOR, OWN, against_release, command_of, cpu_seconds
from support.versions import LAST_RELEASE

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

VRIDS: Final = range(1, 256)
INTERVAL: Final = 0.1
SECONDS: Final = 6.0
"""How long each pair is measured."""
MAX_RATIO: Final = 1.3
"""In relation to the last release."""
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
MASTER, BACKUP = (f"{role} of 255 at 0.1 s, % of a core" for role in ("master", "backup"))


@final
@dataclass
class Measured:
    """The result of one pair."""

    master: float
    """Per cent of a processor."""
    backup: float
    alarms: int
    """Instances that became master, and adverts of the backup: all of them false."""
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


def _start(pair: Link) -> None:
    first, second = pair.first, pair.second
    first.start()
    wait_for(lambda: _speak(pair.from_first, 0.0), "not all are master", first)
    second.start()
    second.speaker()
    pair.from_first.close()  # it would cost as much as what is measured


def _shares(routers: Sequence[Router], seconds: float) -> list[float]:
    """Return the per cent of a processor that each router uses in the next *seconds*."""
    began, before = time.monotonic(), list(map(_whole, routers))
    time.sleep(seconds)
    lasted = time.monotonic() - began
    after = list(map(_whole, routers))
    return [100 * (new - old) / lasted for old, new in zip(before, after, strict=True)]


def _measure(pair: Link, seconds: float) -> Measured:
    first, second = pair.first, pair.second
    _start(pair)
    time.sleep(CALM)
    capture, taken = len(pair.from_second.adverts()), second.took_over()
    used = _shares((first, second), seconds)
    alarms = len(pair.from_second.adverts()) - capture + second.took_over() - taken
    since = time.time()
    first.kill()
    wait_for(lambda: _speak(pair.from_second, since), "not all were taken over", second)
    time.sleep(1)
    spread, latest, garp = _take_over(pair.from_second, since)
    return Measured(used[0], used[1], alarms, spread, latest, garp)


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
) -> dict[tuple[Kind, Kind], Measured]:
    """Measure the *pairs* in turn, *seconds* each, beside the checks."""
    found: dict[tuple[Kind, Kind], Measured] = {}
    host = Namespace(f"{netns.laboratory_prefix()}-load")
    netns.run_ip(batch=[f"netns add {host.name}"])
    try:
        host.ip("link set lo up")
        load = host.python("-m", "bench.vrrp_load", str(CHECKS), stdout=subprocess.PIPE)
        for kinds in pairs:
            with (
                tempfile.TemporaryDirectory() as name,
                link(kinds, Path(name), VRIDS, INTERVAL) as pair,
            ):
                found[kinds] = _measure(pair, seconds)
        load.terminate()
        assert load.stdout is not None
        rate = load.stdout.read().strip()
        print(f"VRRP, in SCHED_RR, beside a process that makes {rate} connections a second:")
    finally:
        netns.delete([host.name])
        host.reap()
    return found


def rows(seconds: float = SECONDS) -> list[Row | Bound]:
    """Measure all pairs, and return the rows."""
    found = measure(PAIRS, seconds)
    own, theirs = found[LVSKEEPER, LVSKEEPER], found[THEIRS, THEIRS]
    beside = found[LVSKEEPER, THEIRS], found[THEIRS, LVSKEEPER]
    alarms = sum(pair.alarms for pair in (own, *beside))
    name = THEIRS.value
    return [
        Row(MASTER, own.master, name, theirs.master, goal=1),
        Row("  with keepalived as its backup", beside[0].master, name, theirs.master),
        Row(BACKUP, own.backup, name, theirs.backup, goal=1.5),
        Row("  with keepalived as its master", beside[1].backup, name, theirs.backup),
        Bound(f"false take-overs in 3 x {seconds:g} s", alarms, theirs.alarms, 0),
        Bound("take-over of 255, first to last, s", own.spread, theirs.spread, SPREAD_LIMIT),
        Bound("  then the latest advert, s late", own.latest, theirs.latest, LATE_LIMIT),
        Bound("  from an advert to its gratuitous ARP, s", own.garp, theirs.garp, LATE_LIMIT),
    ]


def beside_the_release() -> list[Row]:
    """Return the rows that find a regression."""
    routers: list[Router] = []
    with contextlib.ExitStack() as stack:
        for program in (OWN, LAST_RELEASE):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            python = [*ON_ONE_PROCESSOR, *command_of(program)]
            kinds = LVSKEEPER, LVSKEEPER
            pair = stack.enter_context(link(kinds, folder, VRIDS, INTERVAL, python=python))
            _start(pair)
            routers += pair.first, pair.second
        time.sleep(CALM)
        used = _shares(routers, SECONDS)
    return [
        against_release(MASTER, used[::2], MAX_RATIO),
        against_release(BACKUP, used[1::2], MAX_RATIO),
    ]


def main() -> None:
    """Print the rows."""
    show_confirmed(beside_the_release)
    show_confirmed(rows)


if __name__ == "__main__":
    main()
