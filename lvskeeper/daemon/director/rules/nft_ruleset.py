"""Keeps the nftables table of a stock kernel: FULLNAT, SYN cookies, defences, and its guard."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from heapq import nsmallest
from itertools import combinations
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.fullnat.nft_parts import COOKIE_TIMEOUT, TABLE, removal
from lvskeeper.core.fullnat.ruleset import (
    KEEP,
    Ruleset,
    adopting,
    chain_changes,
    changes,
    render,
    serving_changes,
)
from lvskeeper.core.fullnat.synproxy import Cookies, Floods
from lvskeeper.core.fullnat.table_content import Content
from lvskeeper.core.fullnat.table_edit import read_translation
from lvskeeper.core.ipvs.types import Protocol, ServiceKey
from lvskeeper.daemon.director.base.desired_ruleset import (
    EMPTY,
    Measured,
    differences_from,
    ruleset_of,
    serving_only,
    union,
)
from lvskeeper.daemon.runtime.gc_pause import GC
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.table_size import SMALL_TABLE
from lvskeeper.kernel.nft.client import Nft, NftTimeoutError
from lvskeeper.kernel.nft.cookie_sets import read_answered, read_floods
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.generation import table_handle
from lvskeeper.kernel.nft.guard_table import RulesetGuard
from lvskeeper.kernel.nft.watch import RulesetWatch
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address, format_duration

LISTING_SHARE: Final = 0.2
"""Largest share of time for listing the table when only other programs' tables change."""

LISTING_TIMEOUT: Final = 10.0
"""Timeout of a listing in seconds; a listing cannot finish while other programs commit changes.

Some programs restore thousands of addresses with one transaction each.
"""

SHOWN: Final = 3
"""Most differences or services that one event names."""


@final
class _Optional(Enum):
    """Rules that a table does without if the kernel or nft lacks a statement."""

    TOA = auto()
    """``reset tcp option`` needs Linux 5.18."""
    COOKIES = auto()
    """See :attr:`Cookies.modern`."""

    @classmethod
    def of(cls, ruleset: Ruleset) -> set[_Optional]:
        used = {cls.TOA: ruleset.strips_toa, cls.COOKIES: ruleset.cookies.used}
        return {part for part in cls if used[part]}


