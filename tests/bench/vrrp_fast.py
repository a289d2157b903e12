"""Benchmark of fast fail-over: from a fault of the master to the backup's first gratuitous ARP.

lvskeeper sends an advert each second and watches the master by BFD, with the defaults of
``fast_failover``. keepalived sends ten adverts a second. Both pairs run side by side in SCHED_RR.
"""

import contextlib
import os
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, final

from bench.measure import HEADING, Bound, show
from bench.vrrp_link import Kind, Link, link, wait_for

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

VRID: Final = 51
INTERVALS: Final = {Kind.LVSKEEPER: 1.0, Kind.KEEPALIVED: 0.1}
LIMIT: Final = 0.1
"""Seconds."""
ROUNDS: Final = 5
CALM: Final = 180.0
"""Seconds without a fault."""
CHECKS: Final = 2000
"""TCP connects a second beside it, as health checks make them."""
LASTS: Final = 2.0
"""Seconds that a fault lasts; the master's adverts then show no false alarm."""


def _signal(pair: Link, number: int) -> None:
    for pid in pair.first.tree():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _restart(pair: Link) -> None:
    pair.first.wait()
    pair.first.start()


def _port(pair: Link, state: str) -> None:
    subprocess.run(["ip", "-n", pair.bridge, "link", "set", "port1", state], check=True, timeout=10)


@final
class Fault(NamedTuple):
    """What happens to the master, and how it ends."""

    what: str
    begin: Callable[[Link], None]
    end: Callable[[Link], None]


FAULTS: Final = (
    Fault("kill -9", lambda pair: pair.first.kill(), _restart),
    Fault("stop", lambda pair: pair.first.terminate(), _restart),
    Fault("link cut", partial(_port, state="down"), partial(_port, state="up")),
    Fault(
        "freeze", partial(_signal, number=signal.SIGSTOP), partial(_signal, number=signal.SIGCONT)
    ),
)


def _settled(pair: Link, interval: float) -> bool:
    """Whether the first router is the only master, for long enough for a BFD session."""
    now = time.time()
    own = pair.from_first.adverts(now - 4 * max(interval, 1.0))
    return len(own) >= 3 and not pair.from_second.adverts(now - 3.5)


def _paused(pair: Link) -> bool:
    """Whether the second router ignores BFD, because packets came too late on a busy machine.

    If so, it is restarted.
    """
    if "vrrp_bfd_false_alarm" not in pair.second.log.read_text():
        return False
    print("a false alarm before this round", flush=True)
    pair.second.terminate()
    pair.second.wait()
    pair.second.start()
    wait_for(lambda: "vrrp_master_learned" in pair.second.log.read_text(), "no master", pair.second)
    return True


def _round(pair: Link, fault: Fault, interval: float) -> float:
    settled = partial(_settled, pair, interval)
    wait_for(settled, "the first router is not master", pair.first, pair.second)
    while _paused(pair):
        time.sleep(1)
        wait_for(settled, "the first router is not master", pair.first, pair.second)
    since = time.time()
    fault.begin(pair)

    def announced() -> list[float]:
        return [one.at for one in pair.from_second.frames[:] if one.priority < 0 and one.at > since]

    wait_for(lambda: bool(announced()), "the second router announces nothing", pair.second)
    found = announced()[0] - since
    time.sleep(LASTS)
    fault.end(pair)
    return found


def _measure(kind: Kind, folder: Path) -> list[list[float]]:
    interval = INTERVALS[kind]
    extra = "fast_failover" if kind is Kind.LVSKEEPER else ""
    with link((kind, kind), folder, [VRID], interval, extra=extra) as pair:
        pair.first.start()
        pair.second.start()
        return [[_round(pair, fault, interval) for _ in range(ROUNDS)] for fault in FAULTS]


def _false_alarms(folder: Path) -> int:
    """Return how often a backup took over from a live master beside health checks."""
    host = Namespace(f"{netns.laboratory_prefix()}-load")
    netns.run_ip(batch=[f"netns add {host.name}"])
    try:
        host.ip("link set lo up")
        load = host.python("-m", "bench.vrrp_load", str(CHECKS), stdout=subprocess.DEVNULL)
        with link(
            (Kind.LVSKEEPER, Kind.LVSKEEPER), folder, [VRID], 1.0, extra="fast_failover"
        ) as pair:
            pair.first.start()
            pair.second.start()
            wait_for(partial(_settled, pair, 1.0), "no master", pair.first, pair.second)
            before = pair.second.took_over()
            time.sleep(CALM)
            found = pair.second.took_over() - before
        load.terminate()
    finally:
        netns.delete([host.name])
        host.reap()
    return found


def main() -> None:
    """Print the rows."""
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(2) as pool:
        folders = {kind: Path(name, kind.value) for kind in Kind}
        for folder in folders.values():
            folder.mkdir()
        running = [pool.submit(_measure, kind, folder) for kind, folder in folders.items()]
        own, theirs = (one.result() for one in running)
    for fault, mine, others in zip(FAULTS, own, theirs, strict=True):
        for word, of in (("median", statistics.median), ("longest", max)):
            what = f"{fault.what} to the first GARP, {word}"
            show(Bound(what, of(mine), of(others), LIMIT, "keepalived, 0.1 s"))
    with tempfile.TemporaryDirectory() as name:
        alarms = _false_alarms(Path(name))
    verdict = "ABOVE" if alarms else "ok"
    print(f"false take-overs in {CALM:.0f} s beside {CHECKS} checks/s: {alarms}  {verdict}")


if __name__ == "__main__":
    print(HEADING)
    main()
