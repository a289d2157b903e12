"""Several active directors behind a router, with the files of conf/cluster; measures failures.

The router and the directors run FRR, which distributes connections over all directors that announce
the virtual address.
"""

import contextlib
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Final, Literal, Self, final

from lvskeeper.daemon.runtime.runtime_dir import KEEP_MARK
from lvskeeper.lab.clients.traffic import Answer, Counts, Traffic
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.frr import Frr
from lvskeeper.lab.netns import Namespace
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import Laboratory, Plan, director_front, local_addresses

CONF: Final = Path(__file__).parents[2] / "conf/cluster"
VIP: Final = "198.51.100.1"
WEB: Final = 8080
"""Port of the real servers."""
ROUTE_TIMEOUT: Final = 90.0
"""Seconds. Time limit of a change of routes; it usually takes less than one."""

ROUTE_POLL_INTERVAL: Final = 0.05
"""Seconds. How exactly the time of a change of routes is known."""

Protocol = Literal["ospf", "bgp"]
_DAEMONS: Final[Mapping[Protocol, str]] = {"ospf": "ospfd", "bgp": "bgpd"}


@final
@dataclass(frozen=True, slots=True)
class Timers:
    """How soon the router notices a silent director; the defaults suit a slow machine."""

    bfd: tuple[int, int] | None = (500, 5)
    """Interval in milliseconds and multiplier; ``None`` for no BFD."""
    hold: int = 15
    """Seconds: the hold time of BGP, the dead interval of OSPF."""

    def apply(self, text: str) -> str:
        """Return a file of conf/cluster with these timers."""
        interval, multiplier = self.bfd or (100, 3)
        for old, new in (
            ("-interval 100\n", f"-interval {interval}\n"),
            ("interval 100 ms", f"interval {interval} ms"),
            ("min_rx 100 ", f"min_rx {interval} "),
            ("min_tx 100\n", f"min_tx {interval}\n"),
            ("multiplier 3", f"multiplier {multiplier}"),
            ("timers bgp 1 3\n", f"timers bgp 1 {self.hold}\n"),
            ("hold time 3;", f"hold time {self.hold};"),
            ("dead-interval 4\n", f"dead-interval {self.hold}\n"),
        ):
            text = text.replace(old, new)
        return text if self.bfd else without_bfd(text)


def without_bfd(text: str) -> str:
    """Return the configuration of a routing daemon without the lines that need BFD."""
    return "".join(line for line in text.splitlines(keepends=True) if " bfd" not in line)


@final
class RouteChanges:
    """Records when the kernel of *router* changes a route. A context manager."""

    def __init__(self, router: Namespace) -> None:
        self._router = router
        self._times: list[float] = []
        self._thread = threading.Thread(target=self._read, daemon=True)

    def __enter__(self) -> Self:
        command = ["ip", "-ts", "monitor", "route", "nexthop"]
        self._monitor = self._router.popen(command, stdout=subprocess.PIPE)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._monitor.kill()
        self._thread.join()

    def explain(self, answer: Answer) -> bool:
        """Return whether a route changed while the request of *answer* was open.

        The rest of its connection may then have gone to a director that does not know it.
        """
        return any(
            answer.started - ROUTE_POLL_INTERVAL <= at <= answer.ended + ROUTE_POLL_INTERVAL
            for at in self._times
        )

    def _read(self) -> None:
        assert self._monitor.stdout is not None
        for line in self._monitor.stdout:
            if line.startswith("["):
                at = datetime.fromisoformat(line[1 : line.index("]")]).timestamp()
                self._times.append(at - time.time() + time.monotonic())


