"""A full conntrack table: it may hide the master's adverts, and it would drop new clients."""

import contextlib
from collections.abc import Sequence
from math import inf
from typing import Final, final, override

from lvskeeper.core.election import effects as out
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.peer_message import QUESTION, PeerMessage
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.kernel.conntrack.table_size import is_nearly_full
from lvskeeper.kernel.network.address_probe import AddressProbe
from lvskeeper.units import Address

SIZE_CACHE_TIMEOUT: Final = 0.05
"""Seconds to cache the conntrack table's size: hundreds of instances may be due at once."""


@final
class FullConntrackTable(Component):
    """Reads the size when a decision depends on it, and probes addresses for the election."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._probes: Final[dict[InstanceKey, AddressProbe]] = {}
        self._measured_at = -inf
        self._is_full = False

    @override
    def before_takeover(self, keys: Sequence[InstanceKey], now: float) -> None:
        self._measure(now)
        for key in keys:
            if (probe := self._probes.pop(key, None)) is not None:
                with contextlib.closing(probe):
                    if probe.is_answered():
                        self._election.on_probe_answer(key)

    @override
    def on_peer_message(self, key: InstanceKey, message: PeerMessage, source: Address) -> None:
        if message.kind == QUESTION:
            self._measure(self._driver.now)

    @override
    def on_tick(self, now: float) -> None:
        if self._is_full:
            self._measure(now)

    def _measure(self, now: float) -> None:
        if now - self._measured_at > SIZE_CACHE_TIMEOUT:
            self._measured_at, self._is_full = now, is_nearly_full()
            self._election.set_conntrack_full(is_full=self._is_full)

    @override
    def on_election(self, effect: out.Effect) -> None:
        if not isinstance(effect, out.ProbeAddress):
            return
        runtime = self._instances.runtimes[effect.key]
        for held in runtime.addresses[:1]:
            vmac = runtime.config.vmac
            device = effect.key.interface if vmac and held.device == vmac.name else held.device
            with contextlib.suppress(OSError):  # a failed probe counts as unanswered
                self._probes[effect.key] = AddressProbe(device, held.address)
