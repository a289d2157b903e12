"""``client_connections`` with DR and TUN, where conntrack cannot count: it sees no replies.

The rules record each connection in a set. This module counts the connections, and puts the clients
that have reached their limit into another set for the rules.
"""

import asyncio
from collections import Counter
from typing import Final, final

from lvskeeper.core.access.policy import Gate
from lvskeeper.core.access.rules import AT_LIMIT_TIMEOUT, TABLE, full_clients
from lvskeeper.daemon.director.access.access_table import AccessTable
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address

RENEWAL: Final = AT_LIMIT_TIMEOUT / 3
"""Seconds after which the set of clients at their limit is rewritten even if it is unchanged."""


@final
class ConnectionCounts:
    """Counts the connections of each client."""

    def __init__(self, table: AccessTable) -> None:
        self._table = table
        self._renewed = 0.0

    async def count(self, now: float) -> None:
        """Update the clients that are at their limit. Raises :class:`OperatorError`."""
        gates = [gate for gate in self._table.policy.gates if gate.polled]
        renewing = now - self._renewed > RENEWAL
        if gates and (text := await asyncio.to_thread(_changes, gates, renewing=renewing)):
            await self._table.run(text)
        if renewing:
            self._renewed = now


def _changes(gates: list[Gate], *, renewing: bool) -> str:
    text = ""
    with TableReader(numbered(TABLE)) as table:
        for gate in gates:
            counts: Counter[bytes] = Counter()
            known: set[bytes] = set()
            for family in gate.families:
                opened = table.elements(gate.named("open", family))
                counts.update(
                    connection.key[: min(family.size, 8)].ljust(family.size, b"\0")
                    for connection in opened
                )
                known.update(client.key for client in table.elements(gate.full(family)))
            full = {
                client for client, number in counts.items() if number >= gate.access.connections
            }
            if full != known or (full and renewing):
                text += full_clients(gate, map(Address, full))
    return text
