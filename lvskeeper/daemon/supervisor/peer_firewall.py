"""Finds the rules of this machine's firewalls that stop what the directors send each other.

A short-lived child process reads the rules when they have changed, because they may be very many.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Callable
from typing import Final, final

import msgspec

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.daemon.ipc.channel import Channel, encode
from lvskeeper.daemon.runtime.fork import end_child, fork_child
from lvskeeper.daemon.runtime.refresh import Refresh
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.firewalls import has_legacy_rules, read_firewalls
from lvskeeper.kernel.nft.generation import UNTOUCHED, Generation
lazy from lvskeeper.core.firewall.peers import stopping_rules
lazy from lvskeeper.daemon.runtime.peer_flows import flows_of

UNASKED_SHARE: Final = 0.002
"""Largest share of time for reading the rules while no client waits for the result."""
NICE: Final = 10


@final
class _Found(msgspec.Struct, frozen=True):
    rules: tuple[BlockingRule, ...]


@final
class PeerFirewall:
    """Knows the blocking rules, and calls *on_change* when it finds others."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change: Final = on_change
        self._packets: tuple[OwnPackets, ...] = ()
        self._refresh = Refresh(self._examine)
        self._generation = UNTOUCHED
        self.blocking: tuple[BlockingRule, ...] = ()
        """None are known if the rules cannot be read, which ``doctor`` reports."""

    def follow(self, packets: tuple[OwnPackets, ...]) -> None:
        """Look for the rules that stop *packets* from now on."""
        if packets != self._packets:
            self._refresh.cancel()
            self._packets, self._refresh = packets, Refresh(self._examine)
            self._generation = UNTOUCHED
            if not packets:
                self.blocking = ()

    async def refresh(self, *, is_awaited: bool) -> None:
        """Read the rules again if they may have changed; if *is_awaited*, wait a moment for it."""
        if not self._packets:
            return
        if is_awaited:
            await self._refresh.run()
        else:
            self._refresh.start(UNASKED_SHARE)

    async def _examine(self) -> None:
        with contextlib.suppress(OperatorError, OSError):
            with contextlib.closing(Generation()) as nftables:
                generation = nftables.read()
            if generation == self._generation and not has_legacy_rules():
                return
            if (found := await self._read_in_child()) is not None:
                before, self.blocking, self._generation = self.blocking, found.rules, generation
                if self.blocking != before:
                    self._on_change()

    async def _read_in_child(self) -> _Found | None:
        child = fork_child("firewall", self._read, die_with_parent=True)
        try:
            with contextlib.closing(await Channel.connect(child.sock)) as channel:
                return await channel.receive(msgspec.json.Decoder(_Found))
        finally:
            child.release()
            await end_child(child, 0.0)

    def _read(self, sock: socket.socket) -> int:
        os.nice(NICE)
        rules: tuple[BlockingRule, ...] = ()
        with contextlib.suppress(OperatorError, OSError):
            if tables := asyncio.run(read_firewalls()):
                rules = stopping_rules(tables, flows_of(self._packets))
        sock.sendall(encode(_Found(rules)))
        return ExitStatus.OK
