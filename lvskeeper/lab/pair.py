"""Two directors in the laboratory, with the files of conf/pair or others; measures take-overs.

Times are on the clock of ``time.monotonic()``.
"""

import contextlib
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self, final

from lvskeeper.lab.clients.traffic import Counts, Traffic
from lvskeeper.lab.daemon import Daemon, LoggedEvent
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import FRONT, Laboratory, Plan, director_front, local_addresses
from lvskeeper.lab.wire import Advert, Announced, Seen, Wire

CONF: Final = Path(__file__).parents[2] / "conf/pair"
VIP4: Final = "192.0.2.100"
VIP6: Final = "2001:db8:c::100"
WEB, SECOND_WEB, ECHO = 8080, 8088, 5353
"""Ports of the real servers, TCP and UDP."""
PRIORITIES: Final = {1: 150, 2: 100}
FENCE_TIMEOUT: Final = 6.0
DIRECTOR_TIMEOUT: Final = 5.0
"""Seconds. This and ``FENCE_TIMEOUT`` must equal the values in the files of conf/pair."""
RATE: Final = 5.0
"""Requests per second, each on a new connection. More would slow down the daemons of an emulated
machine."""
REQUEST_TIMEOUT: Final = 2.0
"""Seconds that a client waits for a response."""
BFD: Final = (0.1, 5)
"""Interval in seconds and multiplier of fast fail-over: an emulated machine may delay packets for
longer than the default allows.
"""
TAKE_OVER_TIMEOUT: Final = 30.0
"""Seconds. Time limit of a take-over."""
ELECTION_END_DELAY: Final = 2.0
"""Seconds without a state change after which an election is over: two advert intervals."""
START_TIMEOUT: Final = 180.0
"""Seconds for a daemon to start or to join again. Python's imports are slow under emulation."""


def skew(number: int) -> float:
    """Return how long the director *number* waits after a master resigns (RFC 9568, 6.1)."""
    return (256 - PRIORITIES[number]) / 256


def bfd_down(number: int) -> float:
    """Return how long director *number* waits without BFD packets (:data:`BFD`) to take over."""
    interval, multiplier = BFD
    return interval * (multiplier + skew(number))


def master_down(number: int) -> float:
    """Return how long the director *number* waits without adverts before it takes over."""
    return 3.0 + skew(number)


@final
@dataclass(frozen=True, slots=True)
class TakeOver:
    """Measurements of one take-over."""

    successor: int
    """Number of the new master."""
    last: Advert
    """Last advert of the old master; its priority is 0 if it resigned."""
    first: Advert
    """First advert of the new master."""
    announced: Announced
    """Its first announcement of the VIP over IPv4."""
    answered: float
    """When a client got the first response through it."""
    lost: float
    """Longest time without a successful response for the clients."""
    counts: Counts
    """The requests from the disturbance until the service was stable again."""

    @property
    def took(self) -> float:
        """Time from the old master's last advert to the new master's first."""
        return self.first.at - self.last.at

    def log(self, daemon: Daemon) -> list[LoggedEvent]:
        """Return the new master's log events about the take-over."""
        since = self.last.at - 1
        return daemon.events("vrrp_state_changed", since=since, new="MASTER")


