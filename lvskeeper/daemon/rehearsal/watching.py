"""The daemon's ``watch_links`` and election, for the time in which one link is silent.

Every link has a gateway that answers. The heartbeats also have another way, which works.
"""

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from typing import Final, final

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.links.sender import OTHER_WAYS, Send
from lvskeeper.core.vrrp.links.spec import Timing, WatchSpec
from lvskeeper.core.vrrp.links.watch import LinkWatch, Probe
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.router import Apply, Router
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.rehearsal.layout import Partition
from lvskeeper.daemon.rehearsal.node import Node
from lvskeeper.units import Address

WARM_UP: Final = 3
"""Heartbeats after which all directors have echoed each other."""
_GATEWAY: Final = Address(bytes(4))


@final
class Watching:
    """The nodes of *part* with their *routers*; all have the keyword, and all links work."""

    def __init__(self, part: Partition, routers: Mapping[Node, Router], now: float) -> None:
        self._directors: Final[dict[Node, tuple[Election, LinkWatch]]] = {}
        self._names: Final = {
            (
                member.node,
                member.config.spec.key.interface,
                other.node,
            ): other.config.spec.key.interface
            for member in part.members
            for other in part.routers[member]
        }
        """The name that the last node has for a link of the first."""
        watches = [node.spec.watch.spec for node in routers if node.spec.watch]
        self.timing: Final[Timing] = max(watch.timing for watch in watches)
        began = now - self.timing.undecided
        for number, ((node, router), own) in enumerate(zip(routers.items(), watches, strict=True)):
            units = tuple(dict.fromkeys(node.units[key] for key in router.instances))
            names = {other: "" for other in range(len(routers)) if other != number}
            spec = WatchSpec(number, names, units, self.timing, own.serving)
            watch = LinkWatch(spec, [found.spec for found in router.instances.values()], number)
            watch.follow({name: True for unit in units for name in unit.links}, began)
            for link in watch.links.values():
                link.on_neighbours([_GATEWAY], [_GATEWAY])
            election = Election(node.name, bytes((number,)))
            election.follow(router, {})
            election.follow_links(watch)
            self._directors[node] = election, watch
        for _ in range(WARM_UP):  # the worst moment for a failure is just after an echo
            # The review after the next change gives the instances their conditions.
            deque(self.beat((), now), maxlen=0)

    def on_effect(self, node: Node, effect: fx.Effect, now: float) -> None:
        """Note what a state machine of *node* has reported."""
        self._directors[node][0].on_effect(effect, now)

    def vouches(self, node: Node, key: InstanceKey) -> bool:
        """Return whether the heartbeats of *node* bring copies of the adverts of *key*."""
        return self._directors[node][1].evidence[key].vouches

    def beat(
        self, silent: Collection[tuple[Node, str]], now: float
    ) -> Iterator[tuple[Node, Apply]]:
        """Let each node test its links and send a heartbeat; yield the events for its instances."""
        sent: list[tuple[Node, Send]] = []
        for node, (election, watch) in self._directors.items():
            for effect in election.on_beat(now):
                if isinstance(effect, Apply):
                    yield node, effect
                elif isinstance(effect, Send) and (node, effect.link) not in silent:
                    sent.append((node, effect))
                elif isinstance(effect, Probe) and (node, effect.link) not in silent:
                    watch.on_answer(effect.link, _GATEWAY, now)
        for node, (link, heartbeat) in sent:
            for other, (_, watch) in self._directors.items():
                name = self._names.get((node, link, other), link) if link else OTHER_WAYS
                if (other, name) not in silent:
                    watch.on_heartbeat(name, heartbeat, now)
