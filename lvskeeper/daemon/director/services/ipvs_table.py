"""Keeps the kernel's IPVS table as desired: reconciles, verifies, repairs drift.

Differences are always computed from a fresh dump of the kernel, never from an earlier state.
"""

import asyncio
import errno
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import AbstractContextManager, nullcontext
from itertools import cycle, islice
from typing import Final, NamedTuple, assert_never, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.ipvs.desired import render_entry
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.diff import diff
from lvskeeper.core.ipvs.expiry import (
    ANY_DELETION,
    keeping_deleted,
    plan_expiry,
    revives_templates,
    services_of_expiry,
)
from lvskeeper.core.ipvs.operation import (
    AddDest,
    AddLocal,
    AddService,
    DelDest,
    DelLocal,
    DelService,
    Operation,
    SetDest,
    SetService,
)
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Forward,
    Service,
    ServiceKey,
    Table,
)
from lvskeeper.daemon.director.services.rejected_changes import RejectedChanges
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.kernel.ipvs.client import LOOKUPS, Failure, IpvsClient, LostReplyError
from lvskeeper.kernel.ipvs.local_marks import wrong_local_marks
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, TEMPLATES, read_number, switched_on
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration
lazy from lvskeeper.daemon.director.services.reply_watch import ReplyWatch

SLICE: Final = 256
"""Operations per send; the event loop runs between two slices (5 to 10 ms)."""

DRIFT_PART: Final = 5000
"""Real servers that one drift check reads; a bigger table is split over several checks."""
DRIFT_PARTS: Final = 6
"""Most parts of a table, because the reply watch must read each busy service every 2.5 s."""
QUIET_ROUNDS: Final = 3
"""With DRIFT_PARTS parts, a service without traffic is read only once in this many rounds."""
DUMP_COST: Final = 10
"""The cost of dumping a service, as a number of real servers."""

SHOWN: Final = 3
"""Most repairs that one event describes."""


EXPIRY_DELAY: Final = 0.2
"""Seconds for the kernel to go through its connections; it does not report the end."""

LOST: Final = errno.ETIMEDOUT
"""Error number of a change without an answer from the kernel: it may have been made."""


_OF_SERVICES: Final = (AddService, SetService, DelService)
_KINDS: Final[Mapping[type[Operation], str]] = {
    AddService: "services added",
    SetService: "services changed",
    DelService: "services removed",
    AddDest: "real servers added",
    SetDest: "real servers changed",
    DelDest: "real servers removed",
    AddLocal: "local addresses added",
    DelLocal: "local addresses removed",
}


@final
class Outcome(Struct, frozen=True):
    """The result of a reconciliation."""

    operations: int
    refused: int
    kinds: Mapping[str, int] = field(default_factory=dict)
    """Number of operations by kind."""


class _Hashes(NamedTuple):
    """The hashes of a service's dump, with and without its counters."""

    whole: int
    settings: int
    quiet: bool = False
    """Whether the dump was identical to the previous one."""


class _Done(NamedTuple):
    """The result of sending changes."""

    sent: Sequence[Operation]
    """The operations sent; after a second comparison, without the failures of the first attempt."""
    failures: Sequence[Failure]
    """What the kernel refused in the end."""
    drift: AbstractSet[Operation]
    """The operations in *sent* that repair changes by other programs."""