@final
class NftRuleset:
    """The only writer of lvskeeper's nftables table; it never waits for work on the IPVS table."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self.measured: Measured = {}
        """TCP options of the real servers; the next :meth:`prune` makes the cookies offer them."""
        self.tracked = False
        """Whether firewalls may filter packets of IPVS by conntrack state."""
        self.own: frozenset[Address] = frozenset()
        """The addresses of this machine, which may be a real server itself."""
        self.entries = SMALL_TABLE
        """The size of conntrack's table, from which the rates of ``syn_proxy`` follow."""
        self._nft: Nft | None = None
        self._lock = asyncio.Lock()
        self._ruleset_guard = RulesetGuard()
        self._unguarded = False
        self._current = EMPTY
        self._known_generation = -1
        self._watch = RulesetWatch()
        self._next_listing = 0.0
        self._serving: frozenset[ServiceKey] = frozenset()
        self._probed: set[_Optional] = set()
        self._lacking: set[_Optional] = set()
        self._floods = Floods()
        """The floods as last read; used if another program deletes the table."""
        self._answered: Counter[ServiceKey] = Counter()
        """SYNs that got a cookie from earlier tables."""
        self._gaps: set[ServiceKey] = set()
        """FULLNAT services that had a gap: a time in which this table or IPVS lacked them."""
        self.gap_ended: Final = asyncio.Event()

    @property
    def cookies(self) -> Cookies:
        """The SYN cookies in the table."""
        return self._current.cookies

    @property
    def shares_ports(self) -> bool:
        """Whether the table has the rules for services that lead to one port of a real server."""
        return self._current.shares_ports

    @property
    def serving(self) -> frozenset[ServiceKey]:
        """The services that may send SYN cookies, because they have a real server."""
        return self._serving

    async def follow_floods(self) -> Floods:
        """Return the floods that the rules have recorded, and add or remove the chains for them.

        Raises :class:`OperatorError`.
        """
        if not self.cookies.used:
            return Floods()
        async with self._lock:
            found = await asyncio.to_thread(read_floods)
            if self._nft is not None and self._nft.table_is_there():
                self._floods = found
                await self._adjust_to_floods(self._nft)
            return self._floods

    async def _adjust_to_floods(self, nft: Nft) -> None:
        old, in_flood = self.cookies, bool(self._floods.flooded or self._floods.devices)
        # If another program may have changed the table, the removal of the chains waits for
        # check_drift(). Their addition cannot wait: clients hang without them.
        if in_flood is old.in_flood or (
            old.in_flood and nft.generation() != self._known_generation
        ):
            return
        new = replace(old, in_flood=in_flood)
        if text := await asyncio.to_thread(chain_changes, old, new):
            is_known = nft.generation() == self._known_generation
            generation = await nft.apply(text)
            if is_known:
                self._known_generation = generation
        self._current = replace(self._current, cookies=new)

    async def answered(self) -> Counter[ServiceKey]:
        """Return how many SYNs of each service have got a cookie from the rules."""
        with contextlib.suppress(OperatorError):
            return self._answered + Counter(await asyncio.to_thread(read_answered))
        return self._answered

    def _wanted(self, spec: DirectorSpec) -> Ruleset:
        return ruleset_of(
            spec, self.measured, tracked=self.tracked, own=self.own, entries=self.entries
        )

    async def prepare(self, spec: DirectorSpec) -> None:
        """Prepare the table for the services of *spec*, before they are in the IPVS table.

        New services get SYN cookies later, from :meth:`prune`, because they may have no server
        yet. Raises :class:`OperatorError` if this kernel or its nft lacks a feature; nothing has
        changed then.
        """
        with GC.paused():
            wanted = await asyncio.to_thread(self._wanted, spec)
            async with self._lock:
                if self._nft is None:
                    self._nft = await self._open(wanted)
                if self._nft is None:
                    return
                if self._untried(wanted):
                    await self._probe(self._nft, wanted)
                between = await asyncio.to_thread(union, self._current, wanted)
                await self._become(self._nft, between)
                self._hold_guard()

    async def prune(self, spec: DirectorSpec, serving: AbstractSet[ServiceKey]) -> None:
        """Reduce the table to what *spec* needs, after the IPVS table has changed.

        *serving* are the services that have a real server.
        """
        async with self._lock:
            # Services that got cookies since the change of the IPVS table began keep them.
            self._serving |= serving
            if self._nft is None:
                return
            with GC.paused():
                wanted = await asyncio.to_thread(self._wanted, spec)
                await self._become(self._nft, wanted)
            if not (self._current.services or self._current.cookies.used):
                self._ruleset_guard.release()

    async def follow_firewalls(self, spec: DirectorSpec, *, tracked: bool) -> None:
        """Adjust the table to whether firewalls may filter packets of IPVS by conntrack state.

        Raises :class:`OperatorError`, and then leaves ``tracked`` unchanged so that the next call
        retries.
        """
        before, self.tracked = self.tracked, tracked
        try:
            await self.prepare(spec)
            await self.prune(spec, frozenset())
        except OperatorError:
            self.tracked = before
            raise

    async def withdraw(self, keys: AbstractSet[ServiceKey]) -> None:
        """Switch off SYN cookies for *keys*: they have no real server, or will be removed.

        With cookies their clients would connect and wait. Call it before the IPVS table changes.
        """
        if self._serving & keys:
            self._serving -= keys
            async with self._lock:
                await self._serve()

    async def admit(self, keys: AbstractSet[ServiceKey]) -> None:
        """Switch on SYN cookies for *keys*; call it after the IPVS table has their servers."""
        if keys - self._serving:
            self._serving |= keys
            async with self._lock:
                await self._serve()

    async def changed(self, time_limit: float) -> None:
        """Wait for any change of the ruleset, at most *time_limit* seconds."""
        await self._watch.changed(time_limit)

    def held(self) -> tuple[int, int] | None:
        """Return the held packets of real servers and of clients at take-overs.

        ``None`` if the table does not hold packets.
        """
        if self._nft is None or not self._current.hold.used:
            return None
        with contextlib.suppress(OperatorError), TableReader(numbered(TABLE)) as table:
            servers, clients = map(table.counters().get, self._current.hold.counters())
            if servers is not None and clients is not None:
                return servers, clients
        return None

    async def hook_hold(self, *, is_hooked: bool) -> None:
        """Add or remove the chains that lead packets to the hold. Raises :class:`OperatorError`."""
        async with self._lock:
            old = self._current.hold
            if self._nft is None or old.is_hooked is is_hooked:
                return
            new = replace(old, is_hooked=is_hooked)
            if text := chain_changes(old, new):
                is_known = self._nft.generation() == self._known_generation
                generation = await self._nft.apply(text)
                if is_known:
                    self._known_generation = generation
            self._current = replace(self._current, hold=new)

    async def check_drift(self) -> None:
        """Repair and report changes of the ruleset by other programs.

        A missing table is restored at once. If other programs constantly change their own tables,
        listings of lvskeeper's table take at most :data:`LISTING_SHARE` of the time.
        """
        async with self._lock:
            if self._nft is None:
                return
            await self._serve()
            nft, current, generation = self._nft, self._current, self._nft.generation()
            if generation == self._known_generation:
                return
            started = time.monotonic()
            if not nft.table_is_there():
                await self._resolve_drift(
                    nft, await _differences(current, None), generation, started
                )
                return
            if started < self._next_listing:
                return
        # Outside the lock, so that changes of SYN cookies need not wait for this.
        found = await self._listed(nft, current, started)
        async with self._lock:
            if self._nft is not nft:
                return
            if found and self._current is not current:
                # lvskeeper itself has changed the table during the listing.
                found = await self._listed(nft, self._current, started)
            await self._resolve_drift(nft, found, generation, started)

    async def remove_stale_copy(self) -> None:
        """Remove a daemon's table that came with a restored ruleset, if no table is needed."""
        async with self._lock:
            if self._nft is None and table_handle(numbered(TABLE)):
                with contextlib.closing(Nft()) as nft:
                    # An editable table belongs to `lvskeeper ipvs`, so it stays.
                    if not read_translation(await nft.read(LISTING_TIMEOUT)).editable:
                        await nft.apply(removal())

    async def _listed(self, nft: Nft, current: Ruleset, started: float) -> tuple[str, ...]:
        """Return how the table differs from *current*; if not at all, postpone the next listing."""
        found: tuple[str, ...] = ()
        try:
            with GC.paused():
                # Do not store the listing in a variable, so that it is freed at the end of this
                # block.
                found = await _differences(current, await nft.read(LISTING_TIMEOUT))
        finally:
            if not found:
                now = time.monotonic()
                self._next_listing = now + (now - started) / LISTING_SHARE
        return found

    async def _resolve_drift(
        self, nft: Nft, found: tuple[str, ...], generation: int, started: float
    ) -> None:
        """Record that the table is known up to *generation*, or repair the differences *found*."""
        if not found:
            self._known_generation = generation
            return
        makers = self._watch.makers(self._known_generation)
        with GC.paused():
            text = await asyncio.to_thread(render, self._current)
            self._known_generation = await self._apply(nft, text, self._current)
        took = format_duration(time.monotonic() - started)
        self._emit(events.RulesetRepaired("; ".join(found[:SHOWN]), makers, took))
        self._note_gap(self._current.services)

    def on_services_added(self, keys: Iterable[ServiceKey]) -> None:
        """Record a gap for the UDP services among *keys*, which IPVS lacked until now.

        TCP clients were refused in the meantime, but UDP clients keep sending on the same flow.
        """
        self._note_gap(key for key in keys if key.protocol is Protocol.UDP)

    def _note_gap(self, keys: Iterable[ServiceKey]) -> None:
        self._gaps.update(key for key in keys if self._current.services.get(key, KEEP) != KEEP)
        if self._gaps:
            self.gap_ended.set()

    async def forget_untranslated(self) -> None:
        """Let connections that began in a gap get their LIP with their next packet.

        NAT is decided at a connection's first packet, so these connections would otherwise fail
        until they go idle.
        """
        self.gap_ended.clear()
        gaps, self._gaps = self._gaps, set()
        await asyncio.to_thread(_forget, gaps)

    async def guard(self) -> None:
        """Retry taking the guard, which an earlier IPVS process may have held until now."""
        async with self._lock:
            if self._unguarded and self._nft is not None:
                self._hold_guard()

    async def remove(self) -> None:
        """Remove lvskeeper's tables, even if an earlier IPVS process made them."""
        async with self._lock:
            if self._nft is None:
                self._nft = await self._open(EMPTY)
            if self._nft is not None:
                # Not through _become(), which would keep the hooks of SYN cookies.
                self._known_generation = await self._nft.apply(render(EMPTY))
                self._current, self._serving = EMPTY, frozenset()
                self._emit(events.FullnatApplied(0, 0, 0))
        self.close()

    def close(self) -> None:
        """Close all connections to the kernel; that removes the guard, and keeps the ruleset."""
        self._ruleset_guard.release()
        self._watch.stop()
        if self._nft is not None:
            self._nft.close()
            self._nft = None

    async def _open(self, wanted: Ruleset) -> Nft | None:
        """Return nft if rules are needed, or if an earlier IPVS process has left some."""
        try:
            nft = Nft()
        except OperatorError:
            if wanted.used:
                raise
            return None
        try:
            if wanted.used:
                await self._probe(nft, wanted)
            generation = nft.generation()
            found = await nft.read()
        except OperatorError:
            nft.close()
            raise
        if found is None and not wanted.used:
            nft.close()
            return None
        await self._adopt(wanted, found, generation)
        self._watch.start()
        return nft

    async def _adopt(self, wanted: Ruleset, found: Content | None, generation: int) -> None:
        """Adopt the table *found* if it matches *wanted*; otherwise only its hooks and services."""
        self._current = adopting(EMPTY, found)
        if found is not None:
            self._serving = await asyncio.to_thread(_serving, found)
        adopted = await asyncio.to_thread(self._as_it_is, wanted)
        if not await _differences(adopted, found):
            self._current, self._known_generation = adopted, generation

    def _untried(self, wanted: Ruleset) -> set[_Optional]:
        # An adopted table keeps the hooks of SYN cookies, even if no service has them.
        return (_Optional.of(wanted) | _Optional.of(self._current)) - self._probed

    async def _probe(self, nft: Nft, wanted: Ruleset) -> None:
        """Validate the ruleset with the kernel; omit the optional rules that it refuses."""
        known, untried = self._lacking, self._untried(wanted)
        choices = [
            known.union(omitted)
            for count in range(len(untried) + 1)
            for omitted in combinations(untried, count)
        ]
        reason = ""
        for lacking in choices:
            self._lacking = lacking
            try:
                await nft.check(await asyncio.to_thread(render, self._as_it_is(wanted)))
            except OperatorError as error:
                self._lacking, reason = known, error.message
                if isinstance(error, NftTimeoutError) or lacking == choices[-1]:
                    raise
            else:
                self._probed |= untried
                if _Optional.COOKIES in lacking - known:
                    self._emit(events.TimestampKept(reason))
                return

    def _as_it_is(self, wanted: Ruleset) -> Ruleset:
        """Return *wanted* with the state that is not configured: hooks and serving services."""
        cookies = replace(
            serving_only(wanted, self._serving).cookies,
            hooked=wanted.cookies.used or self._current.cookies.used,
            modern=_Optional.COOKIES not in self._lacking,
            in_flood=self._current.cookies.in_flood,
        )
        hold = replace(wanted.hold.beside(cookies), is_hooked=self._current.hold.is_hooked)
        strips_toa = wanted.strips_toa and _Optional.TOA not in self._lacking
        shares_ports = bool(wanted.pools) and (wanted.shares_ports or self._current.shares_ports)
        return replace(
            wanted, cookies=cookies, hold=hold, strips_toa=strips_toa, shares_ports=shares_ports
        )

    async def _become(self, nft: Nft, requested: Ruleset) -> None:
        """Change the table to *requested*: edit it if its content is known, else replace it."""
        wanted = await asyncio.to_thread(self._as_it_is, requested)
        generation = nft.generation()
        # Another transaction came in between, perhaps that of lvskeeper's guard. Usually it did not
        # change this table.
        certain = generation == self._known_generation or await self._is_known(nft)
        text = await asyncio.to_thread(_transaction, self._current if certain else None, wanted)
        if text is None:
            self._known_generation = generation
            return
        if text:
            generation = await self._apply(nft, text, wanted)
        before, self._known_generation, self._current = self._current, generation, wanted
        if not before.services:  # IPVS may have served without the table while no IPVS process ran
            self._note_gap(wanted.services)
        self._emit(
            events.FullnatApplied(
                len(wanted.services), len(wanted.pools), len(wanted.cookies.proxied)
            )
        )

    async def _apply(self, nft: Nft, text: str, wanted: Ruleset) -> int:
        """Run the transaction to *wanted*; a new table inherits the flood state of the old one.

        Without that state a flood would get through, and clients that answer a cookie would be
        reset.
        """
        if not (wanted.cookies.proxied and text.startswith(removal())):
            return await nft.apply(text)
        answered = await self.answered()
        floods = Floods(self._floods.flooded, dict.fromkeys(self._floods.flooded, COOKIE_TIMEOUT))
        with contextlib.suppress(OperatorError):
            if nft.table_is_there():
                floods = await asyncio.to_thread(read_floods, sent=True)
        generation = await nft.apply(text + floods.commands())
        self._answered = answered
        return generation

    async def _is_known(self, nft: Nft) -> bool:
        """Return whether the table is unchanged; false if it cannot be read."""
        try:
            return not await _differences(self._current, await nft.read(LISTING_TIMEOUT))
        except OperatorError:
            return False

    async def _serve(self) -> None:
        """Update the SYN cookies for ``_serving``, without reading the whole table."""
        if self._nft is None or not self._current.cookies.proxied:
            return
        wanted, text = await asyncio.to_thread(_followed, self._current, self._serving)
        if not text:
            return
        known = self._nft.generation() == self._known_generation
        try:
            generation = await self._nft.apply(text)
        except OperatorError:
            # Another program has changed the table, so replace all of it in one transaction.
            text = await asyncio.to_thread(render, wanted)
            generation = await self._apply(self._nft, text, wanted)
            known = True
        before, after = self._current.cookies.serverless, wanted.cookies.serverless
        self._current = wanted
        if known:
            self._known_generation = generation
        if left := after - before:
            self._emit(events.SynProxyChanged(_in_words(left), "left"))
        if returned := before - after:
            self._emit(events.SynProxyChanged(_in_words(returned), "returned"))

    def _hold_guard(self) -> None:
        cookies = self._current.cookies.used
        if not (self._current.services or cookies):
            return
        try:
            self._ruleset_guard.hold(cookies=cookies)
        except OperatorError as error:
            if not self._unguarded:
                self._emit(events.GuardMissing(error.message))
            self._unguarded = True
        else:
            self._unguarded = False


