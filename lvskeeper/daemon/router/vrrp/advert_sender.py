"""Sends the packets of the instances, and finds out which instances cannot send."""

import time
from collections.abc import Callable, Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.packet import without_vrid
from lvskeeper.core.vrrp.wire.peer_message import PeerMessage, seal
from lvskeeper.daemon.router.vrrp.advert_sockets import AdvertSockets
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.daemon.router.vrrp.listener import LinkHeartbeats
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpSendFailed
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import NO_ADDRESS, Address


@final
class _Outgoing(Struct):
    runtime: InstanceRuntime
    source: Address
    """The last source address, so that a master can resign when it has lost it."""
    failure: OperatorError | None = None
    """Why the last attempt failed for some destination."""
    is_reported: bool = False


@final
class AdvertSender:
    """Sends adverts and the other messages to peers."""

    def __init__(
        self,
        instances: Instances,
        sockets: AdvertSockets,
        election: Election,
        emit: Callable[[Event], None],
    ) -> None:
        self._instances: Final = instances
        self._sockets: Final = sockets
        self._election: Final = election
        self._emit: Final = emit
        self._outgoing: dict[InstanceKey, _Outgoing] = {}

    def follow(self) -> None:
        """Continue with the present instances."""
        before, self._outgoing = self._outgoing, {}
        for key, runtime in self._instances.runtimes.items():
            outgoing = before.get(key)
            if outgoing is None or outgoing.runtime is not runtime:
                outgoing = _Outgoing(runtime, runtime.config.spec.source)
            self._outgoing[key] = outgoing

    def send(
        self,
        key: InstanceKey,
        priority: int,
        now: float,
        heartbeats: LinkHeartbeats | None,
        *,
        is_last: bool = False,
    ) -> None:
        """Send an advert of the instance *key*, and show it to the *heartbeats*.

        It *is_last* if the instance has already left its addresses to another master.
        """
        outgoing, machine = self._outgoing[key], self._instances.core.instances.get(key)
        if machine is not None and (present := machine.source) != NO_ADDRESS:
            outgoing.source = present
        runtime, source = outgoing.runtime, outgoing.source
        if source == NO_ADDRESS:
            return
        if heartbeats is not None:
            heartbeats.on_sent(key, priority, source)
        if is_last and self._send_from_own_mac(runtime, source, priority):
            runtime.on_sent(priority, now)
            return
        is_usual = priority and outgoing.failure is None
        if is_usual and self._sockets.send_quickly(runtime, source, priority):
            runtime.on_sent(priority, now)
            return
        messages = runtime.encoder.messages(source, priority, time.time())
        leaving = not (priority and self._instances.is_master(key))
        failure, has_left = self._sockets.send(runtime, source, messages, leaving=leaving)
        outgoing.failure = failure
        self._election.set_mute(key, is_mute=not has_left)
        if failure is None:
            outgoing.is_reported = False
            runtime.on_sent(priority, now)
        elif priority and not outgoing.is_reported:
            # A resignation over a missing link always fails, and that fault is already reported.
            outgoing.is_reported = True
            self._emit(VrrpSendFailed(runtime.name, failure.message, failure.hint))

    def _send_from_own_mac(self, runtime: InstanceRuntime, source: Address, priority: int) -> bool:
        """Send an advert past the virtual MAC, which would draw the clients back to this machine.

        Return False if the advert must take the usual way: a firewall may admit only that.
        """
        if runtime.device not in runtime.config.virtual_macs:
            return False
        messages = runtime.encoder.messages(source, priority, time.time())
        return self._sockets.send(runtime, source, messages, leaving=True, from_below=True).has_left

    def problems(self) -> Iterator[Problem]:
        """Yield why a master cannot send its adverts to any destination."""
        for key in filter(self._instances.is_master, self._election.mute):
            outgoing = self._outgoing[key]
            if failure := outgoing.failure:
                name = outgoing.runtime.name
                text = f"instance {name}: {failure.message}"
                yield Problem.headed(ProblemKind.ADVERTS_BLOCKED, text, failure.hint, name)

    def try_again(self, key: InstanceKey) -> bool:
        """Return whether *key* can send again, using a test packet that all routers ignore."""
        outgoing = self._outgoing[key]
        runtime, source, encoder = outgoing.runtime, outgoing.source, outgoing.runtime.encoder
        messages = (
            (destination, without_vrid(message, signed=encoder.signed))
            for destination, message in encoder.messages(source, LOWEST, time.time())
        )
        has_left = self._sockets.send(runtime, source, messages, leaving=True).has_left
        if has_left:
            outgoing.is_reported = False
            self._election.set_mute(key, is_mute=False)
        return has_left

    def send_message(self, key: InstanceKey, message: PeerMessage) -> None:
        """Send *message* in the way of the instance's adverts."""
        runtime, machine = self._instances.runtimes.get(key), self._instances.machines.get(key)
        if runtime is not None and machine is not None and machine.source:
            data = seal(message, runtime.config.rules, time.time())
            self._sockets.send_report(runtime, machine.source, data)
