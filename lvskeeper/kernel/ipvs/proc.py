"""Reads ``/proc/net/ip_vs`` and ``ip_vs_stats``, which every user can read, without netlink.

``ip_vs_info_seq_show`` and ``ip_vs_stats_show`` in the kernel's ip_vs_ctl.c define the format. If
several network namespaces have services, a table of more than one page lacks some. To find the next
page, the kernel counts the services of all namespaces that it has passed, but then skips as many of
this namespace (``ip_vs_info_seq_next``, ``ip_vs_info_array``).
"""

import contextlib
import functools
import time
from collections.abc import Container, Iterable, Iterator
from itertools import islice, takewhile
from math import inf
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.sync_messages import ListedConnection
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol, ServiceKey
from lvskeeper.units import Address, format_address

TABLE: Final = Path("/proc/net/ip_vs")
STATS: Final = Path("/proc/net/ip_vs_stats")
PER_CPU: Final = Path("/proc/thread-self/net/ip_vs_stats_percpu")
"""The only counters that also advance while `run_estimation` is 0."""
CONNECTIONS: Final = Path("/proc/thread-self/net/ip_vs_conn")
WITH_ORIGIN: Final = Path("/proc/thread-self/net/ip_vs_conn_sync")
"""The same entries, with ``LOCAL`` or ``SYNC`` after the state."""
LISTING_TIMEOUT: Final = 1.0
"""Seconds. Time limit of one search in ``ip_vs_conn``. Before Linux 6.14 the kernel's time grows
with the square of the number of lines: 35,000 take a second, and 140,000 a minute."""
HANDSHAKES: Final = frozenset({"SYN_RECV", "SYNACK"})
"""The states before the client's ACK. A reset by the client does not end the first."""
FIXED_TIMEOUTS: Final = {
    (Protocol.TCP, "SYN_RECV"): 60,
    (Protocol.TCP, "SYN_SENT"): 120,
    (Protocol.TCP, "CLOSE_WAIT"): 60,
    (Protocol.TCP, "LAST_ACK"): 30,
    (Protocol.SCTP, "ESTABLISHED"): 900,
}
"""Seconds, by protocol and state; ``tcp_timeouts`` and ``sctp_timeouts`` in the kernel."""
_CLOSED: Final = {b"TIME_WAIT": 120, b"CLOSE": 10}
"""The same for the states at the end of a TCP connection."""
_OPEN: Final = frozenset({b"ESTABLISHED", b"UDP"})
_HALF_CLOSED: Final = frozenset({b"FIN_WAIT", b"CLOSE_WAIT"})
"""With DR and TUN, closed connections stay in the first state too."""
_COMPLETED: Final = frozenset(
    {b"ESTABLISHED", b"FIN_WAIT", b"CLOSE_WAIT", b"LAST_ACK", b"TIME_WAIT"}
)
"""The states that follow a handshake. A refusal leads to ``CLOSE`` without one."""
_HANDSHAKE_TIME: Final = 2
"""Seconds after which a handshake is no longer under way."""


@final
class Backend(Struct, frozen=True):
    """A destination of a service, with its connections."""

    protocol: str
    """``TCP``, ``UDP``, ``SCTP``, ``FWM``."""
    address: str
    """Address of the service; empty for a firewall mark."""
    port: int
    mark: str
    """The firewall mark in hexadecimal, as the kernel writes it."""
    server: str
    server_port: int
    weight: int
    active: int
    inactive: int


@final
class Totals(Struct, frozen=True):
    """The traffic of all services since ip_vs was loaded or its counters were last zeroed."""

    connections: int
    incoming_packets: int
    outgoing_packets: int
    incoming_bytes: int
    outgoing_bytes: int


@final
class IpvsTraffic(Struct, frozen=True):
    """The content of ``ip_vs`` and ``ip_vs_stats``."""

    backends: tuple[Backend, ...]
    totals: Totals


def has_connections() -> bool:
    """Return whether IPVS has an entry for any connection."""
    return len(list(islice(connection_lines(inf), 2))) > 1  # the first line is the header


def has_several_clients(server: DestKey) -> bool:
    """Return whether more than one client has connections to *server*.

    It reads for :data:`LISTING_TIMEOUT` at most.
    """
    server_field = f" {_written(server)} ".encode()
    clients = set()
    for line in connection_lines(LISTING_TIMEOUT):
        if server_field in line:
            clients.add(line.split(None, 2)[1])
            if len(clients) > 1:
                return True
    return False


def has_closed_lately(server: DestKey, seconds: float) -> bool:
    """Return whether a TCP connection to *server* has been closed in the last *seconds*.

    It reads for :data:`LISTING_TIMEOUT` at most.
    """
    server_field = f" {_written(server)} ".encode()
    lines = (line for line in connection_lines(LISTING_TIMEOUT) if server_field in line)
    return any(
        words[7] in _CLOSED and _CLOSED[words[7]] - int(words[8]) <= seconds
        for words in map(bytes.split, lines)
    )


