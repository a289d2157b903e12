"""The SNMP process: answers snmpd from the roles' views, and sends it traps.

It uses no asyncio event loop: snmpd asks for each OID of a walk separately, and such a loop would
double the cost. Nothing is read from the roles while no monitor asks.
"""

import contextlib
import os
import select
import socket
import time
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.core.snmp.agentx import DUPLICATE_REGISTRATION, InvalidMessageError, notification
from lvskeeper.core.snmp.session import MAX_TRAPS, Session
from lvskeeper.core.snmp.tables import Tree
from lvskeeper.core.snmp.values import Oid
from lvskeeper.daemon.ipc.channel import HEAD, encode
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.ipc.snmp import Connection, Events, GetView, Specs, ToSnmp
from lvskeeper.daemon.snmp import master_socket
from lvskeeper.daemon.snmp.kernel_state import read_links, read_traffic
from lvskeeper.daemon.snmp.mibs import DIRECTOR, ROUTER, Changes, Mibs
from lvskeeper.daemon.snmp.traps import Change, Trap
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.namespace import outside_ipvs, separate_ipvs

NICE: Final = 10
READ_SIZE: Final = 2**16
VIEW_CACHE_TIMEOUT: Final = 1.0
"""Seconds for which a view is used, unless an event comes."""
SHARE: Final = 0.05
"""Largest share of time spent fetching views; the view of a big table is cached for longer."""
BUSY_SHARE: Final = 0.2
"""Largest share of time spent fetching views while events arrive."""
VIEW_TIMEOUT: Final = 3.0
"""Seconds that a request waits for a view. After 6 seconds, snmpd ends the whole session."""
RETRY_DELAY: Final = 1.0
"""Seconds between two attempts to connect, or to get a view for traps."""
LAST_TRAPS_TIMEOUT: Final = 1.0
"""Seconds for the traps of a stop."""


@final
@dataclass
class _Source:
    """The timing of the requests for one role's view."""

    requested_at: float | None = None
    """When the pending request was sent; ``None`` if none is pending."""
    expires: float = -inf
    retry: float = -inf
    """The earliest time at which an event may trigger another request."""


