"""``watch_links``: the shell around :class:`~lvskeeper.core.vrrp.links.watch.LinkWatch`.

It runs in the router process, so the heartbeats stop when the adverts do.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Iterable
from math import inf
from typing import Final, final

from lvskeeper.core.election import effects as out
from lvskeeper.core.vrrp.links import heartbeat as wire
from lvskeeper.core.vrrp.links.sender import Send
from lvskeeper.core.vrrp.links.watch import Deliver, Effect, LinkWatch, Ping, Probe
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.links.transport import Transport
from lvskeeper.daemon.runtime.cluster_token import read_token
from lvskeeper.daemon.specs.router import RouterSpec, WatchConfig
from lvskeeper.errors import OperatorError
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import Address

KEYWORD: Final = "watch_links"


@final
class Heartbeats:
    """Sends heartbeats and probes, and gives the instances what follows from them."""

    def __init__(self, shared: Shared) -> None:
        self._driver: Final = shared.driver
        self._election: Final = shared.election
        self._loop: Final = asyncio.get_running_loop()
        self._transport: Final = Transport(shared.links, self._on_message)
        self._config: WatchConfig | None = None
        self.watch: LinkWatch | None = None
        self.problem: Problem | None = None
        """Why heartbeats cannot be sent or received."""
        self.unsigned_at = -inf
        """When a peer last sent a heartbeat that was not signed with the token."""
        self._token = b""
        self._timer: asyncio.TimerHandle | None = None
        self._deferred: list[tuple[wire.Heartbeat, str, int | None]] = []
        self._sent: list[tuple[InstanceKey, int, Address]] = []

    def configure(self, spec: RouterSpec) -> None:
        """Follow *spec*; the driver must have its instances."""
        config = self._config = spec.watch
        if config is None:
            self._close()
            return
        instances = [instance.spec for instance in spec.instances]
        if self.watch is None:
            self.watch = LinkWatch(config.spec, instances, secrets.randbits(63))
        else:
            self.watch.configure(config.spec, instances)
        self._driver.set_heartbeats(self)
        self._election.follow_links(self.watch)
        self._transport.configure(spec, config)
        self._open()
        self.watch.follow(self._transport.link_states(), self._loop.time())
        self._learn_neighbours()
        self._beat()

    def upkeep(self) -> None:
        """Retry what has failed, and follow the token, the routes and the neighbours."""
        self._open()
        self._learn_neighbours()

    def _open(self) -> None:
        if self._config is None:
            return
        try:
            self._token = read_token(self._config.token_file)
            self._transport.open()
        except OperatorError as error:
            self.problem = Problem.headed(
                ProblemKind.FEATURE_FAILS, error.message, error.hint, heading=KEYWORD
            )
        else:
            self.problem = None

    def _learn_neighbours(self) -> None:
        if self.watch is not None:
            with contextlib.suppress(OperatorError):  # the known ones stay
                for name, found, gateways in self._transport.survey():
                    if (link := self.watch.links.get(name)) is not None:
                        link.on_neighbours(found, gateways)
                        link.on_networks(self._transport.networks(name))

    def leave(self) -> None:
        """Let the peers know that the instances have stopped, and close."""
        self._send_copies()
        self._apply(self._election.on_last_beat(self._loop.time()))
        self._close()

    def _close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._transport.close()
        self.watch = self.problem = None
        self._driver.set_heartbeats(None)
        self._election.follow_links(None)

    # -- calls of the driver

    def on_sent(self, key: InstanceKey, priority: int, source: Address) -> None:
        """Send a copy of an advert, together with the others of this turn."""
        if not self._sent:
            self._loop.call_soon(self._send_copies)
        self._sent.append((key, priority, source))

    def on_advert(self, key: InstanceKey, source: Address, priority: int, now: float) -> None:
        """Note an advert that has arrived in the usual way."""
        if self.watch is not None:
            self.watch.on_advert(key, source, priority, now)

    # -- timer and packets

    def _beat(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if (watch := self.watch) is None:
            return
        self._timer = self._loop.call_later(watch.spec.timing.interval, self._beat)
        self._transport.read()
        if self._deferred:  # after a stall, the test must see all that has arrived
            self._driver.read_adverts()
            self._take_deferred()
        with self._driver.turn() as now:
            for device, neighbour in self._transport.answers():
                watch.on_answer(device, neighbour, now)
            for device, neighbour in self._transport.ping_answers():
                watch.on_ping_answer(device, neighbour, now)
            for device, family, arrived, left in self._transport.traffic():
                watch.on_traffic(device, family, now, arrived=arrived, left=left)
            watch.follow(self._transport.link_states(), now)
            self._apply(self._election.on_beat(now))
            self._transport.tap(watch.tapped)

    def _send_copies(self) -> None:
        sent, self._sent = self._sent, []
        if sent:
            self._apply(self._election.on_sent(sent, self._loop.time()))

    def _on_message(self, data: bytes, link: str, family: int | None) -> None:
        if (heartbeat := wire.decode(data, self._token) if self._token else None) is None:
            # Frames may come from any other pair on the link.
            if family and data.startswith(wire.MAGIC):
                self.unsigned_at = self._loop.time()
        elif heartbeat.adverts or self._deferred:
            # The originals may wait in a socket that this turn of the loop has not read yet. Later
            # heartbeats wait too, because they would make this one count as a repetition.
            if not self._deferred:
                self._loop.call_soon(self._take_deferred)
            self._deferred.append((heartbeat, link, family))
        else:
            self._on_heartbeat(heartbeat, link, family)

    def _take_deferred(self) -> None:
        deferred, self._deferred = self._deferred, []
        for arrival in deferred:
            self._on_heartbeat(*arrival)

    def _on_heartbeat(self, heartbeat: wire.Heartbeat, link: str, family: int | None) -> None:
        if (watch := self.watch) is not None:
            self._apply(watch.on_heartbeat(link, heartbeat, self._loop.time(), family=family))

    def _apply(self, effects: Iterable[Effect | out.Effect]) -> None:
        for effect in effects:
            match effect:
                case Send(link, heartbeat):
                    if self._token:
                        self._transport.send(wire.encode(heartbeat, self._token), link)
                case Probe(link, neighbours):
                    self._transport.probe(link, neighbours)
                case Ping(link, neighbours):
                    self._transport.ping(link, neighbours)
                case Deliver(key, advert, source):
                    self._driver.on_copy(key, advert, source)
                case _:
                    self._driver.execute([effect], self._driver.now)
