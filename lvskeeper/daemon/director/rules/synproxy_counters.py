"""Polls the counters of SYN cookies every second; reports floods and, on request, the totals."""

from collections.abc import Callable, Mapping
from typing import Final, final

from lvskeeper.core.fullnat.counters import Snapshot, growth, snapshot
from lvskeeper.core.fullnat.flood import FloodEnded, FloodNews, FloodStarted, FloodWatch
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.nft.synproxy_stats import read_counters
from lvskeeper.observe.events import syn_cookies as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

_MAIN: Final = frozenset(
    {
        "syn_received", "cookie_valid", "cookie_invalid",
        "synproxy_syn_cnt", "synproxy_ok_ack", "synproxy_bad_ack",
    }
)  # fmt: skip
"""Counters that have their own fields in the report."""


@final
class SynproxyCounters:
    """The counters of this director, while a virtual server has SYNPROXY."""

    def __init__(self, emit: Emit, read: Callable[[], Mapping[str, int]] = read_counters) -> None:
        self._emit = emit
        self._read = read
        self._watch = FloodWatch()
        self.snapshot: Snapshot | None = None
        """The last poll; None before the first, and while no virtual server has SYNPROXY."""

    @property
    def flooded(self) -> bool:
        """Whether a flood was reported, and goes on."""
        return self._watch.flooded

    def poll(self, spec: DirectorSpec, now: float, in_xdp: int = 0) -> None:
        """Poll, and report the start or end of a flood; costs at most some 50 microseconds.

        *in_xdp* is the number of SYNs that got their cookie before the kernel counted them.
        """
        if not any(virtual.syn_proxy for virtual in spec.virtual_servers):
            self._report_flood(self._watch.stop())
            self.snapshot = None
            return
        values = dict(self._read())
        if in_xdp:
            values["syn_received"] = values.get("syn_received", 0) + in_xdp
        seen = snapshot(values, now, self.snapshot)
        before, self.snapshot = self.snapshot or seen, seen
        syns = growth(before.syns, seen.syns)
        handshakes = growth(before.handshakes, seen.handshakes)
        self._watch.bound = spec.syn_flood_rate
        self._report_flood(self._watch.on_growth(now, syns, handshakes))

    def report(self) -> None:
        """Report the totals of the last poll, and the growth since the poll before."""
        seen = self.snapshot
        if seen is None:
            return
        rates = (f"{name} {rate:.1f}/s" for name, rate in seen.rates.items() if rate)
        others = (
            f"{name} {value}" for name, value in seen.values.items() if value and name not in _MAIN
        )
        self._emit(
            events.SynCounters(
                seen.syns,
                seen.handshakes,
                seen.forged,
                "yes" if self._watch.flooded else "no",
                ", ".join(rates) or "none",
                ", ".join(others) or "none",
            )
        )

    def _report_flood(self, news: FloodNews | None) -> None:
        match news:
            case FloodStarted():
                self._emit(events.SynFloodStarted(news.syns, news.handshakes, round(news.rate)))
            case FloodEnded():
                self._emit(
                    events.SynFloodEnded(
                        news.syns, news.handshakes, round(news.peak), format_duration(news.duration)
                    )
                )
            case None:
                pass
