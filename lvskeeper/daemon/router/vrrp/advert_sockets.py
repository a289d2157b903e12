"""The sockets of the router role: receivers and senders for each interface and address family."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.vrrp.wire.packet import AH, VRRP, with_checksum
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.interfaces import InterfaceGoneError, find_interface
from lvskeeper.kernel.network.multicast_groups import joined_groups
from lvskeeper.kernel.network.vrrp_socket import Membership, Receiver, Sender, SignedSender
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpSocketFailed
from lvskeeper.units import Address

BUSY_RATE: Final = 1000
"""Adverts a second from which a socket is read in batches, instead of waking the loop for each."""
BATCH_DELAY: Final = 0.002
"""Seconds between two batches. A take-over can be this much later, but never earlier."""
MIN_BATCHED_INTERVAL: Final = 0.1
"""Seconds. With a shorter advert interval, that delay would matter."""

type Reader = Callable[[SocketKey, Receiver], int]
"""Reads the waiting packets, and returns their number."""


@final
class SendResult(NamedTuple):
    """The result of sending an advert to all its destinations."""

    failure: OperatorError | None
    has_left: bool
    """Whether it could be sent to at least one destination."""


@final
class SocketNeed(Struct, frozen=True):
    """The sockets that the instances on one interface and address family need."""

    groups: tuple[Address, ...] = ()
    signed: bool = False
    """Whether adverts have an authentication header; the other messages of peers have none."""
    below: str = ""
    """The interface below a VMAC, which must join the groups too."""


@final
class _SocketPair:
    """Open sockets on one interface for one family."""

    def __init__(self, key: SocketKey, need: SocketNeed) -> None:
        self.need: Final = need
        interface = find_interface(key.device) if key.device else None
        self._members: Final = [interface.index] if interface else []
        """The indexes of the interfaces that must be in the groups."""
        with contextlib.ExitStack() as undo:
            enter = undo.enter_context
            self.receivers: Final[list[Receiver]] = []
            self.sender: Final = enter(Sender(interface, key.family))
            self.signed: Final = enter(SignedSender(interface)) if need.signed else None
            for protocol in (VRRP, AH) if need.signed else (VRRP,):
                receiver = Receiver(interface, key.family, protocol=protocol, groups=need.groups)
                self.receivers.append(enter(receiver))
            self.reporter = self.sender
            """Sends reports and last adverts with the machine's own MAC: switches must not see a
            backup's virtual MAC.
            """
            self._signed_below = self.signed
            if need.below:
                below = find_interface(need.below)
                enter(Membership(below, key.family, need.groups))
                self._members.append(below.index)
                self.reporter = enter(Sender(below, key.family))
                self._signed_below = enter(SignedSender(below)) if need.signed else None
            self._stack: Final = undo.pop_all()

    def signed_sender(self, *, from_below: bool) -> SignedSender | None:
        """Return the sender of adverts with an authentication header."""
        return self._signed_below if from_below else self.signed

    def present(self) -> bool:
        """Return whether the interface that the sockets are bound to still exists."""
        return self.sender.present()

    def has_lost_group(self, joined: Mapping[int, set[Address]]) -> bool:
        """Return whether an interface lacks a group in *joined*, and could join it now."""
        return any(
            index in joined and not joined[index].issuperset(self.need.groups)
            for index in self._members
        )

    def close(self) -> None:
        self._stack.close()


@final
class AdvertSockets:
    """The open sockets of all instances; :meth:`repair` opens those that are missing."""

    def __init__(self, emit: Callable[[Event], None]) -> None:
        self._emit: Final = emit
        self._on_readable: Reader = lambda _socket, _receiver: 0
        self._loop = asyncio.get_running_loop()
        self._needs: dict[SocketKey, SocketNeed] = {}
        self._pairs: dict[SocketKey, _SocketPair] = {}
        self._busy: set[SocketKey] = set()
        self.failures: Final[dict[SocketKey, OperatorError]] = {}
        """Why sockets cannot be opened although their interface exists."""

    def replace(self, runtimes: Iterable[InstanceRuntime], on_readable: Reader) -> None:
        """Open the sockets that *runtimes* need, and close all others."""
        self._on_readable = on_readable
        below: dict[SocketKey, str] = {}
        groups: dict[SocketKey, set[Address]] = {}
        signed: set[SocketKey] = set()
        intervals: dict[SocketKey, list[float]] = {}
        for runtime in runtimes:
            key = runtime.socket_key
            intervals.setdefault(key, []).append(runtime.config.spec.interval)
            groups.setdefault(key, set()).update(runtime.encoder.groups)
            if key.device != runtime.key.interface:
                below[key] = runtime.key.interface
            if runtime.encoder.signed:
                signed.add(key)
        self._busy = {key for key, found in intervals.items() if _is_busy(found)}
        self._needs = {
            key: SocketNeed(tuple(sorted(found)), key in signed, below.get(key, ""))
            for key, found in groups.items()
        }
        for key in [*self._pairs]:
            if self._needs.get(key) != self._pairs[key].need:
                self.drop(key)
        self.repair()

    def repair(self) -> None:
        """Open the sockets that are missing, or that have lost their interface or a group."""
        families = {key.family for key, pair in self._pairs.items() if pair.need.groups}
        joined = {family: joined_groups(family) for family in families}
        # Close all stale sockets first: closing an old socket would end a new one's group
        # membership.
        for key, pair in [*self._pairs.items()]:
            if not pair.present() or pair.has_lost_group(joined.get(key.family, {})):
                self.drop(key)
        self.open_missing()

    def open_missing(self) -> None:
        """Open the sockets that are missing; that is enough while no link or address changes."""
        for key, need in self._needs.items():
            if key not in self._pairs:
                self._open(key, need)

    def _open(self, key: SocketKey, need: SocketNeed) -> None:
        try:
            pair = self._pairs[key] = _SocketPair(key, need)
        except InterfaceGoneError:
            self.failures.pop(key, None)  # reported as a missing link
            return
        except OperatorError as error:
            known = self.failures.get(key)
            self.failures[key] = error
            if known is None or known.message != error.message:
                self._emit(VrrpSocketFailed(key.device or "any", error.message, error.hint))
            return
        self.failures.pop(key, None)
        for receiver in pair.receivers:
            self._loop.add_reader(receiver.fileno(), self._read, key, pair, receiver)

    def _read(self, key: SocketKey, pair: _SocketPair, receiver: Receiver) -> None:
        self._on_readable(key, receiver)
        if key in self._busy and self._pairs.get(key) is pair:
            self._loop.remove_reader(receiver.fileno())
            self._loop.call_later(BATCH_DELAY, self._read_batch, key, pair, receiver)

    def _read_batch(self, key: SocketKey, pair: _SocketPair, receiver: Receiver) -> None:
        """Read what has arrived meanwhile; after an empty batch, wait for the next packet again."""
        if self._pairs.get(key) is pair and self._on_readable(key, receiver):
            self._loop.call_later(BATCH_DELAY, self._read_batch, key, pair, receiver)
        elif self._pairs.get(key) is pair:  # the reading may have closed it
            self._loop.add_reader(receiver.fileno(), self._read, key, pair, receiver)

    def drop(self, key: SocketKey) -> None:
        """Close the sockets of *key*; :meth:`repair` opens them again."""
        pair = self._pairs.pop(key, None)
        if pair is None:
            return
        for receiver in pair.receivers:
            self._loop.remove_reader(receiver.fileno())
        pair.close()

    def receivers(self) -> list[tuple[SocketKey, Receiver]]:
        """Return all open receivers."""
        return [(key, receiver) for key, pair in self._pairs.items() for receiver in pair.receivers]

    def send(
        self,
        runtime: InstanceRuntime,
        source: Address,
        messages: Iterable[tuple[Address, bytes]],
        *,
        leaving: bool,
        from_below: bool = False,
    ) -> SendResult:
        """Send each of the *messages* of *runtime* to its destination.

        If one unicast peer cannot be reached, the others still get the advert. The last advert of a
        master that is *leaving* may have a source address that was already removed. The link-local
        source of a virtual device may belong to the interface below. With *from_below*, that
        interface sends the messages.
        """
        key, encoder = runtime.socket_key, runtime.encoder
        pair = self._pairs.get(key)
        if pair is None:
            return SendResult(InterfaceGoneError(key.device), has_left=False)
        failure: OperatorError | None = None
        has_left = False
        borrowed = leaving or (key.family == 6 and key.device != runtime.key.interface)
        sender = pair.reporter if from_below else pair.sender
        for destination, message in messages:
            try:
                if encoder.signed and (signed := pair.signed_sender(from_below=from_below)):
                    signed.send(message)
                else:
                    sender.send(message, source, destination, encoder.ttl, transparent=borrowed)
            except OperatorError as error:
                failure = failure or error
            else:
                has_left = True
        return SendResult(failure, has_left)

    def send_quickly(self, runtime: InstanceRuntime, source: Address, priority: int) -> bool:
        """Send an advert of the usual kind; return False if it needs :meth:`send`."""
        pair, encoder = self._pairs.get(runtime.socket_key), runtime.encoder
        if pair is None or (message := encoder.only_message(source, priority)) is None:
            return False
        try:
            pair.sender.send(message, source, encoder.destinations[0], encoder.ttl)
        except OperatorError:
            return False
        return True

    def send_report(self, runtime: InstanceRuntime, source: Address, message: bytes) -> None:
        """Send a message that is no advert to the peers that can be reached."""
        pair, encoder = self._pairs.get(runtime.socket_key), runtime.encoder
        if pair is None:
            return
        borrowed = pair.reporter is not pair.sender
        for destination in encoder.destinations:
            # An error here also stops adverts, and is reported for them.
            with contextlib.suppress(OperatorError):
                data = with_checksum(message, source, destination, encoder.checksum)
                pair.reporter.send(data, source, destination, encoder.ttl, transparent=borrowed)

    def close(self) -> None:
        """Close all sockets."""
        for key in [*self._pairs]:
            self.drop(key)
        self._needs.clear()


def _is_busy(intervals: list[float]) -> bool:
    rate = sum(1 / interval for interval in intervals)
    return rate >= BUSY_RATE and min(intervals) >= MIN_BATCHED_INTERVAL