@final
class IpvsTable:
    """The only writer of this director's IPVS table."""

    def __init__(
        self,
        client: IpvsClient,
        emit: Emit,
        reject_filter: AbstractContextManager[object] = nullcontext(),  # noqa: B008 - no state
    ) -> None:
        """*reject_filter* is active while a service changes its scheduler and so has none."""
        self._client = client
        self._emit = emit
        self._reject_filter = reject_filter
        self._desired: dict[ServiceKey, Entry] = {}
        self._removing: set[ServiceKey] = set()
        self._unsynced: set[ServiceKey] = set()
        """Services whose desired state has changed since the last :meth:`sync`."""
        self._rejected = RejectedChanges()
        self._lock = asyncio.Lock()
        self._parts: list[list[ServiceKey]] = []
        """What the next drift checks read."""
        self._rounds = cycle(range(QUIET_ROUNDS))
        self._verified_hashes: dict[ServiceKey, _Hashes] = {}
        """The hashes of the last dump of each service whose real servers were as desired."""
        self.blocked: Mapping[str, Mapping[DestKey, str]] = {}
        """By virtual server: the real servers that this director keeps clients from, and why."""
        self.replies: ReplyWatch | None = None
        """Reads the counters in the dumps of :meth:`check_drift`."""
        self.awaited: Callable[[], Mapping[ServiceKey, Iterable[Destination]]] = dict
        """Returns servers whose connections must outlast an expiry, if their service is gone."""
        self.on_expiry: Callable[[], None] = lambda: None
        """Called when the kernel drops the connections of removed servers."""
        self.on_change: Callable[[], None] = lambda: None
        """Is called after changes were sent to the kernel."""
        self.on_added: Callable[[Iterable[ServiceKey]], None] = lambda _: None
        """Is called with the services that were added, also in a repair."""
        self.repairs = 0
        """Total of operations that repaired changes by other programs."""

    @property
    def client(self) -> IpvsClient:
        """The IPVS client, for uses other than services, such as sync daemons."""
        return self._client

    @property
    def traits(self) -> Traits:
        """The features of the kernel's dialect."""
        return self._client.traits

    @property
    def owned(self) -> frozenset[ServiceKey]:
        """The IPVS process's services: in the kernel, about to be added, or about to be removed."""
        return frozenset(self._desired.keys() | self._removing)

    @property
    def desired(self) -> dict[ServiceKey, Entry]:
        """The services as the kernel should have them; only :meth:`want` may change them."""
        return self._desired

    def is_pending(self, key: ServiceKey) -> bool:
        """Return whether :meth:`sync` has yet to begin with the last change of a service."""
        return key in self._unsynced

    def refused(self, keys: Iterable[ServiceKey]) -> tuple[str, ...]:
        """Return the changes of *keys* that the kernel refuses, each with the reason."""
        return self._rejected.reasons(keys)

    @property
    def refuses(self) -> bool:
        """Whether the kernel refuses any change."""
        return bool(self._rejected.services)

    def absent(self, virtual: VirtualServerSpec) -> dict[DestKey, str]:
        """Return the servers that no service of *virtual* has because the kernel refuses them.

        They are indexed by their configured key; the value is the reason.
        """
        if self._rejected.services.isdisjoint(virtual.keys):
            return {}
        absent = [(key, self._rejected.absent(key)) for key in virtual.keys]
        found = {}
        for server in virtual.servers:
            reasons = [
                lack if isinstance(lack, str) else lack.get(server.key_in(key), "")
                for key, lack in absent
            ]
            if all(reasons):
                found[DestKey(server.address, server.port)] = reasons[0]
        return found

    def unserved(self, keys: AbstractSet[ServiceKey]) -> set[ServiceKey]:
        """Return the *keys* that have no real server because the kernel refuses the changes."""
        return {key for key in self._rejected.services & keys if self._is_unserved(key)}

    def _is_unserved(self, key: ServiceKey) -> bool:
        refused = self._rejected.of(key)
        wanted = self._desired[key].destinations.values()
        missing = {item.destination.key for item in refused if isinstance(item, AddDest)}
        absent = any(isinstance(item, AddService) for item in refused)
        return absent or all(item.key in missing for item in wanted if item.weight)

    def want(self, entries: Mapping[ServiceKey, Entry]) -> None:
        """Set the desired state of the services in *entries*; :meth:`sync` applies it."""
        self._unsynced.update(entries)  # `|= keys()` would copy the whole set, for each service
        # With expire_nodest_conn, do not reorder servers: the kernel would end connections whose
        # packets arrive while their server is out of the table.
        ends = any(entry.ordered for entry in entries.values()) and read_number(EXPIRE_NODEST) == 1
        for key, entry in entries.items():
            rendered = render_entry(entry, self.traits)
            if ends:
                rendered = replace(rendered, ordered=False)
            self._desired[key] = rendered
            self._removing.discard(key)
            self._verified_hashes.pop(key, None)

    def forget(self, keys: Iterable[ServiceKey]) -> None:
        """Schedule the removal of *keys*, which must be owned; :meth:`sync` applies it."""
        removed = set(keys)
        self._unsynced |= removed
        self._removing |= removed
        self._rejected.forget(removed)
        for key in removed:
            self._desired.pop(key, None)
            self._verified_hashes.pop(key, None)

    async def read(
        self,
        keys: AbstractSet[ServiceKey],
        services: Mapping[ServiceKey, Service] | None = None,
    ) -> dict[ServiceKey, Entry]:
        """Return the *keys* that the kernel has, without blocking the event loop.

        *services* is the result of a recent dump, if there is one.
        """
        return await self._entries((await self._existing(keys, services)).values())

    async def foreign(self) -> set[ServiceKey]:
        """Return the kernel's services that are not owned."""
        return (await self._services()).keys() - self.owned

    async def sync(self, keys: AbstractSet[ServiceKey] | None = None) -> Outcome:
        """Apply the desired state of *keys*; by default apply all changes and verify the result.

        By default, all services are also compared with the kernel's. The real servers of unchanged
        services are left to :meth:`check_drift`, which compares them continuously. With *keys*,
        changes that the kernel refused before wait until their retry is due.
        """
        async with self._lock:
            services, chosen = None, keys or set()
            if keys is None:
                services = await self._services()
                chosen = self._unsynced | self._removing | self._rejected.services
                chosen |= await self._changed_services(services)
            self._unsynced -= chosen
            try:
                return await self._sync(chosen, services, everything=keys is None)
            except BaseException:
                self._unsynced |= chosen
                raise

    async def _sync(
        self,
        chosen: AbstractSet[ServiceKey],
        services: Mapping[ServiceKey, Service] | None,
        *,
        everything: bool,
    ) -> Outcome:
        actual = await self.read(chosen, services)
        operations = await self._compare(chosen, actual)
        done = await self._carry_out(chosen, operations, respect_backoff=not everything)
        kinds = {_KINDS[kind]: count for kind, count in Counter(map(type, done.sent)).items()}
        if everything and not done.failures:
            self._removing -= chosen - actual.keys()
            # Verify only the changed services: the others were just read, and the next drift check
            # comes soon.
            if differing := await self._differing({operation.service for operation in operations}):
                # Another program has written to the table meanwhile.
                again = await self._compare(differing, await self.read(differing))
                done = await self._carry_out(differing, again)
        return Outcome(sum(kinds.values()), len(done.failures), kinds)

    async def check_drift(self) -> set[ServiceKey]:
        """Repair and report changes by other programs; retry refused changes.

        Returns the services for which the kernel no longer refuses any change.
        """
        async with self._lock:
            started = time.monotonic()
            refused = set(self._rejected.services)
            self._parts = self._parts or self._divide()
            suspects = await self._changed_servers(self._parts.pop())
            services: dict[ServiceKey, Service] = {}
            # A flush of the table shows in any part. So after a difference, check the services of
            # all parts.
            if not self._parts or suspects - refused:
                services = await self._own_services()
                suspects |= await self._changed_services(services)
            suspects |= self._removing | refused
            actual = await self.read(suspects, services)
            self._removing -= suspects - actual.keys()
            # Leave out services whose desired state has changed: their sync() waits for the lock.
            suspects -= self._unsynced
            operations = await self._compare(suspects, actual)
            done = await self._carry_out(suspects, operations, respect_backoff=True, drifts=True)
            failed = {failure.operation for failure in done.failures}
            repaired = [item for item in done.sent if item in done.drift and item not in failed]
            self.repairs += len(repaired)
            if repaired:
                took = format_duration(time.monotonic() - started)
                self._emit(events.DriftRepaired(len(repaired), _in_words(repaired), took))
            return refused - self._rejected.services

    async def expire(self, failed: AbstractSet[tuple[ServiceKey, DestKey]], idle: Table) -> None:
        """Make the kernel forget the connections of *failed*; see :func:`plan_expiry`.

        Raises :class:`OperatorError`.
        """
        async with self._lock:
            keys = services_of_expiry(self._desired, idle, failed)
            # The kernel may still have a server that an unsynced service no longer wants.
            keys |= idle.keys() & self._unsynced & self._desired.keys()
            rendered = {key: render_entry(idle[key], self.traits) for key in keys}
            steps = plan_expiry(await self.read(keys), rendered, failed)
            has_removed = any(key not in self._desired for key, _ in failed)
            if not (steps.deleting or has_removed):
                return
            after = [step for step in steps.after if not self._adds_unwanted(step)]
            gone = {key: it for key, it in self.awaited().items() if key not in self._desired}
            taken = await self.read(gone.keys()) if gone else {}
            adding, removing = keeping_deleted(
                {key: gone[key] for key in gone.keys() - taken.keys()}
            )
            after += removing
            revives = revives_templates(self._desired, steps.before)
            with (
                self._reject_filter if steps.rejects or adding else nullcontext(),
                switched_on(TEMPLATES.name)
                if revives and read_number(TEMPLATES.name) == 0
                else nullcontext(),
            ):
                try:
                    await self._apply([*steps.before, *adding], set(adding))
                    # No other task may see the sysctl in this state.
                    with switched_on(EXPIRE_NODEST):
                        self._client.apply(steps.deleting or ANY_DELETION)
                    self.on_expiry()
                    self.on_change()
                    await asyncio.sleep(EXPIRY_DELAY if after else 0)
                finally:
                    await self._apply(after, set(removing))

    def _adds_unwanted(self, step: Operation) -> bool:
        if not isinstance(step, AddDest):
            return False
        entry = self._desired.get(step.service)  # a reload may just have removed it
        return entry is None or step.destination.key not in entry.destinations

    async def _own_services(self) -> dict[ServiceKey, Service]:
        """Return the services of a dump, with all owned ones that the kernel has."""
        services = await self._services()
        return services | await self._find(self.owned - services.keys())

    async def _changed_services(self, services: Mapping[ServiceKey, Service]) -> set[ServiceKey]:
        """Return the keys whose service differs from *services* in the kernel."""
        differing = set()
        time_slice = TimeSlice()
        for key, entry in list(self._desired.items()):
            if services.get(key) != entry.service:
                differing.add(key)
            await time_slice.yield_if_used()
        return differing

    def _divide(self) -> list[list[ServiceKey]]:
        size = sum([DUMP_COST + len(entry.destinations) for entry in self._desired.values()])
        count, keys = min(1 + size // DRIFT_PART, DRIFT_PARTS), list(self._desired)
        due = keys
        if count == DRIFT_PARTS:
            quiet = {key for key, hashes in self._verified_hashes.items() if hashes.quiet}
            quiet.difference_update(keys[next(self._rounds) :: QUIET_ROUNDS])
            due = [key for key in keys if key not in quiet]
        return [due[first::count] or keys[:1] for first in range(count)]  # each must show a flush

    async def _changed_servers(self, keys: Iterable[ServiceKey]) -> set[ServiceKey]:
        """Return the *keys* whose real servers or local addresses are not as desired."""
        differing: set[ServiceKey] = set()
        time_slice, client, replies = TimeSlice(), self._client, self.replies
        for key in keys:
            if (wanted := self._desired.get(key)) is None:
                continue
            dump = client.dump_destinations(key)
            whole, verified = hash(dump), self._verified_hashes.get(key)
            if verified is not None and verified.whole == whole:  # not even a counter has changed
                self._verified_hashes[key] = _Hashes(whole, verified.settings, quiet=True)
            else:
                counted = replies is None or replies.read(key, dump)
                settings = client.fingerprint(dump)
                known = verified is not None and verified.settings == settings
                if not known and self._differs(key, client.entry(wanted.service, dump)):
                    differing.add(key)
                elif settings is not None:
                    self._verified_hashes[key] = _Hashes(whole if counted else 0, settings)
            await time_slice.yield_if_used()
        return differing

    async def _differing(self, keys: AbstractSet[ServiceKey]) -> set[ServiceKey]:
        """Return the *keys* that the kernel does not have as desired.

        It reads one service at a time, because Python would not return the megabytes of a whole
        table to the system.
        """
        services = await self._existing(keys)
        self._removing -= keys - services.keys()
        differing = set()
        time_slice = TimeSlice()
        for key in keys:
            if self._differs(key, self._client.entry(services[key]) if key in services else None):
                differing.add(key)
            await time_slice.yield_if_used()
        return differing

    def _differs(self, key: ServiceKey, entry: Entry | None) -> bool:
        """Return whether *entry*, which the kernel has for *key*, is wrong."""
        actual = {} if entry is None else {key: entry}
        wanted = self._desired.get(key)
        if wanted is not None and not wanted.ordered and actual.get(key) == wanted:
            return False  # the usual case; a full diff is slower
        return bool(self._differences({key}, actual))

    async def _existing(
        self, keys: AbstractSet[ServiceKey], services: Mapping[ServiceKey, Service] | None = None
    ) -> dict[ServiceKey, Service]:
        """Return the services of *keys* in the kernel; for *services*, see :meth:`read`."""
        if services is None:
            few = 2 * len(keys) <= len(self._desired)
            services = {} if few else await self._services()
        found = {key: services[key] for key in keys & services.keys()}
        return found | await self._find(keys - found.keys())

    async def _services(self) -> dict[ServiceKey, Service]:
        """Return the services of a dump, which may lack some; see :meth:`IpvsClient.find`."""
        found = {}
        time_slice = TimeSlice()
        for service in self._client.each_service():
            found[service.key] = service
            await time_slice.yield_if_used()
        return found

    async def _find(self, keys: Iterable[ServiceKey]) -> dict[ServiceKey, Service]:
        """Return the *keys* that exist, by direct lookup instead of a dump."""
        found = {}
        time_slice = TimeSlice()
        rest = iter(keys)
        while chunk := list(islice(rest, LOOKUPS)):
            found.update(self._client.find(chunk))
            await time_slice.yield_if_used()
        return found

    async def _entries(self, services: Iterable[Service]) -> dict[ServiceKey, Entry]:
        """Return *services* with their destinations and local addresses."""
        found = {}
        time_slice = TimeSlice()
        for service in services:
            found[service.key] = self._client.entry(service)
            await time_slice.yield_if_used()
        return found

    async def _compare(self, keys: AbstractSet[ServiceKey], actual: Table) -> list[Operation]:
        """Return the differences; a big table is compared in a thread."""
        if len(keys) <= SLICE:
            return self._differences(keys, actual)
        return await asyncio.to_thread(self._diff, self._chosen(keys), actual, keys)

    def _differences(self, keys: AbstractSet[ServiceKey], actual: Table) -> list[Operation]:
        return self._diff(self._chosen(keys), actual, keys)

    def _diff(
        self, desired: Table, actual: Table, keys: AbstractSet[ServiceKey]
    ) -> list[Operation]:
        remote = wrong_local_marks(actual) if self.traits.native_fullnat else frozenset()
        return diff(desired, actual, keys, remote, reorder=True)

    def _chosen(self, keys: AbstractSet[ServiceKey]) -> dict[ServiceKey, Entry]:
        return {key: entry for key in keys if (entry := self._desired.get(key)) is not None}

    async def _carry_out(
        self,
        keys: AbstractSet[ServiceKey],
        operations: Sequence[Operation],
        *,
        respect_backoff: bool = False,
        drifts: bool = False,
    ) -> _Done:
        """Apply *operations*, all missing changes of *keys*; compare again after a failure.

        With *respect_backoff*, refused changes that are not due yet are skipped. With *drifts*,
        repairs of changes by other programs are not reported one by one.
        """
        now = time.monotonic()
        sent = [
            item for item in operations if not respect_backoff or self._rejected.is_due(item, now)
        ]
        waiting = set(operations) - set(sent) if len(sent) < len(operations) else set()
        drift = self._drift(sent) if drifts else set()
        failures = await self._apply(sent, drift)
        if failures:
            touched = {failure.operation.service for failure in failures}
            again = await self._compare(touched, await self.read(touched))
            again = [item for item in again if item not in waiting]
            lost = any(failure.errno == LOST for failure in failures)
            # If the table is unchanged, repeating the same operations would fail, too.
            failed = {failure.operation for failure in failures}
            if lost or set(again) != failed:
                # Another program may have removed a service while its real servers were compared.
                drift |= self._drift(again) if drifts else set()
                sent = [item for item in sent if item not in failed] + again
                failures = await self._apply(again, drift)
        for event in self._rejected.update(keys, waiting, failures, now):
            self._emit(event)
        return _Done(sent, failures, drift)

    def _drift(self, operations: Iterable[Operation]) -> set[Operation]:
        """Return the *operations* that repair changes by other programs."""
        return {
            operation
            for operation in operations
            if operation.service not in self._removing
            and not self._rejected.covers(operation)
            and not _corrects_local_mark(operation)
        }

    async def _apply(
        self, operations: Sequence[Operation], quiet: AbstractSet[Operation]
    ) -> list[Failure]:
        # Scheduler changes come last and are sent one by one, because each takes the kernel as long
        # as a whole slice.
        steady = next(
            (at for at, operation in enumerate(operations) if _reschedules(operation)),
            len(operations),
        )
        failures: list[Failure] = []
        for start in range(0, steady, SLICE):
            part = operations[start : min(start + SLICE, steady)]
            failures += await self._send(part, quiet)
        if steady < len(operations):
            with self._reject_filter:
                for operation in operations[steady:]:
                    failures += await self._send((operation,), quiet)
        return failures

    async def _send(
        self, part: Sequence[Operation], quiet: AbstractSet[Operation]
    ) -> list[Failure]:
        """Apply one slice, and let the event loop run."""
        try:
            failures = self._client.apply(part)
        except LostReplyError as error:
            failures = [Failure(item, LOST, error.message) for item in part]
        self.on_change()
        has_removed = any(isinstance(item, (DelDest, DelService)) for item in part)
        if has_removed and read_number(EXPIRE_NODEST):
            self.on_expiry()
        # Destinations change with health, which has its own events.
        reported = [item for item in part if isinstance(item, _OF_SERVICES)]
        self.on_added(item.service for item in reported if isinstance(item, AddService))
        failed = {failure.operation for failure in failures}
        self._report(item for item in reported if item not in failed and item not in quiet)
        await asyncio.sleep(0)
        return failures

    def _report(self, operations: Iterable[AddService | SetService | DelService]) -> None:
        for operation in operations:
            match operation:
                case AddService(service=key):
                    self._emit(events.ServiceAdded(str(key)))
                case SetService(service=key):
                    self._emit(events.ServiceChanged(str(key), str(operation)))
                case DelService(service=key):
                    self._emit(events.ServiceRemoved(str(key)))
                case _:
                    assert_never(operation)


def _corrects_local_mark(operation: Operation) -> bool:
    """Return whether *operation* repairs a value set by the kernel; see ``local_marks``."""
    return isinstance(operation, SetDest) and operation.previous.forward is Forward.LOCAL


def _reschedules(operation: Operation) -> bool:
    return type(operation) is SetService and operation.reschedules


def _in_words(operations: Sequence[Operation]) -> str:
    shown = "; ".join(str(operation) for operation in operations[:SHOWN])
    more = len(operations) - SHOWN
    return f"{shown}; and {more} more" if more > 0 else shown
