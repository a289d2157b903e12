"""What ``state_sync`` adds to a short connection, on both directors together.

It runs like :mod:`bench.throughput`, with two whole daemons and FULLNAT. The time of a run counts
until its connections have expired, because conntrackd reads their ends too. The same time without
clients is subtracted. keepalived has no FULLNAT, so its row is conntrackd with the usual
configuration, beside daemons without ``state_sync``.
"""

import re
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from bench import fast_path
from bench.lost_time_files import conntrackd_conf, our_conf
from bench.measure import MISSED, Row, show
from bench.throughput import CONNECTIONS, WAIT_TIMEOUT, idle

from lvskeeper.lab.pair import PRIORITIES, VIP4
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.synced import SyncedPair, wait_until
from lvskeeper.lab.topology import local_addresses, real_server

LOAD_SECONDS: Final = 6
WATCHED: Final = 145
"""Seconds. IPVS keeps an ended connection for 120, and its timer may be late."""
SETTLING: Final = 10
MAX_RATIO: Final = 0.2
PORT: Final = 8090
NONE, USUAL, AT_ONCE, DELAYED = "no sync", "conntrackd as usual", "state_sync", "copy_after 1"
SERVICE: Final = f"""
local_address_group lips {{\n{local_addresses()[0][0]}-13\n}}
virtual_server {VIP4} 80 {{
  lb_algo rr\n  lb_kind FNAT\n  protocol TCP\n  laddr_group_name lips
  real_server {real_server(1)[0]} {PORT} {{\n  weight 1\n  }}
}}
"""


def busy(work: Callable[[], object]) -> float:
    """Return the CPU seconds of the whole machine in :data:`WATCHED` seconds from *work* on."""
    unused, began = idle(), time.monotonic()
    work()
    time.sleep(began + WATCHED - time.monotonic())
    return time.monotonic() - began - (idle() - unused)


def start(site: SyncedPair, mode: str) -> None:
    for number in PRIORITIES:
        text = our_conf(number, synced=mode in {AT_ONCE, DELAYED}, copy_after=int(mode == DELAYED))
        (site.folder / f"director{number}.conf").write_text(text + SERVICE)
        if mode == USUAL:
            conf, lock, control = (
                site.folder / f"{name}{number}" for name in ("conf", "lock", "c")
            )
            conf.write_text(conntrackd_conf(number, lock, control))
            site.run(number, "conntrackd", "-C", str(conf), "-d")
    for daemon in site.pair.daemons.values():
        daemon.start()
    wait_until(lambda: len(site.pair.holders(VIP4)) == 1, "one director is master")
    time.sleep(SETTLING)


def cost(mode: str) -> float:
    """Return the CPU seconds of a thousand connections."""
    said = ""

    def load() -> None:
        nonlocal said
        words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{LOAD_SECONDS}s", "-H", "Connection: close"]
        said = site.pair.lab.client.run([*words, f"http://{VIP4}/"], timeout=WAIT_TIMEOUT).stdout

    with tempfile.TemporaryDirectory() as name, SyncedPair(Path(name), pace=WATCHED) as site:
        site.pair.wire.__exit__()  # it would read every packet
        nginx_server(site.pair.lab.servers[0], "rs1", PORT, Path(name, "nginx"))
        start(site, mode)
        quiet, loaded = busy(lambda: None), busy(load)
        done = re.search(r"(\d+) requests in", said)
        if done is None or "Socket errors" in said or site.in_ipvs(site.pair.holders(VIP4)[0]):
            sys.exit(f"{mode}: connections have failed, or have not expired:\n{said}")
    print(f"          {mode:36} {done[1]} connections; busy {quiet:.2f} s, then {loaded:.2f} s")
    return 1000 * (loaded - quiet) / int(done[1])


def main() -> None:
    """Print what each way adds, beside the director's share of a connection without it."""
    ways = dict(fast_path.measure())
    share = ways[fast_path.FULLNAT].fresh - ways[fast_path.CABLE].fresh
    plain = cost(NONE)
    for mode, limit in ((DELAYED, MAX_RATIO), (AT_ONCE, None), (USUAL, None)):
        show(Row(f"new: {mode} adds", cost(mode) - plain, "the director's share", share, limit))


if __name__ == "__main__":
    main()
    sys.exit(int(bool(MISSED)))
