"""Benchmark of fail-over as a client sees it: how long no router answers at the VIP.

Two pairs run side by side, lvskeeper's and keepalived's, with the same files. Something happens to
the master of both, at the same times after an advert, while a client pings the VIP every 10 ms.
"""

import contextlib
import os
import signal
import socket
import statistics
import struct
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, final

from bench.measure import HEADING, Bound, show
from bench.vrrp_link import Capture, Kind, Router, config, wait_for

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

VRID: Final = 51
VIP: Final = f"10.9.0.{VRID}"
PHASES: Final = (0.2, 0.5, 0.8)
"""Seconds after an advert at which it happens."""
PACE: Final = 0.01
WATCHED: Final = 8.0
"""Seconds that are watched from then on."""
SLACK: Final = 0.05
"""Seconds that a busy machine adds to either."""


def _echo_request(number: int) -> bytes:
    """Return an ICMP echo request that carries *number*."""
    words = (8 << 8, 0, 0, number >> 16, number & 0xFFFF)
    total = sum(words)
    checksum = ~((total & 0xFFFF) + (total >> 16)) & 0xFFFF
    return struct.pack("!6H", words[0], checksum, *words[1:])


@final
class Pings:
    """Pings the VIP from *host* until it is closed, and notes which pings had an answer."""

    def __init__(self, host: Namespace) -> None:
        def make() -> socket.socket:
            return socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)

        self._socket = netns.inside(host.name, make)
        self._socket.setblocking(False)
        self._sent: list[float] = []
        self._answered: set[int] = set()
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        due = time.monotonic()
        while not self._ends.is_set():
            number = len(self._sent)
            head = struct.pack("!BBHHHI", 8, 0, 0, 7, 0, number)
            total = sum(struct.unpack("!6H", head))
            total = (total & 0xFFFF) + (total >> 16)
            self._sent.append(time.monotonic())
            with contextlib.suppress(OSError):  # no neighbour, for now
                self._socket.sendto(
                    head[:2] + struct.pack("!H", ~total & 0xFFFF) + head[4:], (VIP, 0)
                )
            due = max(due + PACE, time.monotonic())
            time.sleep(max(0.0, due - time.monotonic()))
            with contextlib.suppress(BlockingIOError):
                while True:
                    data = self._socket.recv(256)[20:]
                    if data[0] == 0:
                        self._answered.add(struct.unpack("!I", data[8:12])[0])

    def longest_gap(self, since: float) -> float:
        """Return the longest time from *since* on in which no ping was answered."""
        longest, last = 0.0, since
        for number, sent in enumerate(self._sent[:]):
            if sent >= since and number in self._answered:
                longest, last = max(longest, sent - last), sent
        return max(longest, time.monotonic() - last - 0.1)

    def answered(self) -> bool:
        """Whether one of the last pings was answered."""
        count = len(self._sent)
        return any(number in self._answered for number in range(count - 20, count))

    def close(self) -> None:
        """End it."""
        self._ends.set()
        self._thread.join()
        self._socket.close()


@final
class Pair(NamedTuple):
    """Two routers, a client, and the switch between them."""

    first: Router
    second: Router
    host: Namespace
    switch: Namespace
    adverts: Capture
    pings: Pings


