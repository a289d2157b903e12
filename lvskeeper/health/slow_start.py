"""``slow_start``: a real server that comes up gets its share of the clients in ten steps."""

from collections import deque
from collections.abc import Hashable, Iterable, Mapping
from math import ceil
from typing import Final, Generic, NamedTuple, TypeVar, final

from msgspec.structs import replace

from lvskeeper.health.pool import PoolServer, Serving, Share

K = TypeVar("K", bound=Hashable)

STEPS: Final = 10
MOST: Final = 65_535
"""Greatest weight that is multiplied: old kernels compute with 32 bits."""
ACTIVE: Final = 256
"""``wlc`` counts an open connection as so many closed ones (``ip_vs_dest_conn_overhead``)."""
CATCHING_UP: Final = 1.05
"""How much of its share a new server gets, so that it reaches the others in the end."""
MOST_LOOKS: Final = 1200
"""After the last step, ten minutes: then it gets its weight even if it has not caught up."""
FINEST: Final = 1000
"""Steps of the weight with ``wlc``."""


def steps_of(
    servers: Mapping[K, PoolServer], shares: Iterable[Share[K]], seconds: float, now: float
) -> dict[K, int]:
    """Return how many of :data:`STEPS` each of *shares* has taken; empty if nothing is reduced.

    The server that has been up for longest has taken all of them. So a single server, or servers
    that start together, get everything at once.
    """
    taken = {
        share.key: min(STEPS, max(1, ceil((now - servers[share.key].since) * STEPS / seconds)))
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
    """Closed ones that IPVS still knows, and all of UDP."""
    scheduled: int = 0
    """All that it ever got."""

    @property
    def forgotten(self) -> int:
        """The connections that IPVS no longer knows."""
        return self.scheduled - self.active - self.inactive


@final
class WlcStart(Generic[K]):
    """Keeps ``wlc`` from sending a new server more than its share.

    ``wlc`` also counts connections that were closed in the last two minutes. A new server has none,
    so it would get the clients of all others until it has as many. So its weight follows what it
    has, with room for its share until the next look.
    """

    def __init__(self) -> None:
        self.parts: dict[K, float] = {}
        """The part of its weight that each new server gets; empty when all have caught up."""
        self.resolution = STEPS
        self._looks = 0
        self._loads: Mapping[K, Load] = {}
        self._active: deque[int] = deque(maxlen=4)

    def look(
        self, shares: Iterable[Share[K]], steps: Mapping[K, int], loads: Mapping[K, Load]
    ) -> None:
        """Compute :attr:`parts` from the present *loads*."""
        weights = {one.key: one.weight for one in shares if one.live and one.weight > 0}
        due = {key: steps.get(key, STEPS) / STEPS for key in weights}
        self._looks = 0 if steps else self._looks + 1
        behind = self.parts if self._looks < MOST_LOOKS else {}
        new = [key for key in weights if due[key] < 1 or key in behind]
        old = weights.keys() - new
        before, self._loads = self._loads or loads, loads if new else {}
        arrived = sum(
            max(0, one.scheduled - before.get(key, one).scheduled) for key, one in loads.items()
        )
        # Short connections are open only by chance at the moment of a look.
        self._active.append(sum(loads.get(key, Load()).active for key in old))
        active = min(self._active)
        inactive = sum(loads.get(key, Load()).inactive for key in old)
        if not active + inactive:
            self.parts, self.resolution = {key: due[key] for key in new if due[key] < 1}, STEPS
            return
        old_weight = sum(weights[key] for key in old)
        whole = sum(due[key] * weights[key] for key in weights)
        self.parts = {}
        for key in new:
            size = weights[key] / old_weight
            own = loads.get(key, Load())
            forgotten = max(0, own.forgotten - before.get(key, own).forgotten)
            room = CATCHING_UP * arrived * due[key] * weights[key] / whole - forgotten
            allowed = ACTIVE * active * size * due[key] + own.inactive + room
            part = min(due[key], allowed / (size * (ACTIVE * active + inactive)))
            if part < 1:
                self.parts[key] = part
        # Before Linux 3.12, the product of load and weight must fit into 31 bits.
        highest = max(ACTIVE * load.active + load.inactive for load in loads.values())
        fitting = 2**30 * min(weights.values()) // (highest * max(weights.values()))
        self.resolution = max(STEPS, min(FINEST, fitting))


def reduce_weights(
    serving: Serving[K], parts: Mapping[K, float], resolution: int = STEPS
) -> Serving[K]:
    """Return *serving* with the weights of some servers reduced to their *parts*.

    Weights below *resolution* are multiplied first, because the kernel has no fractions of them.
    """
    weights = [share.weight for share in serving.servers if share.live and share.weight > 0]
    if not (parts and weights):
        return serving
    factor = max(1, min(ceil(resolution / min(weights)), MOST // max(weights)))
    return Serving(
        tuple(
            replace(share, weight=max(1, round(share.weight * factor * parts.get(share.key, 1))))
            if share.live and share.weight > 0
            else share
            for share in serving.servers
        ),
        serving.sorry,
    )