def _forget(services: AbstractSet[ServiceKey]) -> None:
    with contextlib.suppress(OperatorError), contextlib.closing(ConntrackClient()) as conntrack:
        conntrack.forget_untranslated(services)


def _serving(found: Content) -> frozenset[ServiceKey]:
    return found.serving


def _transaction(current: Ruleset | None, wanted: Ruleset) -> str | None:
    """Return the transaction that changes the table to *wanted*.

    ``None`` if there is nothing to change. If the current table is unknown, it replaces the whole
    table.
    """
    if current is None:
        return render(wanted)
    return None if current == wanted else changes(current, wanted)


def _followed(current: Ruleset, serving: AbstractSet[ServiceKey]) -> tuple[Ruleset, str]:
    """Return *current* with cookies only for *serving*, and the transaction for that, if any."""
    wanted = serving_only(current, serving)
    if wanted.cookies.serverless == current.cookies.serverless:
        return current, ""
    return wanted, serving_changes(current.cookies, wanted.cookies)


async def _differences(wanted: Ruleset, found: Content | None) -> tuple[str, ...]:
    """Compare in a thread: 5,000 services have 20,000 elements."""
    return await asyncio.to_thread(differences_from, wanted, found)


def _in_words(keys: AbstractSet[ServiceKey]) -> str:
    more = len(keys) - SHOWN
    return ", ".join(map(str, nsmallest(SHOWN, keys))) + (f" and {more} more" if more > 0 else "")
