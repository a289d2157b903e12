"""Reads this kernel's IPVS table, and changes it by operations."""

import errno
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice
from pathlib import Path
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.ipvs.codec.decode import (
    EST_TIMEOUT,
    ServiceReader,
    has_attribute,
    read_local_address,
)
from lvskeeper.core.ipvs.codec.decode_control import (
    DestinationStatsReader,
    read_daemon,
    read_info,
    read_service_counters,
    read_timeouts,
)
from lvskeeper.core.ipvs.codec.decode_dump import DestinationReader
from lvskeeper.core.ipvs.codec.encode import DialectError, Encoder
from lvskeeper.core.ipvs.codec.family import FamilyReply, family_request, parse_family
from lvskeeper.core.ipvs.dialect import MAINLINE, TRAITS, Dialect, Traits, probe
from lvskeeper.core.ipvs.kernel_info import (
    DestinationStats,
    Info,
    LocalAddressStats,
    ServiceStats,
    SyncDaemon,
    SyncState,
    Timeouts,
)
from lvskeeper.core.ipvs.operation import Operation
from lvskeeper.core.ipvs.types import Destination, DestKey, Entry, Service, ServiceKey
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.ipvs.errors import explain
from lvskeeper.kernel.netlink.channel import (
    NetlinkChannel,
    NetlinkError,
    NetlinkLostError,
    Part,
    SocketFactory,
    open_socket,
)
from lvskeeper.kernel.system.container import cannot_have, is_unprivileged
from lvskeeper.units import Address

type Dump = tuple[bytes, ...]
"""The datagrams with the destinations of a service."""
DUMP_SEQUENCE: Final = 1 << 31
"""All destination dumps, and no other request, use this number, so equal dumps have equal bytes."""

BATCH: Final = 1_000
"""Requests per send; the kernel handles them all before the send returns."""
LOOKUPS: Final = 64
"""Services that are looked up per send: the replies fit into every socket buffer."""
MODPROBE_TIMEOUT: Final = 30.0
SYSCTLS: Final = Path("/proc/sys/net/ipv4/vs")


@final
class LostReplyError(OperatorError):
    """The kernel did not answer: read the table to find out whether the request was executed."""

    def __init__(self, what: str, error: NetlinkLostError) -> None:
        super().__init__(
            f"{what}: no answer from the kernel ({error})",
            status=ExitStatus.KERNEL,
            hint="lvskeeper reads the table again before the next attempt.",
        )


@final
class Failure(Struct, frozen=True):
    """An operation that the kernel refused, with the reason and a remedy."""

    operation: Operation
    errno: int
    reason: str

    @property
    def message(self) -> str:
        """The operation and the reason in one line."""
        return f"cannot {self.operation}: {self.reason}"