@final
class Cluster:
    """A context manager with the laboratory, real servers and the router.

    The directors are not started. *wrap* returns the program through which the daemon of a director
    runs, if any.
    """

    def __init__(
        self,
        folder: Path,
        *,
        directors: int = 2,
        protocol: Protocol = "bgp",
        timers: Timers | None = None,
        wrap: Callable[[int], Iterable[str]] = lambda _number: (),
    ) -> None:
        self.protocol: Final = protocol
        self.lab: Final = Laboratory(Plan(directors=directors, lips=False, vips=False, edge=True))
        self.numbers: Final = range(1, directors + 1)
        self.daemons: Final[dict[int, Daemon]] = {}
        self.routing: Final[dict[int, Frr]] = {}
        """FRR of each director."""
        self._folder = folder
        self._timers = timers or Timers()
        self._wrap = wrap
        self._lips = {lip: n for n in self.numbers for lip in local_addresses(n)[0]}
        self.open: Final = contextlib.ExitStack()
        """Ends everything that runs in the laboratory."""

    def __enter__(self) -> Self:
        with self.open:
            self.open.enter_context(self.lab)
            start_servers(
                [Server(space, f"rs{n}", http=[WEB]) for n, space in enumerate(self.lab.servers, 1)]
            )
            bfdd = ("bfdd",) if self._timers.bfd else ()
            file = self.write(f"router-{self.protocol}.conf")
            self.router = self.open.enter_context(
                Frr(self.lab.edge, file, _DAEMONS[self.protocol], *bfdd)
            )
            self.changes = self.open.enter_context(RouteChanges(self.lab.edge))
            self._undo = self.open.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        with self._undo:
            self.open.close()

    def write(self, name: str, change: Callable[[str], str] = str) -> Path:
        """Write a file of conf/cluster with the timers and a *change*; return its path."""
        file = self._folder / name
        file.write_text(change(self._timers.apply((CONF / name).read_text())))
        return file

    def route(self, number: int, *, bfd: bool = True) -> None:
        """Run FRR on a director; without *bfd*, lvskeeper must speak BFD."""

        def own(text: str) -> str:
            text = text.replace("ip router-id 192.0.2.1\n", f"ip router-id 192.0.2.{number}\n")
            return text if bfd else without_bfd(text)

        file = self.write(f"{self.protocol}.conf", own)
        daemons = [_DAEMONS[self.protocol], *(["bfdd"] if bfd and self._timers.bfd else [])]
        self.routing[number] = self.open.enter_context(
            Frr(self.lab.directors[number - 1], file, *daemons)
        )

    def start(self, *numbers: int, change: Callable[[str], str] = str) -> None:
        """Start lvskeeper on directors, all at the same time, with a *change* of the file."""
        file = self.write("director.conf", change)
        began = time.monotonic()
        for number in numbers:
            if number not in self.daemons:
                daemon = Daemon(self.lab.directors[number - 1], file, self._folder / f"{number}")
                daemon.wrapper.extend(self._wrap(number))
                daemon.options.extend(["--config-id", f"director{number}"])
                self.daemons[number] = self.open.enter_context(daemon)
            self.daemons[number].start(wait=False)
        for number in numbers:
            self.daemons[number].wait_for("daemon_ready", since=began, timeout=START_TIMEOUT)

    def stop(self, number: int, *, upgrade: bool = False) -> int:
        """Stop lvskeeper on a director and return its exit status.

        For an *upgrade* of the package, it leaves services and addresses in the kernel.
        """
        if upgrade:
            (self.daemons[number].run_dir / KEEP_MARK).touch()
        return self.daemons[number].stop()

    def wait_for(self, *numbers: int) -> None:
        """Wait until the router sends clients to exactly these directors."""
        fronts = frozenset(director_front(number)[0] for number in numbers)
        self.router.wait_for_next_hops(VIP, fronts, ROUTE_TIMEOUT)

    def wait_for_bfd(self) -> None:
        """Wait until the router has a BFD session with every director.

        Before that, it notices a silent director only after the hold time.
        """
        deadline = time.monotonic() + ROUTE_TIMEOUT
        while True:
            peers = self.router.query("show bfd peers json")
            if sum(peer["status"] == "up" for peer in peers) == len(self.numbers):
                return
            if time.monotonic() > deadline:
                raise TimeoutError(f"BFD sessions: {peers}")
            time.sleep(0.1)

    def traffic(self, rate: float = 10.0, timeout: float = 2.0) -> Traffic:
        """Return requests to the virtual address, each on a new connection."""
        return Traffic(self.lab.client, f"http://{VIP}/", rate=rate, timeout=timeout)

    def shares(self, counts: Counts) -> Counter[int]:
        """Return how many requests each director has forwarded."""
        shares: Counter[int] = Counter()
        for lip, requests in counts.peers.items():
            shares[self._lips[lip]] += requests
        return shares
