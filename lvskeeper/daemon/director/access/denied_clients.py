"""Reads what the access rules have denied, and reports when a wave of denials starts or ends."""

import asyncio
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, final

from lvskeeper.core.access.policy import Gate
from lvskeeper.core.access.rules import TABLE
from lvskeeper.core.access.waves import COUNTING_INTERVAL, Began, Ended, Waves
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events import access as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.text_access import busiest_text
from lvskeeper.observe.views.access import RefusedView
from lvskeeper.units import Address, format_address, format_duration

BUSIEST: Final = 5
"""Number of denied addresses that are shown."""
MAX_SERVERS_PER_READ: Final = 20
"""Virtual servers whose denied addresses are read at a time; the others follow later."""


@final
class _Tally:
    """The denied packets of one virtual server."""

    def __init__(self) -> None:
        self.packets: Counter[str] = Counter()
        self.in_wave: Counter[str] = Counter()
        """Denied packets of the current wave, by cause."""
        self.waves = Waves()
        self.busiest: dict[str, int] = {}
        self.last: float | None = None
        self.read = float("-inf")
        """When the denied addresses were last read."""


@final
class DeniedClients:
    """The denied clients of all virtual servers."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._tallies: dict[str, _Tally] = {}
        self._started = False

    async def poll(self, gates: Sequence[Gate], now: float) -> None:
        """Read the counters of *gates*. Raises :class:`OperatorError`."""
        counted = await asyncio.to_thread(_read_counters, gates) if gates else {}
        tallies = {name: self._tallies.get(name) or _Tally() for name in counted}
        changes = [
            (name, tally, self._count(tally, counted.get(name), now))
            for name, tally in (self._tallies | tallies).items()
        ]
        unread = [
            gate for gate in gates
            if (last := tallies[gate.name].last) is not None and last > tallies[gate.name].read
        ]  # fmt: skip
        unread.sort(key=lambda gate: tallies[gate.name].read)
        if unread:
            for name, busiest in (
                await asyncio.to_thread(_busiest, unread[:MAX_SERVERS_PER_READ])
            ).items():
                tallies[name].busiest, tallies[name].read = busiest, now
        # Keep a virtual server that has lost its rules until the end of its wave is reported.
        waving = {
            name: tally for name, tally in self._tallies.items() if tally.waves.since is not None
        }
        self._tallies, self._started = waving | tallies, True
        for name, tally, change in changes:
            self._report(name, tally, change)

    def view(self, gates: Iterable[Gate], now: float) -> tuple[RefusedView, ...]:
        """Return the rules and the denied packets of *gates*."""
        views = []
        for gate in gates:
            tally = self._tallies.get(gate.name) or _Tally()
            since, last = tally.waves.since, tally.last
            packets = {cause.value: tally.packets[cause] for cause in gate.causes}
            views.append(RefusedView(
                gate.name, str(gate.access), packets, tally.busiest,
                None if last is None else now - last, None if since is None else now - since,
            ))  # fmt: skip
        return tuple(views)

    def _count(
        self, tally: _Tally, packets: Counter[str] | None, now: float
    ) -> Began | Ended | None:
        # The counters survive a restart of the IPVS process, so the first poll only sets a
        # baseline.
        news = packets - tally.packets if packets and self._started else Counter()
        tally.packets = packets or Counter()
        if news:
            calm = tally.waves.since is None and now - (tally.last or now) > COUNTING_INTERVAL
            tally.in_wave = news if calm else tally.in_wave + news
            tally.last = now
        return tally.waves.add(now, news.total())

    def _report(self, name: str, tally: _Tally, change: Began | Ended | None) -> None:
        causes = ", ".join(cause for cause, _ in tally.in_wave.most_common())
        match change:
            case Began(packets):
                self._emit(
                    events.ClientsRefused(name, causes, packets, busiest_text(tally.busiest))
                )
            case Ended(packets, seconds):
                lasted, busiest = format_duration(seconds), busiest_text(tally.busiest)
                self._emit(events.RefusalsEnded(name, causes, packets, busiest, lasted))
            case None:
                pass


def _read_counters(gates: Iterable[Gate]) -> dict[str, Counter[str]]:
    with TableReader(numbered(TABLE)) as table:
        found = table.counters()
    return {
        gate.name: Counter(
            {cause.value: found.get(gate.counter(cause), 0) for cause in gate.causes}
        )
        for gate in gates
    }


def _busiest(gates: Iterable[Gate]) -> dict[str, dict[str, int]]:
    found = {}
    with TableReader(numbered(TABLE)) as table:
        for gate in gates:
            packets = Counter({
                client.key: client.packets
                for family in gate.families
                for client in table.elements(gate.named("refused", family))
            })  # fmt: skip
            found[gate.name] = {
                format_address(Address(key)) + ("/64" if len(key) == 16 else ""): number
                for key, number in packets.most_common(BUSIEST)
            }
    return found