def clients_of(
    wanted: Iterable[tuple[ServiceKey, DestKey]],
) -> dict[tuple[ServiceKey, DestKey], dict[DestKey, bool]]:
    """Return the clients that may wait for each *wanted* server of a service.

    Each comes with whether its connection is open in both directions. It reads for
    :data:`LISTING_TIMEOUT` at most.
    """
    by_server = {
        (service.protocol, DestKey(service.address, service.port), server): (service, server)
        for service, server in wanted
    }
    found: dict[tuple[ServiceKey, DestKey], dict[DestKey, bool]] = {}
    if by_server:
        for state, entry in _entries_in(_OPEN | _HALF_CLOSED, LISTING_TIMEOUT):
            if (key := by_server.get((entry.protocol, entry.virtual, entry.server))) is not None:
                found.setdefault(key, {})[entry.client] = state in _OPEN
    return found


def open_connections(seconds: float) -> Iterator[ListedConnection]:
    """Yield the open connections for *seconds* at most; see :data:`LISTING_TIMEOUT`."""
    return (entry for _, entry in _entries_in(_OPEN, seconds))


def _entries_in(
    states: Container[bytes], seconds: float
) -> Iterator[tuple[bytes, ListedConnection]]:
    read_end = functools.lru_cache(4096)(_read_end)  # services and servers are few
    for words in map(bytes.split, connection_lines(seconds, WITH_ORIGIN)):
        # Templates of persistence have the client's port 0.
        if len(words) > 9 and words[7] in states and words[2] != b"0000":
            ends = read_end(words[3], words[4]), read_end(words[5], words[6])
            protocol, client = Protocol[words[0].decode()], _read_end(words[1], words[2])
            is_copy = words[8] == b"SYNC"
            yield words[7], ListedConnection(protocol, client, *ends, int(words[9]), is_copy)


def recent_entries(timeout: int, seconds: float) -> Iterator[tuple[bool, ListedConnection]]:
    """Yield the TCP entries that began here, had a packet in the last *seconds*, and are open.

    Each comes with whether it is a handshake. *timeout* is that of an established connection. It
    reads for :data:`LISTING_TIMEOUT` at most.
    """
    timeouts = {b"ESTABLISHED": timeout, b"SYN_RECV": FIXED_TIMEOUTS[Protocol.TCP, "SYN_RECV"]}
    for words in map(bytes.split, connection_lines(LISTING_TIMEOUT, WITH_ORIGIN)):
        is_own = words[0] == b"TCP" and words[8] == b"LOCAL" and words[2] != b"0000"
        if is_own and (state := words[7]) in timeouts:
            silence = timeouts[state] - int(words[9])
            if silence <= seconds:
                yield state == b"SYN_RECV", _read_entry(words)


def servers_of_entries(protocol: Protocol) -> dict[tuple[DestKey, DestKey], DestKey] | None:
    """Return the real server by client and virtual service, for the entries in any state.

    Returns ``None`` if there are too many for :data:`LISTING_TIMEOUT`.
    """
    read_end, name = functools.lru_cache(4096)(_read_end), protocol.name.encode()
    began = time.monotonic()
    lines = list(connection_lines(LISTING_TIMEOUT))
    if time.monotonic() - began >= LISTING_TIMEOUT:
        return None
    return {
        (_read_end(*words[1:3]), read_end(*words[3:5])): read_end(*words[5:7])
        for words in map(bytes.split, lines)
        if words[0] == name
    }


def unclosed_entries(
    servers: Iterable[Address], seconds: float
) -> list[tuple[str, ListedConnection]] | None:
    """Return the entries of *servers* with their states, unless both ends have closed them.

    Returns ``None`` if there are too many for *seconds*, and for the format of FULLNAT kernels.
    """
    wanted = {_written(DestKey(address, 0)).split()[0].encode() for address in servers}
    began = time.monotonic()
    lines = map(bytes.split, connection_lines(seconds, WITH_ORIGIN))
    if next(lines, [])[5:6] != [b"DestIP"]:
        return None
    found = [
        (words[7].decode(), _read_entry(words))
        for words in lines
        if words[5] in wanted and words[7] not in {b"TIME_WAIT", b"CLOSE"} and words[2] != b"0000"
    ]
    return found if time.monotonic() - began < seconds else None


