"""``slow_start``: a real server that returns gets its share of the clients in ten steps."""

from collections import deque
from collections.abc import Collection, Hashable, Iterable, Mapping
from math import ceil
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.health.pool_server import PoolServer

STEPS: Final = 10
MAX_SCALED_WEIGHT: Final = 65_535
"""Greatest weight that is multiplied: old kernels compute with 32 bits."""
ACTIVE: Final = 256
"""``wlc`` weighs an open connection like this many closed ones (``ip_vs_dest_conn_overhead``)."""
CATCHING_UP: Final = 1.05
"""The factor by which a new server may exceed its share, so that it eventually catches up."""
MAX_UPDATES: Final = 1200
"""Updates after the last step (ten minutes) until a server gets its full weight regardless."""
FINEST: Final = 1000
"""The finest resolution of the weight with ``wlc``, in steps."""


def steps_of[K: Hashable](
    servers: Mapping[K, PoolServer], shares: Iterable[Share[K]], seconds: float, now: float
) -> dict[K, int]:
    """Return how many of :data:`STEPS` each of *shares* has taken; empty if nothing is reduced.

    The server that returned first has taken all of them. So a single server, or servers that start
    together, get their full weight at once.
    """
    taken = {
        share.key: min(STEPS, max(1, ceil((now - servers[share.key].returned) * STEPS / seconds)))
        for share in shares
        if share.live and share.weight > 0
    }
    longest = max(taken.values(), default=STEPS)
    found = {key: max(1, number * STEPS // longest) for key, number in taken.items()}
    return found if any(number < STEPS for number in found.values()) else {}


class Load(NamedTuple):
    """The connections of a real server, as IPVS counts them."""

    active: int = 0
    inactive: int = 0
    """Closed connections that IPVS still has, and all UDP flows."""
    scheduled: int = 0
    """All connections that were ever scheduled to the server."""

    @property
    def cost(self) -> int:
        """What ``wlc`` divides by the weight."""
        return ACTIVE * self.active + self.inactive

    @property
    def forgotten(self) -> int:
        """The connections that IPVS no longer knows."""
        return self.scheduled - self.active - self.inactive


@final
class WlcStart[K: Hashable]:
    """Keeps ``wlc`` from sending a new server more than its share.

    ``wlc`` picks the least (256 * active + inactive) / weight; a closed connection counts for two
    minutes. A new server has no closed connections, so it would get all new clients until its count
    matches the other servers'. Therefore its weight follows its load, with room for its share until
    the next update.
    """

    def __init__(self) -> None:
        self.parts: dict[K, float] = {}
        """The part of its weight that each new server gets; empty when all have caught up."""
        self.resolution = STEPS
        self._late_updates = 0
        """Updates since the last step."""
        self._loads: Mapping[K, Load] = {}
        self._active: deque[int] = deque(maxlen=4)

    def update(
        self, shares: Iterable[Share[K]], steps: Mapping[K, int], loads: Mapping[K, Load]
    ) -> None:
        """Compute :attr:`parts` from the present *loads*."""
        weights = {share.key: share.weight for share in shares if share.live and share.weight > 0}
        progress = {key: steps.get(key, STEPS) / STEPS for key in weights}
        self._late_updates = 0 if steps else self._late_updates + 1
        catching_up = self.parts if self._late_updates < MAX_UPDATES else {}
        new = [key for key in weights if progress[key] < 1 or key in catching_up]
        old = weights.keys() - new
        before, self._loads = self._loads or loads, loads if new else {}

        old_load = self._load_of(old, loads)
        if not old_load.cost:
            self.parts = {key: progress[key] for key in new if progress[key] < 1}
            self.resolution = STEPS
            return
        old_weight = sum(weights[key] for key in old)
        per_weight = _arrivals(before, loads) / sum(progress[key] * weights[key] for key in weights)
        self.parts = {}
        for key in new:
            # Estimate its load as if it had run as long as the others; its open connections scale
            # with the steps.
            scale = weights[key] / old_weight
            active = old_load.active * scale * progress[key]
            load = loads.get(key, Load())
            expected = per_weight * progress[key] * weights[key]
            allowed = ACTIVE * active + _allowed_inactive(before.get(key, load), load, expected)
            if (part := min(progress[key], allowed / (scale * old_load.cost))) < 1:
                self.parts[key] = part
        self.resolution = _resolution(weights.values(), loads.values())

    def _load_of(self, servers: Collection[K], loads: Mapping[K, Load]) -> Load:
        # The number of open short connections fluctuates, so take the minimum of the last updates.
        self._active.append(sum(loads.get(key, Load()).active for key in servers))
        return Load(min(self._active), sum(loads.get(key, Load()).inactive for key in servers))


def _arrivals[K: Hashable](before: Mapping[K, Load], now: Mapping[K, Load]) -> int:
    return sum(max(0, now[key].scheduled - before.get(key, now[key]).scheduled) for key in now)


def _allowed_inactive(before: Load, now: Load, expected: float) -> float:
    """Return a server's inactive connections at the next update, if it gets *expected* new ones."""
    return now.inactive + CATCHING_UP * expected - max(0, now.forgotten - before.forgotten)


def _resolution(weights: Collection[int], loads: Iterable[Load]) -> int:
    """Return the finest steps; before Linux 3.12, load times weight must fit into 31 bits."""
    finest = 2**30 * min(weights) // (max(load.cost for load in loads) * max(weights))
    return max(STEPS, min(FINEST, finest))


def reduce_weights[K: Hashable](
    serving: Serving[K], parts: Mapping[K, float], resolution: int = STEPS
) -> Serving[K]:
    """Return *serving* with the weights of some servers reduced to their *parts*.

    Weights below *resolution* are multiplied first, because the kernel has no fractions of them.
    """
    weights = [share.weight for share in serving.servers if share.live and share.weight > 0]
    if not (parts and weights):
        return serving
    factor = max(1, min(ceil(resolution / min(weights)), MAX_SCALED_WEIGHT // max(weights)))
    return Serving(
        tuple(
            replace(share, weight=max(1, round(share.weight * factor * parts.get(share.key, 1))))
            if share.live and share.weight > 0
            else share
            for share in serving.servers
        ),
        serving.sorry,
    )
