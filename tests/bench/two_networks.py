"""Benchmark of a pair between two networks: planned changes of master, and silent links.

A client sends a datagram to an address in each network every 5 ms. It counts as served while one
director answers at both. The directors have ``advert_int 1``, and no ``fast_failover``.
"""

import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.measure import HEADING, MISSED, Bound, show
from bench.vrrp_fast import CHECKS
from support.pair.two_networks import BACK, FRONT, Director, Shape, Site, two_networks
from support.vrrp.lan import Keepalived

from lvskeeper.core.vrrp.machine.timers import master_down_time

INTERVAL = 0.005
ROUNDS = 10
MAX_GAP = 0.02
MAX_OUTAGE = master_down_time(3, 120, 1.0) + 1
WATCHED = 10.0
"""Seconds for which a link stays silent."""
CALM = 600.0
"""Seconds in which no alarm may come."""
ALARMS = ("vrrp_link_silent", "vrrp_adverts_missing", "vrrp_impaired", "vrrp_state_changed")


@contextlib.contextmanager
def pair(shape: Shape, interval: float = INTERVAL) -> Iterator[tuple[Site, Director, Director]]:
    with tempfile.TemporaryDirectory() as name, two_networks(Path(name), shape, interval) as found:
        yield found


def keepalived_on(site: Site, director: Director) -> Keepalived:
    (folder := director.daemon.run_dir).mkdir()
    made = Keepalived(director.host, folder, [site.shape.text(director.number)])
    made.start()
    return made


def gap_until(site: Site, director: Director, since: float) -> float:
    site.traffic.wait_for(director)
    time.sleep(1)
    return site.traffic.longest_gap(since)


def planned() -> None:
    handovers, stops, theirs = [], [], []
    with pair(Shape(joined=False)) as (site, first, second):
        site.start()
        for _ in range(ROUNDS):
            since = time.monotonic()
            first.command("handover")
            handovers.append(gap_until(site, second, since))
            first.command("handover", "--cancel")
            site.traffic.wait_for(first)
            since = time.monotonic()
            first.daemon.stop()
            stops.append(gap_until(site, second, since))
            first.daemon.start()
            site.traffic.wait_for(first)
    with pair(Shape(joined=False)) as (site, first, second):
        master, _ = keepalived_on(site, first), keepalived_on(site, second)
        for _ in range(ROUNDS):
            site.traffic.wait_for(first)
            since = time.monotonic()
            master.terminate()
            theirs.append(gap_until(site, second, since))
            master.start()
    for what, gaps in (("handover", handovers), ("stop", stops)):
        own, anchor = statistics.median(gaps), statistics.median(theirs)
        show(Bound(f"{what}: no answer, median", own, anchor, MAX_GAP, "keepalived's stop"))


def outage(link: str, *, at_master: bool, own: bool) -> float:
    """Return the seconds without service while *link* of one director is silent."""
    with pair(Shape()) as (site, first, second):
        if own:
            site.start()
        else:
            keepalived_on(site, first)
            keepalived_on(site, second)
            site.traffic.wait_for(first)
        time.sleep(3)
        since = time.monotonic()
        site.silence(first if at_master else second, link)
        time.sleep(WATCHED)
        return site.traffic.unserved(since)


def silent_links() -> None:
    for link, side in ((FRONT, "clients"), (BACK, "servers")):
        for at_master, who in ((True, "master"), (False, "backup")):
            own, theirs = (outage(link, at_master=at_master, own=own) for own in (True, False))
            what = f"the {who}'s link to the {side} is silent"
            show(Bound(what, own, theirs, MAX_OUTAGE if at_master else MAX_GAP))


def false_alarms() -> None:
    with pair(Shape(group=True), interval=1) as (site, *both):
        site.start()
        for director in both:
            director.host.python("-m", "bench.vrrp_load", str(CHECKS), stdout=subprocess.DEVNULL)
        since = time.monotonic()
        time.sleep(CALM)
        alarms = sum(len(director.daemon.events(*ALARMS, since=since)) for director in both)
    show(Bound(f"false alarms of links in {CALM:.0f} s", alarms, CHECKS, 0, "checks a second"))


def main() -> None:
    """Print the rows."""
    planned()
    silent_links()
    false_alarms()


if __name__ == "__main__":
    print(HEADING)
    main()
    sys.exit(bool(MISSED))