def unanswered_clients() -> dict[DestKey, set[Address]]:
    """Return the clients that complete no handshake, by the servers that complete those of others.

    It reads for :data:`LISTING_TIMEOUT` at most, and finds none in the format of FULLNAT kernels.
    """
    lines = map(bytes.split, connection_lines(LISTING_TIMEOUT))
    if next(lines, [])[5:6] != [b"DestIP"]:
        return {}
    overdue = FIXED_TIMEOUTS[Protocol.TCP, "SYN_RECV"] - _HANDSHAKE_TIME
    waiting, served_clients, serving = set(), set(), set()
    for protocol, client, _, _, _, address, port, state, left, *_ in lines:
        if protocol == b"TCP" and state == b"SYN_RECV" and int(left) <= overdue:
            waiting.add((client, (address, port)))
        elif protocol == b"TCP" and state in _COMPLETED:
            served_clients.add(client)
            serving.add((address, port))
    found: dict[DestKey, set[Address]] = {}
    for client, server in waiting:
        if server in serving and client not in served_clients:
            found.setdefault(_read_end(*server), set()).add(_read_end(client, b"0").address)
    return found


def _read_entry(words: list[bytes]) -> ListedConnection:
    ends = _read_end(*words[1:3]), _read_end(*words[3:5]), _read_end(*words[5:7])
    return ListedConnection(Protocol[words[0].decode()], *ends, int(words[9]), words[8] == b"SYNC")


def _read_end(address: bytes, port: bytes) -> DestKey:
    return DestKey(Address(bytes.fromhex(address.replace(b":", b"").decode())), int(port, 16))


def connection_lines(seconds: float, path: Path = CONNECTIONS) -> Iterator[bytes]:
    """Yield the lines of ``ip_vs_conn`` for *seconds* at most; none without ip_vs."""
    deadline = time.monotonic() + seconds
    with contextlib.suppress(OSError), path.open("rb") as lines:
        yield from takewhile(lambda _: time.monotonic() < deadline, lines)


def _written(end: DestKey) -> str:
    """Return address and port as ``ip_vs_conn`` has them."""
    host = end.address.hex().upper()
    if Family.of(end.address) is Family.INET6:
        host = ":".join(host[at : at + 4] for at in range(0, 32, 4)).lower()
    return f"{host} {end.port:04X}"


def read_traffic() -> IpvsTraffic | None:
    """Return the content of ``ip_vs`` and ``ip_vs_stats``, None if ip_vs is not loaded."""
    try:
        table = TABLE.read_text(encoding="ascii").splitlines()
        stats = STATS.read_text(encoding="ascii").splitlines()
    except OSError:
        return None
    return IpvsTraffic(tuple(parse_backends(table)), parse_totals(stats))


def count_packets(path: Path = PER_CPU) -> int | None:
    """Return the packets of all services in both directions; ``None`` if they are not counted.

    The file has a line for each CPU: its number, connections, packets in and out, and bytes.
    """
    try:
        lines = path.read_text(encoding="ascii").partition("~")[0].splitlines()
    except OSError:
        return None
    rows = [line.split() for line in lines[2:]]
    return sum(int(number, 16) for row in rows if len(row) == 6 for number in row[2:4])


def parse_backends(lines: Iterable[str]) -> Iterable[Backend]:
    """Yield the destinations in the lines of ``ip_vs``; skip lines in another format."""
    service = ("", "", 0, "")
    for line in lines:
        words = line.split()
        if len(words) >= 3 and words[0] in {"TCP", "UDP", "SCTP"}:
            address, port = _endpoint(words[1])
            service = (words[0], address, port, "")
        elif len(words) >= 3 and words[0] == "FWM":
            service = (words[0], "", 0, words[1])
        elif len(words) == 6 and words[0] == "->" and words[3].lstrip("-").isdigit():
            server, port = _endpoint(words[1])
            weight, active, inactive = map(int, words[3:])
            yield Backend(*service, server, port, weight, active, inactive)


def parse_services(lines: Iterable[str]) -> Iterable[tuple[str, str, int]]:
    """Yield protocol, address and port of each service in the lines of ``ip_vs``."""
    for line in lines:
        words = line.split()
        if len(words) >= 3 and words[0] in {"TCP", "UDP", "SCTP"}:
            yield words[0], *_endpoint(words[1])


def parse_totals(lines: Iterable[str]) -> Totals:
    """Return the sums in the lines of ``ip_vs_stats``: the first line of five numbers."""
    for line in lines:
        words = line.split()
        if len(words) == 5:
            try:
                return Totals(*(int(word, 16) for word in words))
            except ValueError:
                continue  # the header has five words, too
    return Totals(0, 0, 0, 0, 0)


def _endpoint(text: str) -> tuple[str, int]:
    """Return address and port of ``C0000264:0050`` or ``[2001:...:0001]:0050``."""
    host, _, port = text.rpartition(":")
    if host.startswith("["):
        return _colons(host.strip("[]")), int(port, 16)
    return format_address(Address(bytes.fromhex(host))), int(port, 16)


def _colons(text: str) -> str:
    return format_address(Address(bytes.fromhex(text.replace(":", ""))))
