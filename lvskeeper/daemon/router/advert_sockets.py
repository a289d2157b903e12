"""The sockets of the router role: receivers and senders for each interface and address family."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.wire.packet import AH, VRRP, without_vrid
from lvskeeper.core.vrrp.wire.peer_message import summed
from lvskeeper.daemon.router.instance import InstanceRuntime, SocketKey
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.interfaces import InterfaceGoneError, find_interface
from lvskeeper.kernel.network.multicast_groups import joined_groups
from lvskeeper.kernel.network.vrrp_socket import Membership, Receiver, Sender, SignedSender
from lvskeeper.units import Address

BUSY_RATE: Final = 1000
"""Adverts a second from which a socket is read in batches, instead of waking the loop for each."""
BATCH_DELAY: Final = 0.002
"""Seconds between two batches. A take-over can be this much later, but never earlier."""
MIN_BATCHED_INTERVAL: Final = 0.1
"""Seconds. With a shorter advert interval, that delay would matter."""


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
            """Sends reports with the machine's own MAC: switches must not see a backup's virtual
            MAC.
            """
            if need.below:
                below = find_interface(need.below)
                enter(Membership(below, key.family, need.groups))
                self._members.append(below.index)
                self.reporter = enter(Sender(below, key.family))
            self._stack: Final = undo.pop_all()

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

    def __init__(
        self,
        on_readable: Callable[[SocketKey, Receiver], int],
        on_failure: Callable[[SocketKey, OperatorError], None],
    ) -> None:
        """*on_readable* reads the waiting packets, and returns their number."""
        self._on_readable = on_readable
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._needs: dict[SocketKey, SocketNeed] = {}
        self._advert_sockets: dict[SocketKey, _SocketPair] = {}
        self._busy: set[SocketKey] = set()
        self.failures: Final[dict[SocketKey, OperatorError]] = {}
        """Why sockets cannot be opened although their interface exists."""

    def replace(self, runtimes: Iterable[InstanceRuntime]) -> None:
        """Open the sockets that *runtimes* need, and close all others."""
        below: dict[SocketKey, str] = {}
        groups: dict[SocketKey, set[Address]] = {}
        signed: set[SocketKey] = set()
        intervals: dict[SocketKey, list[float]] = {}
        for runtime in runtimes:
            key = runtime.wire
            intervals.setdefault(key, []).append(runtime.config.spec.interval)
            groups.setdefault(key, set()).update(runtime.groups)
            if key.device != runtime.key.interface:
                below[key] = runtime.key.interface
            if runtime.signed:
                signed.add(key)
        self._busy = {key for key, found in intervals.items() if _is_busy(found)}
        self._needs = {
            key: SocketNeed(tuple(sorted(found)), key in signed, below.get(key, ""))
            for key, found in groups.items()
        }
        for key in [*self._advert_sockets]:
            if self._needs.get(key) != self._advert_sockets[key].need:
                self.drop(key)
        self.repair()

    def repair(self) -> None:
        """Open the sockets that are missing, or that have lost their interface or a group."""
        families = {key.family for key, wire in self._advert_sockets.items() if wire.need.groups}
        joined = {family: joined_groups(family) for family in families}
        # Close all stale sockets first: closing an old socket would end a new one's group
        # membership.
        for key, wire in [*self._advert_sockets.items()]:
            if not wire.present() or wire.has_lost_group(joined.get(key.family, {})):
                self.drop(key)
        for key, need in self._needs.items():
            if key not in self._advert_sockets:
                self._open(key, need)

    def _open(self, key: SocketKey, need: SocketNeed) -> None:
        try:
            wire = self._advert_sockets[key] = _SocketPair(key, need)
        except InterfaceGoneError:
            self.failures.pop(key, None)  # reported as a missing link
            return
        except OperatorError as error:
            known = self.failures.get(key)
            self.failures[key] = error
            if known is None or known.message != error.message:
                self._on_failure(key, error)
            return
        self.failures.pop(key, None)
        for receiver in wire.receivers:
            self._loop.add_reader(receiver.fileno(), self._read, key, wire, receiver)

    def _read(self, key: SocketKey, wire: _SocketPair, receiver: Receiver) -> None:
        self._on_readable(key, receiver)
        if key in self._busy and self._advert_sockets.get(key) is wire:
            self._loop.remove_reader(receiver.fileno())
            self._loop.call_later(BATCH_DELAY, self._read_batch, key, wire, receiver)

    def _read_batch(self, key: SocketKey, wire: _SocketPair, receiver: Receiver) -> None:
        """Read what has arrived meanwhile; after an empty batch, wait for the next packet again."""
        if self._advert_sockets.get(key) is wire and self._on_readable(key, receiver):
            self._loop.call_later(BATCH_DELAY, self._read_batch, key, wire, receiver)
        elif self._advert_sockets.get(key) is wire:  # the reading may have closed it
            self._loop.add_reader(receiver.fileno(), self._read, key, wire, receiver)

    def drop(self, key: SocketKey) -> None:
        """Close the sockets of *key*; :meth:`repair` opens them again."""
        wire = self._advert_sockets.pop(key, None)
        if wire is None:
            return
        for receiver in wire.receivers:
            self._loop.remove_reader(receiver.fileno())
        wire.close()

    def receivers(self) -> list[tuple[SocketKey, Receiver]]:
        """Return all open receivers."""
        return [
            (key, receiver)
            for key, wire in self._advert_sockets.items()
            for receiver in wire.receivers
        ]

    def send(self, runtime: InstanceRuntime, priority: int, wall: float, *, leaving: bool) -> None:
        """Send an advert to all destinations of *runtime*; raise :class:`OperatorError` on failure.

        If one unicast peer cannot be reached, the others still get the advert. The last advert of a
        master that is *leaving* may have a source address that was already removed. The link-local
        source of a virtual device may belong to the interface below.
        """
        runtime.usual, messages = None, [*runtime.messages(priority, wall)]
        self._send(runtime, messages, leaving=leaving)
        varies = runtime.signed or runtime.config.rules.hmac is not None
        if len(messages) == 1 and runtime.key.family == 4 and not (leaving or varies):
            runtime.usual = priority, runtime.source, *messages[0]

    def repeat(self, runtime: InstanceRuntime, priority: int) -> bool:
        """Resend the cached advert if it still applies; return whether it was sent."""
        wire = self._advert_sockets.get(runtime.wire)
        if runtime.usual is None or wire is None:
            return False
        last_priority, source, destination, message = runtime.usual
        if last_priority != priority or source != runtime.source:
            return False
        try:
            wire.sender.send(message, source, destination, runtime.ttl)
        except OperatorError:
            return False
        runtime.cut_off = False
        return True

    def send_report(self, runtime: InstanceRuntime, source: Address, message: bytes) -> None:
        """Send a message that is no advert to the peers that can be reached."""
        wire = self._advert_sockets.get(runtime.wire)
        if wire is None:
            return
        borrowed = wire.reporter is not wire.sender
        for destination in runtime.destinations:
            # An error here also stops adverts, and is reported for them.
            with contextlib.suppress(OperatorError):
                data = summed(message, source, destination, runtime.checksum)
                wire.reporter.send(data, source, destination, runtime.ttl, transparent=borrowed)

    def can_send(self, runtime: InstanceRuntime, wall: float) -> bool:
        """Return whether adverts can be sent, using a test packet that all routers ignore."""
        messages = (
            (destination, without_vrid(message, signed=runtime.signed))
            for destination, message in runtime.messages(LOWEST, wall)
        )
        with contextlib.suppress(OperatorError):
            self._send(runtime, messages, leaving=True)
        return not runtime.cut_off

    def _send(
        self, runtime: InstanceRuntime, messages: Iterable[tuple[Address, bytes]], *, leaving: bool
    ) -> None:
        key = runtime.wire
        wire = self._advert_sockets.get(key)
        runtime.cut_off = True
        if wire is None:
            raise InterfaceGoneError(key.device)
        failure: OperatorError | None = None
        borrowed = leaving or (key.family == 6 and key.device != runtime.key.interface)
        for destination, message in messages:
            try:
                if wire.signed is not None and runtime.signed:
                    wire.signed.send(message)
                else:
                    wire.sender.send(
                        message, runtime.source, destination, runtime.ttl, transparent=borrowed
                    )
            except OperatorError as error:
                failure = failure or error
            else:
                runtime.cut_off = False
        if failure is not None:
            raise failure

    def close(self) -> None:
        """Close all sockets."""
        for key in [*self._advert_sockets]:
            self.drop(key)
        self._needs.clear()


def _is_busy(intervals: list[float]) -> bool:
    rate = sum(1 / interval for interval in intervals)
    return rate >= BUSY_RATE and min(intervals) >= MIN_BATCHED_INTERVAL