@final
class Agent:
    """Serves until the supervisor closes the channel."""

    def __init__(self, channel: socket.socket, run_dir: Path) -> None:
        self._channel = channel
        self._read_traffic = partial(read_traffic, run_dir=run_dir)
        self._decoder: msgspec.json.Decoder[ToSnmp] = msgspec.json.Decoder(ToSnmp)
        self._changes = Changes()
        self._traps: deque[bytes] = deque(maxlen=MAX_TRAPS)
        self._sources = {ROUTER: _Source(), DIRECTOR: _Source()}
        self._master: tuple[socket.socket, Session] | None = None
        self._connect_at = 0.0
        self._reconnects = False
        """A reload has changed the socket or the subtrees."""
        self._reported: str | None = None
        self._ends = inf
        self._poll = select.poll()
        self._poll.register(channel, select.POLLIN)
        specs = self._receive()
        if specs is None:
            raise EOFError
        assert isinstance(specs, Specs)
        self._mibs = Mibs(specs, self._changes, read_links, self._read_traffic)

    def run(self) -> None:
        """Serve, and then send the last traps."""
        while (now := time.monotonic()) < self._ends:
            if self._ends < inf and not (self._traps and self._master):
                return
            for role in self._changes.waiting:
                if now >= self._sources[role].retry:
                    self._request_view(role, now)
            try:
                self._turn(now)
            except (OSError, InvalidMessageError) as error:
                self._disconnect()
                self._connect_at = now + RETRY_DELAY
                self._report(getattr(error, "strerror", None) or str(error))

    def _turn(self, now: float) -> None:
        if self._master is None and now >= self._connect_at:
            self._connect()
        master, session = self._master or (None, None)
        if master and session and (request := session.tick(now)):
            master.sendall(request)
        for descriptor, _ in self._poll.poll(RETRY_DELAY * 1000):
            if descriptor == self._channel.fileno():
                self._read_channel()
            elif master and session:
                if not (data := master.recv(READ_SIZE)):
                    raise ConnectionError("snmpd has closed the connection")
                if response := session.receive(data, time.monotonic()):
                    master.sendall(response)
                elif session.settled:
                    self._report(_refusals(session) or self._mibs.bug)
                self._changes.master_start = session.master_start
        if self._reconnects:
            self._disconnect()

    def _connect(self) -> None:
        with outside_ipvs():
            master = master_socket.connect(self._mibs.spec.socket)
        self._master = master, Session(list(self._mibs.subtrees), self._trees, self._traps)
        self._poll.register(master, select.POLLIN)
        self._sources[ROUTER].expires = -inf  # its time stamps count from the start of snmpd

    def _disconnect(self) -> None:
        self._reconnects = False
        if self._master is not None:
            self._poll.unregister(self._master[0])
            self._master[0].close()
            self._master = None

    def _trees(self, start: Oid, end: Oid) -> Iterator[Tree | None]:
        for oid, role in self._mibs.subtrees.items():
            if start[: len(oid)] > oid or (end and oid >= end):
                continue
            late = role is not None and time.monotonic() >= self._sources[role].expires
            if late and role and not self._renew(role):
                yield None
            else:
                yield self._mibs.trees.get(oid)

    def _renew(self, role: RoleName) -> bool:
        """Fetch a new view; return whether it came in time. A stale MASTER must never be shown."""
        source = self._sources[role]
        self._request_view(role, time.monotonic())
        while source.requested_at is not None:
            left = source.requested_at + VIEW_TIMEOUT - time.monotonic()
            if self._ends < inf or left <= 0 or not select.select([self._channel], [], [], left)[0]:
                return False
            self._read_channel()
        return True

    def _request_view(self, role: RoleName, now: float) -> None:
        if self._sources[role].requested_at is None:
            self._sources[role].requested_at = now
            self._send(GetView(role))

    def _read_channel(self) -> None:
        message = self._receive()
        if message is None:
            self._poll.unregister(self._channel)
            self._ends = time.monotonic() + LAST_TRAPS_TIMEOUT
            self._keep(self._mibs.release(ROUTER))
        elif isinstance(message, Specs):
            old, new = self._mibs, Mibs(message, self._changes, read_links, self._read_traffic)
            if old.spec.socket != new.spec.socket or old.subtrees != new.subtrees:
                self._reconnects = True
            self._mibs = new
            for source in self._sources.values():
                source.expires = -inf
        elif isinstance(message, Events):
            for entry in message.entries:
                role = ROUTER if entry.role == ROUTER else DIRECTOR
                self._keep(self._mibs.on_change(role, Change.of(entry)))
                source = self._sources[role]
                source.expires = min(source.expires, source.retry if role is DIRECTOR else -inf)
        else:
            self._keep(self._mibs.on_view(message))
            source, now = self._sources[message.role], time.monotonic()
            took, source.requested_at = now - (source.requested_at or now), None
            has_view = message.body != NOTHING
            source.expires = now + max(VIEW_CACHE_TIMEOUT, took / SHARE if has_view else 0)
            source.retry = now + (took / BUSY_SHARE if has_view else RETRY_DELAY)

    def _keep(self, traps: Iterable[Trap]) -> None:
        self._traps.extend(notification(*trap) for trap in traps)

    def _report(self, problem: str) -> None:
        if problem != self._reported:
            self._reported = problem
            self._send(Connection(self._mibs.spec.socket, problem))

    def _send(self, message: GetView | Connection) -> None:
        with contextlib.suppress(OSError):  # the next read finds the channel closed
            self._channel.sendall(encode(message))

    def _receive(self) -> ToSnmp | None:
        with contextlib.suppress(OSError, EOFError):
            return self._decoder.decode(self._read(int.from_bytes(self._read(HEAD))))
        return None

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (more := self._channel.recv(size - len(data), socket.MSG_WAITALL)):
                raise EOFError
            data += more
        return data


def _refusals(session: Session) -> str:
    return "; ".join(
        f"another agent serves {name}"
        if error == DUPLICATE_REGISTRATION
        else f"snmpd refuses {name}: AgentX error {error}"
        for oid, error in session.refused.items()
        if (name := ".".join(map(str, oid)))
    )


def snmp_main(sock: socket.socket, run_dir: Path) -> int:
    """Run the process; *sock* is its channel to the supervisor."""
    separate_ipvs()
    os.nice(NICE)
    with contextlib.suppress(EOFError):
        Agent(sock, run_dir).run()
    return ExitStatus.OK