def load_module() -> None:
    """Load ip_vs; the next lookup of the netlink family shows whether that worked."""
    try:
        subprocess.run(
            ["modprobe", "-q", "ip_vs"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            timeout=MODPROBE_TIMEOUT,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return


def sysctl_names() -> frozenset[str]:
    """Return the names in ``/proc/sys/net/ipv4/vs``, none if it does not exist."""
    try:
        return frozenset(path.name for path in SYSCTLS.iterdir())
    except OSError:
        return frozenset()


@final
class IpvsClient:
    """One kernel's IPVS, in the network namespace of the thread that calls :meth:`open`.

    Every method raises :class:`~lvskeeper.errors.OperatorError` if the kernel does not answer or
    refuses the whole request.
    """

    def __init__(
        self,
        factory: SocketFactory = open_socket,
        *,
        load: Callable[[], None] = load_module,
        sysctls: Callable[[], AbstractSet[str]] = sysctl_names,
    ) -> None:
        self._channel: Final = NetlinkChannel(factory)
        self._load: Final = load
        self._sysctls: Final = sysctls
        self._encoder: Encoder | None = None
        self._services = ServiceReader(MAINLINE)
        self._destinations = DestinationReader(MAINLINE)
        self._stats: Final = DestinationStatsReader()

    @property
    def traits(self) -> Traits:
        """The features of this kernel's IPVS; known after :meth:`open`."""
        return self._ready().traits

    @property
    def dialect(self) -> Dialect:
        """The dialect of this kernel; known after :meth:`open`."""
        return self.traits.dialect

    def open(self) -> None:
        """Find the netlink family, load ip_vs if it is missing, and probe the dialect.

        Changes no tables. Raises ``UNSUPPORTED`` if the kernel has no IPVS.
        """
        family = self._family()
        if family is None:
            self._load()
            family = self._family()
        if family is None:
            if is_unprivileged():  # the module would not help
                raise cannot_have("IPVS", ExitStatus.UNSUPPORTED)
            raise OperatorError(
                "this kernel has no IPVS",
                status=ExitStatus.UNSUPPORTED,
                hint="Load the module with `modprobe ip_vs`, or boot a kernel that has it.",
            )
        traits = self._probe(family)
        self._encoder = Encoder(family.number, traits)
        self._services = ServiceReader(traits)
        self._destinations = DestinationReader(traits)
        if is_unprivileged():
            # Anyone may look the family up. Meet the refusal before a caller changes sysctls.
            self._dump("services", Encoder.dump_services)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def services(self) -> dict[ServiceKey, Service]:
        """Return all services, from one dump. Services of unknown protocols are left out."""
        return {service.key: service for service in self.each_service()}

    def each_service(self) -> Iterator[Service]:
        """Return the services of :meth:`services`, each decoded when the iterator reaches it.

        The dump is complete on return, so the client can be used for other requests during the
        iteration.
        """
        sequence = self._channel.sequence()
        try:
            parts = self._channel.dump(self._ready().dump_services(sequence), sequence)
        except NetlinkError as error:
            if error.number != errno.ENOENT:
                raise _refused("services", error) from error
            # The module was loaded again, so its family has another number now.
            self.open()
            parts = self._dump("services", Encoder.dump_services)
        except NetlinkLostError as error:
            raise LostReplyError("services", error) from error
        read = self._services.read
        return (service for part in parts if (service := read(*part)) is not None)

    def destinations(self, key: ServiceKey, dump: Dump | None = None) -> dict[DestKey, Destination]:
        """Return the destinations of a service, none if it does not exist; from *dump*, if any."""
        dump = dump or self.dump_destinations(key)
        return self._destinations.read(dump, DUMP_SEQUENCE, key.family)

    def dump_destinations(self, key: ServiceKey) -> Dump:
        """Return the destinations of a service without decoding them."""
        request = self._ready().dump_destinations(key, DUMP_SEQUENCE)
        try:
            return tuple(self._channel.dump_datagrams(request, DUMP_SEQUENCE))
        except NetlinkError as error:
            raise _refused(f"destinations of {key}", error) from error
        except NetlinkLostError as error:
            raise LostReplyError(f"destinations of {key}", error) from error

    def fingerprint(self, dump: Dump) -> int | None:
        """Return a hash of what :meth:`entry` reads from *dump*; ``None`` if there is none."""
        if self.traits.native_fullnat:
            return None  # the local addresses are in another dump
        return self._destinations.fingerprint(dump)

    def local_address_stats(self, key: ServiceKey) -> list[LocalAddressStats]:
        """Return local addresses with their use; empty if the dialect has none."""
        if not self.traits.native_fullnat:
            return []
        sequence = self._channel.sequence()
        request = self._ready().dump_local_addresses(key, sequence)
        parts = self._dump_parts("local addresses of", request, sequence, key)
        return [read_local_address(*part, key.family) for part in parts]

    def local_addresses(self, key: ServiceKey) -> frozenset[Address]:
        """Return the local addresses of a service; empty if the dialect has none."""
        return frozenset(stats.address for stats in self.local_address_stats(key))

    def entry(self, service: Service, dump: Dump | None = None) -> Entry:
        """Return *service* with its destinations, from *dump* or a new one, and local addresses."""
        key = service.key
        return Entry(service, self.destinations(key, dump), self.local_addresses(key))

    def find(self, keys: Iterable[ServiceKey]) -> dict[ServiceKey, Service]:
        """Return the services of *keys* that exist; looks up each one.

        A dump may miss services: Linux 7.2 does not report a resize of its table during the dump.
        """
        found = {}
        rest = iter(keys)
        while chunk := list(islice(rest, LOOKUPS)):
            found.update(self._find(chunk))
        return found

    def table(self, keys: AbstractSet[ServiceKey] | None = None) -> dict[ServiceKey, Entry]:
        """Return the whole table, or only the services in *keys*; one dump, and one per service."""
        services = self.services()
        if keys is not None:
            services = {key: service for key, service in services.items() if key in keys}
            services |= self.find(keys - services.keys())
        return {key: self.entry(service) for key, service in services.items()}

    def apply(self, operations: Sequence[Operation], *, batch: int = BATCH) -> list[Failure]:
        """Execute *operations* in order, *batch* of them per send; return the refused ones.

        A refused operation does not stop the ones after it. Operations that the kernel's dialect
        would silently ignore are not sent, and count as refused.
        """
        failures: list[Failure] = []
        rest = iter(operations)
        while chunk := list(islice(rest, batch)):
            failures += self._apply(chunk)
        return failures

    def info(self) -> Info:
        """Return version and size of the connection table."""
        return read_info(*self._call("version", Encoder.info))

    def timeouts(self) -> Timeouts:
        """Return the connection timeouts."""
        return read_timeouts(*self._call("timeouts", Encoder.timeouts))

    def set_timeouts(self, timeouts: Timeouts) -> None:
        """Set the connection timeouts; a value of 0 leaves that timeout unchanged."""
        self._command(
            "set timeouts", lambda encoder, sequence: encoder.set_timeouts(timeouts, sequence)
        )

    def zero(self, key: ServiceKey | None = None) -> None:
        """Zero the counters of one service or of all. Raises ``UNSUPPORTED`` on fork v3."""
        if not self.traits.zero:
            raise OperatorError(
                "this kernel cannot zero its counters", status=ExitStatus.UNSUPPORTED
            )
        what = f"zero the counters of {key}" if key else "zero all counters"
        self._command(what, lambda encoder, sequence: encoder.zero(sequence, key))

    def flush(self) -> None:
        """Delete every service, of any program. For laboratories; the daemon never does it."""
        self._command("flush the table", Encoder.flush)

    def stats(self, key: ServiceKey) -> ServiceStats:
        """Return the counters of a service and of its destinations."""
        part = self._call(
            f"counters of {key}", lambda encoder, sequence: encoder.get_service(key, sequence)
        )
        return ServiceStats(key, read_service_counters(*part), self.destination_stats(key))

    def destination_stats(self, key: ServiceKey) -> tuple[DestinationStats, ...]:
        """Return connections and counters of the destinations of a service; one dump."""
        return tuple(self._dump_stats(key))

    def connection_counts(self, key: ServiceKey) -> Iterator[tuple[DestKey, int, int]]:
        """Return each destination's active and inactive connections; iterating decodes a dump."""
        return ((stats.key, stats.active, stats.inactive) for stats in self._dump_stats(key))

    def _dump_stats(self, key: ServiceKey) -> Iterator[DestinationStats]:
        return self._stats.read(self.dump_destinations(key), DUMP_SEQUENCE, key.family)

    def start_daemon(self, daemon: SyncDaemon) -> None:
        """Start a connection-synchronisation daemon."""
        what = f"start the {daemon.state.name.lower()} sync daemon on {daemon.interface}"
        self._command(what, lambda encoder, sequence: encoder.start_daemon(daemon, sequence))

    def stop_daemon(self, state: SyncState) -> None:
        """Stop the sync daemon of one direction.

        If the kernel's thread is stopped before it ever ran, the command ends with EINTR, and
        netlink sends no reply (``netlink_rcv_skb``). So a second request, which changes nothing,
        asks for the acknowledgement.
        """
        what = f"stop the {state.name.lower()} sync daemon"
        encoder = self._ready()
        number, last = self._channel.sequence(), self._channel.sequence()
        stop, keep = encoder.stop_daemon(state, number), encoder.set_timeouts(Timeouts(), last)
        try:
            failed = self._channel.batch(stop + keep, last)
        except NetlinkLostError as error:
            raise LostReplyError(what, error) from error
        if number in failed:
            raise _refused(what, NetlinkError(failed[number]))

    def daemons(self) -> list[SyncDaemon]:
        """Return the running sync daemons."""
        return [read_daemon(*part) for part in self._dump("sync daemons", Encoder.dump_daemons)]

    def _ready(self) -> Encoder:
        if self._encoder is None:
            raise RuntimeError("call open() first")
        return self._encoder

    def _family(self) -> FamilyReply | None:
        sequence = self._channel.sequence()
        try:
            parts = _twice(lambda: self._channel.call(family_request(sequence), sequence))
        except NetlinkError as error:
            if error.number == errno.ENOENT:
                return None
            raise _refused("look up IPVS", error) from error
        except NetlinkLostError as error:
            raise LostReplyError("look up IPVS", error) from error
        return parse_family(*parts[0]) if parts else None

    def _probe(self, family: FamilyReply) -> Traits:
        """Return the dialect's traits, found from commands and sysctls and, if needed, a dump."""
        dialect = probe(family.operations, sysctls=self._sysctls())
        if dialect is Dialect.MAINLINE:
            return TRAITS[dialect]
        self._encoder = Encoder(family.number, TRAITS[dialect])
        if dialect is Dialect.FORK_V2:
            parts = self._dump("services", Encoder.dump_services)
            seen = any(has_attribute(*part, EST_TIMEOUT) for part in parts)
            dialect = probe(family.operations, established_seen=seen)
        traits = TRAITS[dialect]
        if not traits.established_timeout:
            return traits
        return replace(traits, established_default=self.timeouts().tcp)

    def _apply(self, operations: Sequence[Operation]) -> list[Failure]:
        encoder = self._ready()
        failures: list[Failure] = []
        sent: dict[int, Operation] = {}
        requests: list[bytes] = []
        for operation in operations:
            sequence = self._channel.sequence()
            try:
                requests.append(encoder.operation(operation, sequence, acknowledge=False))
            except DialectError as error:
                message = f"this kernel's IPVS does not support it: {error}"
                failures.append(Failure(operation, errno.EOPNOTSUPP, message))
            else:
                sent[sequence] = operation
        if not sent:
            return failures
        last = next(reversed(sent))
        requests[-1] = encoder.operation(sent[last], last, acknowledge=True)
        try:
            failed = self._channel.batch(b"".join(requests), last)
        except NetlinkLostError as error:
            raise LostReplyError(f"{len(sent)} changes of the table", error) from error
        failures += [
            Failure(sent[sequence], number, explain(sent[sequence], number))
            for sequence, number in failed.items()
            if sequence in sent
        ]
        return failures

    def _find(self, keys: Sequence[ServiceKey], *, again: bool = True) -> dict[ServiceKey, Service]:
        encoder = self._ready()
        sent = {self._channel.sequence(): key for key in keys}
        requests = b"".join(encoder.get_service(key, number) for number, key in sent.items())
        last = next(reversed(sent))
        try:
            answers = _twice(lambda: list(self._channel.call_many(requests, last)))
        except NetlinkLostError as error:
            raise LostReplyError("look up services", error) from error
        found = {}
        for number, code, part in answers:
            if code == errno.ENOENT and again:
                # The module was loaded again, so its family has another number now.
                self.open()
                return self._find(keys, again=False)
            if code not in (0, errno.ESRCH):
                raise _refused(f"look up {sent[number]}", NetlinkError(code))
            if not code and (service := self._services.read(*part)) is not None:
                found[service.key] = service
        return found

    def _call(self, what: str, build: Callable[[Encoder, int], bytes]) -> Part:
        sequence = self._channel.sequence()
        request = build(self._ready(), sequence)
        try:
            parts = _twice(lambda: self._channel.call(request, sequence))
        except NetlinkError as error:
            raise _refused(what, error) from error
        except NetlinkLostError as error:
            raise LostReplyError(what, error) from error
        if not parts:
            raise OperatorError(
                f"{what}: the kernel sent an empty answer", status=ExitStatus.KERNEL
            )
        return parts[0]

    def _command(self, what: str, build: Callable[[Encoder, int], bytes]) -> None:
        sequence = self._channel.sequence()
        try:
            self._channel.call(build(self._ready(), sequence), sequence)
        except NetlinkError as error:
            raise _refused(what, error) from error
        except NetlinkLostError as error:
            raise LostReplyError(what, error) from error

    def _dump(self, what: str, build: Callable[[Encoder, int], bytes]) -> list[Part]:
        sequence = self._channel.sequence()
        return self._dump_parts(what, build(self._ready(), sequence), sequence)

    def _dump_parts(
        self, what: str, request: bytes, sequence: int, key: ServiceKey | None = None
    ) -> list[Part]:
        try:
            return self._channel.dump(request, sequence)
        except NetlinkError as error:
            raise _refused(f"{what} {key}" if key else what, error) from error
        except NetlinkLostError as error:
            raise LostReplyError(f"{what} {key}" if key else what, error) from error


def _refused(what: str, error: NetlinkError) -> OperatorError:
    if error.number in (errno.EPERM, errno.EACCES):
        if is_unprivileged():
            return cannot_have("IPVS")
        return OperatorError(
            f"{what}: not permitted",
            status=ExitStatus.PERMISSION,
            hint="Run it as root, or with CAP_NET_ADMIN.",
        )
    return OperatorError(f"{what}: {error}", status=ExitStatus.KERNEL)


def _twice[T](read: Callable[[], T]) -> T:
    """Return the result of *read*; call it again once if the reply was lost."""
    try:
        return read()
    except NetlinkLostError:
        return read()