@final
class Pair:
    """A context manager with the laboratory, real servers, and two daemons that are not started.

    *conf* has the files ``director1.conf`` and ``director2.conf``. They must have the VIPs, the
    instances and the priorities of conf/pair.
    """

    def __init__(self, folder: Path, conf: Path = CONF) -> None:
        self._conf = conf
        self.lab: Final = Laboratory(Plan(directors=2, lips=False, vips=False, forwarding=False))
        self.daemons: Final = {
            number: Daemon(
                self.lab.directors[number - 1],
                conf / f"director{number}.conf",
                folder / f"{number}",
            )
            for number in PRIORITIES
        }
        self.servers: Final = [
            Server(space, f"rs{number}", http=[WEB, SECOND_WEB], udp=[ECHO])
            for number, space in enumerate(self.lab.servers, 1)
        ]
        self.wire: Final = Wire(self.lab.client)
        self._addresses = {director_front(number)[0]: number for number in PRIORITIES}
        self._lips = {
            lip: number for number in PRIORITIES for lips in local_addresses(number) for lip in lips
        }
        self._macs: dict[str, int] = {}
        self._open = contextlib.ExitStack()

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as undo:
            undo.enter_context(self.lab)
            undo.enter_context(self.wire)
            for daemon in self.daemons.values():
                undo.enter_context(daemon)
            for number, director in enumerate(self.lab.directors, 1):
                shown = director.run(["ip", "-j", "link", "show", "dev", FRONT]).stdout
                self._macs[json.loads(shown)[0]["address"]] = number
            start_servers(self.servers)
            self._open = undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._open.close()

    def start(self) -> int:
        """Start both daemons; return the number of the master once the other one is backup."""
        mark = time.monotonic()
        for daemon in self.daemons.values():
            daemon.start(wait=False)
        for number in self.daemons:
            self.ready(number, mark)
        deadline = time.monotonic() + START_TIMEOUT
        # If both stop waiting at the same moment, both are master until they receive an advert.
        while not (active := self._settled()):
            if time.monotonic() > deadline:
                raise TimeoutError("the two directors did not agree on a master")
            time.sleep(0.2)
        return active

    def _settled(self) -> int:
        """Return the master of both families once all states are stable; 0 before that."""
        now = time.monotonic()
        masters = []
        for number, daemon in self.daemons.items():
            last = {
                event.fields["instance"]: event for event in daemon.events("vrrp_state_changed")
            }
            if any(now - event.seen < ELECTION_END_DELAY for event in last.values()):
                return 0
            states = {event.fields["new"] for event in last.values()}
            if states == {"MASTER"}:
                masters.append(number)
            elif states != {"BACKUP"}:
                return 0
        return masters[0] if len(masters) == 1 else 0

    def ready(self, number: int, mark: float) -> None:
        """Wait until the director *number* serves the configuration that it got since *mark*."""
        self.daemons[number].wait_for("daemon_ready", since=mark, timeout=START_TIMEOUT)

    def restart_director(self, number: int) -> None:
        """Start a director again while the other one is master; wait until it is backup."""
        mark = time.monotonic()
        self.daemons[number].start()
        self.wait_until_backup(number, mark)

    def use_bfd(self, number: int, active: int) -> None:
        """Add ``fast_failover`` to the files, and start *number* as the backup of *active*."""
        interval, multiplier = BFD
        for name in ("web4", "web6"):
            with (self._conf / f"{name}.conf").open("a", encoding="utf-8") as file:
                file.write(f"fast_failover {interval * 1000:g} {multiplier}\n")
        mark = self.daemons[active].reload()
        self.daemons[active].wait_for("reload_applied", since=mark, timeout=START_TIMEOUT)
        self.restart_director(number)
        address = director_front(active)[0]
        self.daemons[number].wait_for(
            "bfd_session_up", since=mark, timeout=START_TIMEOUT, neighbour=address
        )

    def wait_until_backup(self, number: int, since: float) -> None:
        """Wait until the director *number* receives a master's adverts in both families."""
        for instance in ("web4", "web6"):
            self.daemons[number].wait_for(
                "vrrp_master_learned", since=since, timeout=START_TIMEOUT, instance=instance
            )

    def traffic(
        self, vip: str = VIP4, *, rate: float = RATE, timeout: float = REQUEST_TIMEOUT
    ) -> Traffic:
        """Return requests to a VIP; enough run in parallel that an outage delays none."""
        host = f"[{vip}]" if ":" in vip else vip
        return Traffic(
            self.lab.client, f"http://{host}/", rate=rate, concurrency=100, timeout=timeout
        )

    def director_of(self, lip: str) -> int:
        """Return the director to which the local address *lip* belongs; 0 for neither."""
        return self._lips.get(lip, 0)

    def holders(self, vip: str = VIP4) -> list[int]:
        """Return the directors that have *vip* on their device."""
        found = []
        for number, director in enumerate(self.lab.directors, 1):
            shown = director.run(["ip", "-j", "address", "show", "dev", FRONT]).stdout
            if any(info.get("local") == vip for info in json.loads(shown)[0]["addr_info"]):
                found.append(number)
        return found

    def take_over(self, successor: int, traffic: Traffic, act: Callable[[], object]) -> TakeOver:
        """Run *act*, wait until *successor* is master and serves, and return the measurements."""
        mark = time.monotonic()
        act()
        first = self.wire.wait_for(
            lambda packet: _from_a_master(packet) and self._sender(packet) == successor,
            TAKE_OVER_TIMEOUT,
            since=mark,
        )
        announced = self.wire.wait_for(
            lambda packet: (
                isinstance(packet, Announced)
                and packet.address == VIP4
                and self._macs.get(packet.mac) == successor
            ),
            TAKE_OVER_TIMEOUT,
            since=mark,
        )
        assert isinstance(first, Advert)
        assert isinstance(announced, Announced)
        traffic.wait_for(
            lambda counts: any(self.director_of(peer) == successor for peer in counts.peers),
            since=mark,
        )
        answered = traffic.first(
            mark, lambda answer: self.director_of(answer.peer) == successor
        ).ended
        # Wait until pending requests have timed out and new ones succeed.
        traffic.wait_for(lambda counts: counts.sent >= 1, since=time.monotonic() + traffic.timeout)
        before, after = traffic.longest_gap(mark)
        last = [
            advert
            for advert in self.wire.adverts()
            if advert.at < first.at and self._sender(advert) != successor
        ][-1]
        return TakeOver(
            successor, last, first, announced, answered, after.ended - before.ended,
            traffic.since(mark),
        )  # fmt: skip

    def _sender(self, packet: Seen) -> int:
        return (
            self._addresses[packet.source]
            if isinstance(packet, Advert) and packet.version == 4
            else 0
        )


def _from_a_master(packet: Seen) -> bool:
    return isinstance(packet, Advert) and packet.version == 4 and packet.priority > 0
