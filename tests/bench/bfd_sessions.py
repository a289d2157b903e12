"""CPU time of 255 BFD sessions at 50 ms in lvskeeper, keepalived and FRR's bfdd, in turn.

Each has the same neighbour: the bfd role with 255 addresses, in a namespace of its own. So each
sends and receives the same number of packets, about 5,800 a second in each direction.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench.measure import Row, cpu_of_tree, show
from support.vrrp.bfd_peers import HAS_BFDD, HAS_KEEPALIVED, Bfdd, Keepalived, Role, ending
from support.vrrp.two_hosts import two_hosts
from support.waiting import wait_until

from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import parse_address

SESSIONS = 255
INTERVAL = 0.05
SECONDS = 10.0
OWN = "10.9.1.1"
NEIGHBOURS = [f"10.9.0.{number}" for number in range(1, SESSIONS + 1)]

Start = Callable[[Namespace, Path], contextlib.AbstractContextManager[Any]]


def _specs(*, there: bool) -> Iterator[SessionSpec]:
    for address in NEIGHBOURS:
        near, far = (address, OWN) if there else (OWN, address)
        yield SessionSpec(
            address, parse_address(far), parse_address(near), INTERVAL, INTERVAL, multiplier=5
        )


def _lvskeeper(host: Namespace, folder: Path) -> contextlib.AbstractContextManager[Any]:
    return ending(Role(host, folder, *_specs(there=False)))


def _keepalived(host: Namespace, folder: Path) -> contextlib.AbstractContextManager[Any]:
    return ending(
        Keepalived(host, folder, {
            f"n{number}": f" neighbor_ip {address}\n source_ip {OWN}\n min_rx 50\n min_tx 50\n"
            " multiplier 5"
            for number, address in enumerate(NEIGHBOURS)
        }, options=())
    )  # fmt: skip


def _bfdd(host: Namespace, _folder: Path) -> contextlib.AbstractContextManager[Any]:
    peers = "".join(
        f" peer {address} local-address {OWN}\n  detect-multiplier 5\n  receive-interval 50\n"
        "  transmit-interval 50\n"
        for address in NEIGHBOURS
    )
    return ending(Bfdd(host, f"bfd\n{peers}"))


def _measure(start: Start) -> float:
    """Return the CPU seconds of *start*'s process in :data:`SECONDS`."""
    with two_hosts() as (here, there), TemporaryDirectory() as folder:
        here.ip(f"addr add {OWN}/16 dev eth0")
        there.ip(*(f"addr add {address}/16 dev eth0" for address in NEIGHBOURS))
        for name in ("peer", "own"):
            Path(folder, name).mkdir()
        with (
            ending(Role(there, Path(folder, "peer"), *_specs(there=True))) as peer,
            start(here, Path(folder, "own")) as measured,
        ):
            for process in (peer, measured):
                os.sched_setscheduler(process.pid, os.SCHED_RR, os.sched_param(20))
            wait_until(
                lambda: all(
                    (last := peer.changes(name)[-1:]) and last[0][0] == "up" for name in NEIGHBOURS
                ),
                "the sessions do not come up",
                limit=30,
            )
            time.sleep(2)  # the polls of the new intervals end
            before, began = _used(measured.pid), _packets(here)
            time.sleep(SECONDS)
            used, sent = _used(measured.pid) - before, _packets(here) - began
    if sent < 0.8 * SECONDS * SESSIONS / INTERVAL:
        sys.exit(f"only {sent} packets in {SECONDS:g} s")
    return used


def _used(pid: int) -> float:
    return cpu_of_tree(pid)[pid]


def _packets(host: Namespace) -> int:
    """Return how many UDP packets *host* has sent."""
    lines = subprocess.run(
        host.command(["cat", "/proc/net/snmp"]), capture_output=True, text=True, check=True
    ).stdout.splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("OutDatagrams")])


def main() -> None:
    """Print the CPU time for 10 seconds beside keepalived's and bfdd's."""
    own = _measure(_lvskeeper)
    what = f"{SESSIONS} BFD sessions at 50 ms for {SECONDS:g} s"
    if HAS_KEEPALIVED:
        show(Row(what, own, "keepalived", _measure(_keepalived), goal=1))
    if HAS_BFDD:
        show(Row(what, own, "FRR bfdd", _measure(_bfdd), goal=0.2))


if __name__ == "__main__":
    main()
