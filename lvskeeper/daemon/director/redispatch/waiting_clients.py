"""Reads the clients whose SYN has no answer, and lets their next SYN find another server."""

import asyncio
import contextlib
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, final

from lvskeeper.core.fullnat.timed_sets import CLOCK_TOLERANCE
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.paths import Handshake, Method, Path
from lvskeeper.core.redispatch.probe_state import MIN_ANSWER_TIMEOUT
from lvskeeper.core.redispatch.rules import ALIVE_TIMEOUT, FIN_MARK, PENDING_TIMEOUT, TABLE
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.network.forged_segments import close_in_ipvs, nudge, signal_table
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.system.sysctls import CONNTRACK, read_number
from lvskeeper.kernel_names import numbered

MAX_SAMPLE: Final = 200
"""Elements of each set that a regular poll reads. A flood, or far clients of DR, make more."""
NUDGE_INTERVAL: Final = 0.6
"""Seconds between two nudges of a client. They get lost, and Linux answers only two a second."""

type Waiting = dict[Handshake, float]
"""When the last SYN of each handshake was sent."""
type Services = Mapping[Handshake, Sequence[DestKey]]
"""The services that each handshake may belong to; none if its path shows no VIP."""


@final
class WaitingClients:
    """The sets of unanswered SYNs. Its methods raise :class:`OperatorError`."""

    def __init__(self) -> None:
        self._reader = TableReader(numbered(TABLE))
        self._moved: dict[Handshake, float] = {}
        self._nudged: dict[Handshake, float] = {}
        self._signalled = 0.0

    def close(self) -> None:
        """Close the socket."""
        self._reader.close()

    def sample(self, paths: Iterable[Path]) -> tuple[Waiting, bool]:
        """Return some overdue handshakes, and whether these are all. It takes a bounded time."""
        now = time.monotonic()
        for done in (self._moved, self._nudged):
            if done and now - next(reversed(done.values())) > PENDING_TIMEOUT:
                done.clear()
        return _read(self._reader, paths, MAX_SAMPLE, MIN_ANSWER_TIMEOUT)

    @staticmethod
    async def read_all(paths: Iterable[Path]) -> Waiting:
        """Return all handshakes; also the newest, which a later sample could miss."""
        with TableReader(numbered(TABLE)) as reader:
            return (await asyncio.to_thread(_read, reader, paths, None, 0.0))[0]

    def last_answer(self, path: Path, server: DestKey) -> float | None:
        """Return when *server* has last answered a client on *path*, if that was lately."""
        now = time.monotonic()
        key = server.address + server.port.to_bytes(2) + bytes(2)
        element = self._reader.element(path.served_name, key)
        return None if element is None else now - (PENDING_TIMEOUT - element.seconds_left)

    def signal_alive(self) -> None:
        """Let the table go on hiding refusals from clients of SYN cookies."""
        if (now := time.monotonic()) - self._signalled > ALIVE_TIMEOUT / 4:
            self._signalled = now
            signal_table(FIN_MARK)

    def was_moved(self, handshake: Handshake, sent: float) -> bool:
        """Return whether *handshake* was moved after its last SYN.

        With DR and TUN a FIN names no server, so a second one would end the client's new entry.
        """
        return sent < self._moved.get(handshake, -PENDING_TIMEOUT) + CLOCK_TOLERANCE

    async def move(self, handshakes: Services) -> None:
        """Make the kernel forget the server of *handshakes*; that server must have no weight."""
        _note(self._moved, handshakes)
        await asyncio.to_thread(_move, handshakes)

    async def wake(self, handshakes: Services) -> None:
        """Make clients of SYN cookies send an ACK, for which the kernel sends a new SYN."""
        limit = time.monotonic() - NUDGE_INTERVAL
        due = [found for found in handshakes if self._nudged.get(found, limit) <= limit]
        if due:
            _note(self._nudged, due)
            connections = [(found.client, to) for found in due for to in handshakes[found]]
            await asyncio.to_thread(nudge, connections)


def _note(done: dict[Handshake, float], handshakes: Iterable[Handshake]) -> None:
    """Add *handshakes* to *done*, which is in the order of time, and drop its expired entries."""
    now = time.monotonic()
    for expired in [found for found, at in done.items() if now - at > PENDING_TIMEOUT]:
        del done[expired]
    for handshake in handshakes:
        done.pop(handshake, None)
        done[handshake] = now


def _read(
    reader: TableReader, paths: Iterable[Path], limit: int | None, min_age: float
) -> tuple[Waiting, bool]:
    waiting: Waiting = {}
    complete = True
    for path in paths:
        # The kernel computes the times after this, so they can only seem earlier than they are.
        now = time.monotonic()
        elements = reader.elements(path.set_name, limit)
        complete = complete and len(elements) != limit
        sent = {
            element.key: now - (PENDING_TIMEOUT - left)
            for element in elements
            if CLOCK_TOLERANCE < (left := element.seconds_left) <= PENDING_TIMEOUT - min_age
        }
        if sent:
            waiting.update(zip(path.read(sent), sent.values(), strict=True))
    return waiting, complete


def _move(handshakes: Services) -> None:
    # IPVS comes first, or a retransmission in between would get a new entry for the old server.
    close_in_ipvs(
        (client, server if path.translates else DestKey(vip, server.port))
        for path, client, vip, server in handshakes
    )
    # With a confirmed conntrack entry, IPVS would drop the next SYN, and schedule the one after it.
    tracks = bool(read_number(CONNTRACK.name))
    with contextlib.closing(ConntrackClient()) as conntrack:
        for (path, client, _, server), services in handshakes.items():
            if path.method in {Method.TRACKED, Method.COOKIE}:
                for service in services:
                    conntrack.forget_unanswered(client, service, server)
            elif path.method is Method.NAT and tracks:
                conntrack.forget_unanswered(client, None, server)
