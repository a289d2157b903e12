"""What is known of one probed port, and the timeouts of its probes, which follow its path."""

from math import ceil, inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.health.spec import ForwardingPath, Source
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import WINDOW

MIN_ANSWER_TIMEOUT: Final = 0.1
"""Seconds that a SYN waits for its answer, or two round trips if that is longer."""
MAX_ANSWER_TIMEOUT: Final = 2.0
BACKOFF: Final = 4
"""Factor by which each unanswered probe lengthens the timeout, in case the path has slowed."""
SYNS: Final = 3
"""SYNs of a probe that can make a suspect, unless an earlier one is answered."""
MIN_SYN_INTERVAL: Final = 0.07
"""Seconds between them, or more than a round trip if that is longer."""
KERNEL_SYN_INTERVAL: Final = 1.0
"""Seconds after which the kernel repeats a SYN."""

_STEP: Final = MIN_ANSWER_TIMEOUT / 2


class Target(NamedTuple):
    """What a probe asks: a port of a server, reached as its checks reach it."""

    server: DestKey
    source: Source
    way: ForwardingPath | None


class Probe(NamedTuple):
    """A probe to start."""

    target: Target
    timeout: float
    """Seconds to wait for an answer after its last SYN."""
    syns: int = 1
    interval: float = 0.0
    """Seconds between its SYNs."""


@final
class ProbeState(Struct, gc=False):
    """What probes and clients have shown of one target."""

    round_trip: float | None = None
    """Seconds; ``None`` until it has answered."""
    failure: str = ""
    """Why the last probe failed; empty if it did not."""
    failures: int = 0
    """Probes that have failed in a row."""
    timeouts: int = 0
    """Probes in a row that have got neither an answer nor a refusal."""
    began: float = -inf
    """When the last probe with a result, or the last trial, began."""
    failed: float = -inf
    """When it last failed a probe."""
    waiting: tuple[bytes, float] = (b"", -inf)
    """The address of the first client that still waits in vain, and when it sent its SYN."""
    refused: float = -inf
    """When it last refused a client."""
    served: float = -inf
    """When it was last seen to answer a client, or a check while it was failing."""
    next_probe: float = -inf
    """When the next probe in advance is due; infinite if none is needed."""

    def has_failed_lately(self, now: float) -> bool:
        """Return whether it has failed a probe so recently that one client is evidence enough."""
        return now - self.failed < 2 * WINDOW

    @property
    def answer_timeout(self) -> float:
        """Seconds that a SYN may wait, in steps so that probes share their timers."""
        if self.round_trip is None:
            return MAX_ANSWER_TIMEOUT
        timeout = ceil(2 * self.round_trip / _STEP) * _STEP
        return min(max(timeout, MIN_ANSWER_TIMEOUT), MAX_ANSWER_TIMEOUT)

    @property
    def is_far(self) -> bool:
        """Whether its round trip lengthens the timeout."""
        return self.round_trip is not None and self.round_trip > _STEP

    def probe(self, target: Target, *, decides: bool, single: bool) -> Probe:
        """Return its next probe, with a *single* SYN if need be.

        Otherwise, if the probe *decides*, it must outlast the loss of a SYN.
        """
        backoff = BACKOFF ** min(self.timeouts, BACKOFF)
        timeout = min(self.answer_timeout * backoff, MAX_ANSWER_TIMEOUT)
        if single:
            longer = min(timeout + (SYNS - 1) * MIN_SYN_INTERVAL, 0.9 * KERNEL_SYN_INTERVAL)
            return Probe(target, max(self.answer_timeout, longer))
        if not decides:
            return Probe(target, timeout)
        interval = max(MIN_SYN_INTERVAL, 0.55 * self.answer_timeout)
        if timeout + (SYNS - 1) * interval < KERNEL_SYN_INTERVAL:
            return Probe(target, timeout, SYNS, interval)
        return Probe(target, min(timeout + KERNEL_SYN_INTERVAL, MAX_ANSWER_TIMEOUT))