@contextlib.contextmanager
def pair(kind: Kind, folder: Path, interface: str) -> Iterator[Pair]:
    """Yield a pair whose adverts go through *interface*, with the first router as master."""
    prefix = netns.laboratory_prefix()
    names = ("first", "second", "client", "switch")
    hosts = [Namespace(f"{prefix}-{name}") for name in names]
    switch = hosts[3]
    opened = contextlib.ExitStack()
    try:
        netns.run_ip(batch=[f"netns add {host.name}" for host in hosts])
        for number in (0, 1):
            switch.ip(f"link add br{number} type bridge forward_delay 0", f"link set br{number} up")
            for host, name in zip(hosts[:3], names, strict=False):
                port = f"{name}{number}"
                switch.ip(
                    f"link add {port} type veth peer eth{number} netns {host.name}",
                    f"link set {port} master br{number} up",
                )
        for number, host in enumerate(hosts[:3], 1):
            host.ip(
                "link set lo up",
                "link set eth0 up",
                "link set eth1 up",
                f"addr add 192.0.2.{number}/24 dev eth0",
                f"addr add 198.51.100.{number}/24 dev eth1",
                f"route add 10.9.0.0/24 dev eth0 src 192.0.2.{number}",
            )
        first, second = (
            Router(
                kind, host, folder / host.name, config(priority, [VRID], 1.0, interface=interface)
            )
            for host, priority in zip(hosts[:2], (200, 100), strict=True)
        )
        adverts = Capture(switch, f"first{interface[-1]}")
        opened.callback(adverts.close)
        pings = Pings(hosts[2])
        opened.callback(pings.close)
        first.start()
        second.start()
        yield Pair(first, second, hosts[0], switch, adverts, pings)
    finally:
        opened.close()
        netns.delete([host.name for host in hosts])
        for host in hosts:
            host.reap()


def _kill_speaker(of: Pair) -> None:
    os.kill(of.first.speaker(), signal.SIGKILL)


def _links(word: str) -> Callable[[Pair], None]:
    return lambda of: of.switch.ip(*(f"link set first{number} {word}" for number in (0, 1)))


def _restart(of: Pair) -> None:
    of.first.wait()
    of.first.start()


def _nothing(_: Pair) -> None:
    pass


@final
class Incident(NamedTuple):
    """What happens to the master, and how it ends."""

    what: str
    begin: Callable[[Pair], None]
    end: Callable[[Pair], None]
    interface: str = "eth0"


INCIDENTS: Final = (
    Incident("kill -9 of the daemon", lambda of: of.first.kill(), _restart),
    Incident("stop", lambda of: of.first.terminate(), _restart),
    Incident("kill -9 of the VRRP process", _kill_speaker, _nothing),
    Incident("links cut", _links("down"), _links("up")),
    Incident(
        "device of the VIP down",
        lambda of: of.host.ip("link set eth0 down"),
        lambda of: of.host.ip("link set eth0 up", "route replace 10.9.0.0/24 dev eth0"),
        "eth1",
    ),
)


def _settled(here: Pair, since: float) -> bool:
    """Whether the first router has been master for some adverts, and answers."""
    own = here.adverts.adverts(max(since, time.time() - 4.5))
    masters = len(own) >= 4 and all(advert.priority == 200 for advert in own)
    return masters and here.pings.answered()


def _wait_for_advert(here: Pair) -> None:
    count = len(here.adverts.adverts())
    wait_for(lambda: len(here.adverts.adverts()) > count, "no advert", here.first)


def _outages(kind: Kind, folder: Path, incident: Incident) -> list[float]:
    folder.mkdir()
    found = []
    with pair(kind, folder, incident.interface) as here:
        settled = partial(_settled, here)
        for phase in PHASES:
            complaint = "the first router is not master"
            wait_for(partial(settled, time.time()), complaint, here.first, here.second)
            _wait_for_advert(here)
            time.sleep(phase)
            began = time.monotonic()
            incident.begin(here)
            time.sleep(WATCHED)
            found.append(here.pings.longest_gap(began))
            incident.end(here)
    return found


def main() -> None:
    """Print the rows."""
    with tempfile.TemporaryDirectory() as name, ThreadPoolExecutor(2) as pool:
        for number, incident in enumerate(INCIDENTS):
            running = [
                pool.submit(_outages, kind, Path(name, f"{number}{kind.value}"), incident)
                for kind in (Kind.LVSKEEPER, Kind.KEEPALIVED)
            ]
            own, theirs = (statistics.median(one.result()) for one in running)
            what = f"{incident.what}: no answer"
            show(Bound(what, own, theirs, theirs + SLACK))


if __name__ == "__main__":
    print(HEADING)
    main()
