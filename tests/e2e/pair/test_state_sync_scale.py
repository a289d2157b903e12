"""Five thousand connections, faults of the backup, a link that loses packets, and late news.

All clients are silent, so that the backup cannot learn of a connection but by state sync.
"""

import contextlib
import os
import resource
import signal
import time
from collections.abc import Iterator
from typing import Final

import pytest

from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.pair import PRIORITIES
from lvskeeper.lab.synced import COOKIES, OVER6, SYNC, SyncedPair

pytestmark = [
    pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.timeout(1200),
]  # fmt: skip

MANY: Final = 5000
"""A refresh of so many overruns the default buffers of conntrackd."""
FILES: Final = 20_000
"""Descriptors of this process, which has both ends of all connections."""
SILENT: Final = ("server speaks", "server speaks" + COOKIES + OVER6)
"""In two families: a client's port cannot reach one server port through two services at once."""
LOSS: Final = f"""
table inet loss {{
  chain lose {{
    type filter hook input priority 0;
    iifname "{SYNC}" numgen random mod 100 < 1 counter drop
  }}
}}
"""
"""One of a hundred packets of the link is lost."""
HOLD: Final = 30.0
"""Seconds for which what is not known is held; a slow machine needs some to go on."""
LATE: Final = 5.0


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncedPair]:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (FILES, max(FILES, before[1])))
    with SyncedPair(tmp_path_factory.mktemp("scale"), hold=HOLD) as site:
        site.start()
        yield site
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def lost_packets(site: SyncedPair) -> int:
    """Return how many packets of the link between the directors were lost."""
    listings = [site.run(number, "nft", "list", "table", "inet", "loss") for number in PRIORITIES]
    return sum(int(text.partition("packets ")[2].split()[0]) for text in listings)


def flush(site: SyncedPair, number: int) -> None:
    site.run(number, "conntrack", "-F")


def restart(site: SyncedPair, number: int) -> None:
    site.stop(number)
    site.pair.restart_director(number)


def reboot(site: SyncedPair, number: int) -> None:
    site.destroy(number)
    site.restart_director(number)


def test_news_that_come_after_the_addresses_have_moved_are_early_enough(site: SyncedPair) -> None:
    active = site.active
    successor = 3 - active
    conntrackd = site.conntrackd(successor)
    os.kill(conntrackd, signal.SIGSTOP)
    try:
        with site.open_connections(SILENT, 10) as clients:
            # The link between the directors stays.
            site.pair.lab.cut(active)
            site.taken_by(successor)
            assert site.tracked(successor) < clients.streams
            # Servers send meanwhile, and get no answer: their packets are only held.
            assert sum(clients.survivors(LATE).values()) < len(clients)
            os.kill(conntrackd, signal.SIGCONT)
            assert clients.survivors() == dict.fromkeys(SILENT, 10)
    finally:
        with contextlib.suppress(ProcessLookupError):  # a new master has replaced it
            os.kill(conntrackd, signal.SIGCONT)
    mark = time.monotonic()
    site.pair.lab.mend(active)
    site.pair.wait_until_backup(active, mark)


def test_all_survive_faults_of_the_backup_a_lossy_link_and_a_fail_over(site: SyncedPair) -> None:
    active = site.active
    successor = 3 - active
    for director in site.pair.lab.directors:
        director.run(["nft", "-f", "-"], input_text=LOSS)
    with site.open_connections(SILENT, MANY // len(SILENT)) as clients:
        site.knows(successor, clients)
        assert lost_packets(site) > 0
        for fault in (flush, restart, reboot):
            mark = time.monotonic()
            fault(site, successor)
            site.pair.daemons[successor].wait_for("state_sync_keeps", since=mark, timeout=TIMEOUT)
            site.knows(successor, clients)
            assert site.tracked(active) == MANY, fault.__name__
        mark = time.monotonic()
        site.destroy(active)
        site.served_by(successor)
        assert clients.survivors() == dict.fromkeys(SILENT, MANY // len(SILENT))
        event = site.pair.daemons[successor].wait_for("state_sync_took_over", since=mark)
        assert event.fields["known"] >= MANY
