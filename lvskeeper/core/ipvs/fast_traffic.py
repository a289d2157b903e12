"""The traffic that ``fast_path`` has forwarded. IPVS does not count it, so readers add it."""

from collections.abc import Sequence
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import DestKey, ServiceKey

type Server = tuple[ServiceKey, DestKey]
type Subject = tuple[ServiceKey, DestKey | None]
"""A real server, or a whole service, whose counters outlive its servers."""

SMOOTHING: Final = 4
"""A new measurement has a weight of one quarter, as in IPVS's estimator."""


class Counts(NamedTuple):
    """Totals, or rates per second."""

    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0

    def plus(self, other: Sequence[int]) -> Counts:
        """Return the sums."""
        return Counts(*[count + more for count, more in zip(self, other, strict=True)])

    def minus(self, other: Counts) -> Counts:
        """Return the differences."""
        return self.plus([-count for count in other])


@final
class Tally(Struct, frozen=True, array_like=True):
    """The fast-path traffic that is missing from the counters of a service or a real server."""

    totals: Counts = Counts()
    rates: Counts = Counts()
    seen: int = 0
    """Packets that IPVS itself had counted. A lower count means that its counters were reset."""

    def after(self, new: Counts, seconds: float, seen: int | None) -> Tally:
        """Return the tally *seconds* later; *seen* is ``None`` if IPVS lacks the entry now."""
        seen = self.seen if seen is None else seen
        before = self if seen >= self.seen else Tally()
        pairs = zip(before.rates, new, strict=True)
        rates = [_approach(rate, round(count / seconds)) for rate, count in pairs]
        return Tally(before.totals.plus(new), Counts(*rates), seen)

    def added_to(self, counters: Sequence[int]) -> tuple[int, ...]:
        """Return IPVS's ten *counters*, in the kernel's order, with this traffic."""
        if counters[1] + counters[2] < self.seen:
            return tuple(counters)
        totals, rates = self.totals.plus(counters[1:5]), self.rates.plus(counters[6:])
        return counters[0], *totals, counters[5], *rates


def _approach(rate: int, measured: int) -> int:
    """Return the next rate; it reaches a steady *measured* one exactly."""
    return measured + int((rate - measured) * (1 - 1 / SMOOTHING))
