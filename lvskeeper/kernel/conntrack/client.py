"""The kernel's connection tracking over netlink: its counters, and entries with a local address.

The numbers are from ``linux/netfilter/nfnetlink_conntrack.h`` and ``nfnetlink.h``. Counters and
entries belong to the network namespace of the thread that makes the first call.
"""

import errno
from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from struct import pack
from typing import Final, NamedTuple, NoReturn, final

from lvskeeper.core.fullnat.capacity import ConntrackStats
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol, ServiceKey
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.channel import (
    NetlinkChannel,
    NetlinkError,
    NetlinkLostError,
    SocketFactory,
)
from lvskeeper.kernel.nft.nfnetlink import FIRST, NESTED, attributes, open_netfilter_socket, request
from lvskeeper.netlink import (
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_DUMP,
    NLM_F_EXCL,
    NLMSG_DONE,
    NLMSG_ERROR,
    CodecError,
    attribute,
    messages,
    walk,
)
from lvskeeper.units import NO_ADDRESS, Address

CT_GET: Final = 0x101
"""``NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET``, and so on."""
CT_NEW: Final = 0x100
CT_DELETE: Final = 0x102
CT_GET_STATS_CPU: Final = 0x104
CT_GET_STATS: Final = 0x105

TUPLE_ORIGINAL: Final = 1
TUPLE_REPLY: Final = 2
ENTRY_STATUS, STATUS_MASK = 3, 26
SEEN_REPLY, ASSURED, SOURCE_NAT, DESTINATION_NAT = 1 << 1, 1 << 2, 1 << 4, 1 << 5
"""``IPS_SEEN_REPLY``, ``IPS_ASSURED``, ``IPS_SRC_NAT`` and ``IPS_DST_NAT``."""
PROTOCOL_INFO, INFO_TCP = 4, 1
TCP_STATE, TCP_FLAGS_ORIGINAL = 1, 4
TCP_ENDED: Final = frozenset({b"\7", b"\10"})
"""``TCP_CONNTRACK_TIME_WAIT`` and ``TCP_CONNTRACK_CLOSE``."""
TCP_OPENING: Final = frozenset({b"\1", b"\2"})
"""``TCP_CONNTRACK_SYN_SENT`` and ``TCP_CONNTRACK_SYN_RECV``."""
ENTRY_TIMEOUT: Final = 7
ENTRY_ID: Final = 12
ENTRY_ZONE: Final = 18
ENTRY_COOKIE, COOKIE_NUMBER = 24, 1
"""``CTA_SYNPROXY`` and ``CTA_SYNPROXY_ISN``; each copy has them, with 0 if it had no cookie."""
TUPLE_IP: Final = 1
TUPLE_PROTOCOL: Final = 2
IP_SOURCE: Final = {Family.INET: 1, Family.INET6: 3}
IP_DESTINATION: Final = {Family.INET: 2, Family.INET6: 4}
"""``CTA_IP_V4_DST`` and ``CTA_IP_V6_DST``."""
PROTOCOL_NUMBER: Final = 1
SOURCE_PORT: Final = 2
DESTINATION_PORT: Final = 3
FILTER: Final = 25
FILTER_ORIGINAL_FLAGS, FILTER_REPLY_FLAGS = 1, 2
FILTER_PROTOCOL: Final = 1 << 3
FILTER_SOURCE: Final = 1 << 0
FILTER_DESTINATION: Final = 1 << 1
"""``CTA_FILTER_F_CTA_IP_DST`` of the kernel's ``nf_internals.h``."""

STATS_INSERT_FAILED: Final = 9
STATS_DROP: Final = 10
STATS_EARLY_DROP: Final = 11
STATS_ENTRIES: Final = 1
STATS_LIMIT: Final = 2


def status_filter(status: int, mask: int) -> bytes:
    """Return a filter for a dump; before Linux 5.15 the kernel ignores it."""
    return attribute(ENTRY_STATUS, status.to_bytes(4)) + attribute(STATUS_MASK, mask.to_bytes(4))


def protocol_filter(protocol: Protocol) -> bytes:
    """Return a filter for a dump; before Linux 5.8 the kernel ignores it."""
    number = attribute(TUPLE_PROTOCOL | NESTED, attribute(PROTOCOL_NUMBER, bytes((protocol,))))
    flags = attribute(FILTER_ORIGINAL_FLAGS, pack("=I", FILTER_PROTOCOL))
    return attribute(TUPLE_ORIGINAL | NESTED, number) + attribute(FILTER | NESTED, flags)


WITH_DESTINATION_NAT: Final = status_filter(DESTINATION_NAT, DESTINATION_NAT)
_COOKIE: Final = attribute(ENTRY_COOKIE | NESTED, 3 * attribute(COOKIE_NUMBER, bytes(4)))[:8]
"""What precedes the number of a SYN cookie."""
_MARKER: Final = attribute(PROTOCOL_NUMBER, bytes((Protocol.UDP,))) + attribute(
    SOURCE_PORT, bytes(2)
)
"""UDP from port 0, as the beacon and the sentinel have it."""


class Tracked(NamedTuple):
    """An entry that leads to a server."""

    protocol: int
    service: DestKey
    server: DestKey
    timeout: int
    """Seconds until it expires."""
    tcp_state: bytes | None


class Translated(NamedTuple):
    """An entry whose replies come from another address or port than the client has called."""

    ends: tuple[DestKey, DestKey, DestKey]
    """The client, the service and the server."""
    is_copy: bool
    """Whether the entry itself translates the destination, as conntrackd's do, and not IPVS."""
    has_ended: bool
    timeout: int


@final
class ConntrackClient:
    """One kernel's connection tracking.

    The methods raise :class:`~lvskeeper.errors.OperatorError` if the kernel refuses or does not
    answer; those that take raw attributes leave the errors of netlink to the caller. Kernels
    without ``nf_conntrack_netlink`` do not answer.
    """

    def __init__(self, factory: SocketFactory = open_netfilter_socket) -> None:
        self._channel: Final = NetlinkChannel(factory)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def stats(self) -> ConntrackStats:
        """Return the counters, summed over all CPUs; costs some 250 microseconds."""
        try:
            sequence = self._channel.sequence()
            parts = self._channel.call(request(CT_GET_STATS, 0, sequence), sequence)
            totals = _numbers(*parts[0]) if parts else {}
            sequence = self._channel.sequence()
            message = request(CT_GET_STATS_CPU, NLM_F_DUMP, sequence)
            processors = [_numbers(*part) for part in self._channel.dump(message, sequence)]
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("counters", error)
        failed, dropped, early = (
            sum(counters.get(kind, 0) for counters in processors)
            for kind in (STATS_INSERT_FAILED, STATS_DROP, STATS_EARLY_DROP)
        )
        entries, limit = totals.get(STATS_ENTRIES, 0), totals.get(STATS_LIMIT, 0)
        return ConntrackStats(entries, limit, failed, dropped, early)

    def count(self, address: Address, limit: int) -> int:
        """Return how many connections send their replies to *address*, *limit* at most.

        The kernel walks its table until *limit* is reached. That takes up to 1 s per million
        entries, and 20 us per match. So call it in a thread, with a small *limit*. If the kernel
        does not filter (IPv6, kernels before 5.8), it returns all entries of the family, which
        takes ten times as long.
        """
        sequence = self._channel.sequence()
        family = Family.of(address)
        found = 0
        try:
            for data in self._channel.stream(_search(address, family, sequence), sequence):
                if bytes(address) not in data:
                    continue  # true of most datagrams if the kernel does not filter
                for kind, number, start, end in messages(data):
                    is_entry = number == sequence and kind not in (NLMSG_DONE, NLMSG_ERROR)
                    if is_entry and reply_destination(data, start, end, family) == address:
                        found += 1
                if found >= limit:
                    self._channel.close()  # discard the rest of the dump
                    return limit
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)
        return found

    def count_injected(self) -> int:
        """Return how many entries conntrackd has created; it walks the whole table."""
        sequence, count = self._channel.sequence(), 0
        try:
            for data in self._channel.stream(request(CT_GET, NLM_F_DUMP, sequence), sequence):
                plain = data.count(_COOKIE + bytes(4))
                if plain == data.count(_COOKIE) and _MARKER not in data:
                    count += plain  # to parse them would take ten times as long
                    continue
                for _, _, start, end in messages(data):
                    found = attributes(data, start + FIRST, end)
                    if is_injected(found) and _MARKER not in found[TUPLE_ORIGINAL]:
                        count += 1
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)
        return count

    def forget(self, protocol: Protocol, service: DestKey, server: DestKey) -> int:
        """Delete the entries of *service* that lead to *server*, and no others; return how many.

        A *service* without an address or port matches all. This takes as long as :meth:`count`, so
        call it in a thread, too.
        """
        family = Family.of(server.address)
        try:
            matching = map(identity_of, self._leading_to(protocol, service, server))
            return sum(self.change(CT_DELETE, body, family) for body in list(matching))
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def forget_untranslated(self, services: AbstractSet[ServiceKey]) -> int:
        """Delete the unanswered entries of *services* without source NAT; return how many.

        Services with a firewall mark match none. Call it in a thread.
        """
        unset = SEEN_REPLY | SOURCE_NAT
        only = status_filter(0, unset)
        deleted = 0
        try:
            for family in {key.family for key in services}:
                stale = []
                for found in self.dump(only, family):
                    status = int.from_bytes(found.get(ENTRY_STATUS, b""))
                    if not status & unset and _needs_translation(found, family, services):
                        stale.append(identity_of(found))
                deleted += sum(self.change(CT_DELETE, body, family) for body in stale)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)
        return deleted

    def forget_unanswered(self, client: DestKey, service: DestKey | None, server: DestKey) -> None:
        """Delete the entry of a TCP connection if it leads to *server* and has had no reply.

        Without *service*, it is found by its replies, which must have no source NAT.
        """
        family = Family.of(client.address)
        if service is None:
            key = attribute(TUPLE_REPLY | NESTED, pack_tuple(Protocol.TCP, server, client, family))
        else:
            key = attribute(
                TUPLE_ORIGINAL | NESTED, pack_tuple(Protocol.TCP, client, service, family)
            )
        try:
            if found := self.get(key, family):
                replied = int.from_bytes(found[ENTRY_STATUS]) & SEEN_REPLY
                if not replied and ends_of(found[TUPLE_REPLY], family)[0] == server:
                    self.change(CT_DELETE, identity_of(found), family)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def translated(self, protocol: Protocol, *, only_copies: bool) -> Iterator[Translated]:
        """Yield the translated entries, except unfinished handshakes. It walks the whole table."""
        only = protocol_filter(protocol) + (WITH_DESTINATION_NAT if only_copies else b"")
        try:
            for family in Family:
                for found in self.dump(only, family):
                    entry = _read_translated(found, family, protocol)
                    if entry and (entry.is_copy or not only_copies):
                        yield entry
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def has_ended(self, client: DestKey, service: DestKey) -> bool | None:
        """Return whether a TCP connection is closed or reset; ``None`` if it has no entry."""
        family = Family.of(client.address)
        key = attribute(TUPLE_ORIGINAL | NESTED, pack_tuple(Protocol.TCP, client, service, family))
        try:
            found = self.get(key, family)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)
        return has_ended(found) if found else None

    def forget_one(self, protocol: Protocol, client: DestKey, service: DestKey) -> None:
        """Delete the entry of a connection, if it still exists."""
        self._change_one(CT_DELETE, protocol, client, service)

    def prolong(self, protocol: Protocol, client: DestKey, service: DestKey, seconds: int) -> None:
        """Let the entry of a connection last for *seconds*, or until its next packet."""
        timeout = attribute(ENTRY_TIMEOUT, seconds.to_bytes(4))
        self._change_one(CT_NEW, protocol, client, service, timeout)

    def _change_one(
        self, kind: int, protocol: Protocol, client: DestKey, service: DestKey, more: bytes = b""
    ) -> None:
        family = Family.of(client.address)
        key = attribute(TUPLE_ORIGINAL | NESTED, pack_tuple(protocol, client, service, family))
        try:
            self.change(kind, key + more, family)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def clients_of(self, protocol: Protocol, service: DestKey, server: DestKey) -> list[DestKey]:
        """Return the clients of *service* that *server* serves; see :meth:`forget`."""
        family = Family.of(server.address)
        try:
            return [
                ends_of(found[TUPLE_ORIGINAL], family)[0]
                for found in self._leading_to(protocol, service, server)
            ]
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def served_by(self, address: Address) -> Iterator[Tracked]:
        """Yield the open entries whose replies come from *address*; see :meth:`count`."""
        sequence, family = self._channel.sequence(), Family.of(address)
        try:
            for found in self._entries(
                _search_source(address, family, sequence), sequence, address
            ):
                if has_ended(found):  # most are, and this test is the cheaper one
                    continue
                server, _, _ = ends_of(found.get(TUPLE_REPLY, b""), family)
                if server.address == address:
                    _, destination, protocol = ends_of(found.get(TUPLE_ORIGINAL, b""), family)
                    timeout = int.from_bytes(found.get(ENTRY_TIMEOUT, b""))
                    state = tcp_info(found).get(TCP_STATE)
                    yield Tracked(protocol, destination, server, timeout, state)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            refuse("connections", error)

    def _leading_to(
        self, protocol: Protocol, service: DestKey, server: DestKey
    ) -> Iterator[dict[int, bytes]]:
        """Yield the attributes of the entries of *service* that lead to *server*."""
        sequence = self._channel.sequence()
        family = Family.of(server.address)
        message = _search_source(server.address, family, sequence)
        for found in self._entries(message, sequence, server.address):
            if _leads_to(found, family, protocol, service, server):
                yield found

    def _entries(
        self, message: bytes, sequence: int, part: bytes = b""
    ) -> Iterator[dict[int, bytes]]:
        """Yield the attributes of the entries of a dump; skip datagrams without *part*."""
        for data in self._channel.stream(message, sequence):
            if part in data:
                for kind, number, start, end in messages(data):
                    if number == sequence and kind not in (NLMSG_DONE, NLMSG_ERROR):
                        yield attributes(data, start + FIRST, end)

    def dump(self, only: bytes, family: Family) -> Iterator[dict[int, bytes]]:
        """Yield the attributes of the entries that pass the filter *only*."""
        sequence = self._channel.sequence()
        return self._entries(request(CT_GET, NLM_F_DUMP, sequence, family, only), sequence)

    def datagrams(self, only: bytes, family: Family) -> Iterator[bytes]:
        """Yield the same dump as the kernel sends it."""
        sequence = self._channel.sequence()
        return self._channel.stream(request(CT_GET, NLM_F_DUMP, sequence, family, only), sequence)

    def get(self, identity: bytes, family: Family) -> dict[int, bytes]:
        """Return the attributes of an entry; none if it has ended."""
        sequence = self._channel.sequence()
        try:
            message = request(CT_GET, 0, sequence, family, identity)
            ((data, start, end),) = self._channel.call(message, sequence)
        except NetlinkError as error:
            if error.number == errno.ENOENT:
                return {}
            raise
        return attributes(data, start + FIRST, end)

    def try_to_create(self, body: bytes, family: Family) -> None:
        """Create an entry, unless the table is full or already has one of its tuples."""
        flags, sequence = NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, self._channel.sequence()
        self._channel.batch(request(CT_NEW, flags, sequence, family, body), sequence)

    def change(self, kind: int, body: bytes, family: Family) -> bool:
        """Change or delete one entry; return false if it has ended in the meantime."""
        sequence = self._channel.sequence()
        try:
            self._channel.call(request(kind, NLM_F_ACK, sequence, family, body), sequence)
        except NetlinkError as error:
            if error.number == errno.ENOENT:
                return False
            raise
        return True


def _leads_to(
    found: Mapping[int, bytes],
    family: Family,
    protocol: Protocol,
    service: DestKey,
    server: DestKey,
) -> bool:
    """Return whether an entry belongs to *service* and its replies come from *server*."""
    if TUPLE_ORIGINAL not in found or TUPLE_REPLY not in found:
        return False
    _, destination, number = ends_of(found[TUPLE_ORIGINAL], family)
    answering, _, _ = ends_of(found[TUPLE_REPLY], family)
    return (
        number == protocol
        and answering == server
        and service.address in (NO_ADDRESS, destination.address)
        and service.port in (0, destination.port)
    )


def tcp_info(found: Mapping[int, bytes]) -> Mapping[int, bytes]:
    """Return the attributes of an entry's TCP state; none for other protocols."""
    for kind in (PROTOCOL_INFO, INFO_TCP):
        inner = found.get(kind, b"")
        found = attributes(inner, 0, len(inner))
    return found


def is_open(found: Mapping[int, bytes]) -> bool:
    """Return whether an entry is a TCP connection between its handshake and its end."""
    return tcp_info(found).get(TCP_STATE) not in {None, *TCP_OPENING, *TCP_ENDED}


def has_ended(found: Mapping[int, bytes]) -> bool:
    """Return whether an entry is a TCP connection that is closed or reset."""
    return tcp_info(found).get(TCP_STATE) in TCP_ENDED


def is_injected(found: Mapping[int, bytes]) -> bool:
    """Return whether a program such as conntrackd has created an entry, and not a packet."""
    bypasses_ipvs = int.from_bytes(found.get(ENTRY_STATUS, b"")) & DESTINATION_NAT
    return ENTRY_COOKIE in found and bool(bypasses_ipvs or not _had_cookie(found))


def _had_cookie(found: Mapping[int, bytes]) -> bool:
    cookie = found.get(ENTRY_COOKIE, b"")
    return any(attributes(cookie, 0, len(cookie)).get(COOKIE_NUMBER, b""))


def _read_translated(
    found: Mapping[int, bytes], family: Family, protocol: Protocol
) -> Translated | None:
    client, service, number = ends_of(found.get(TUPLE_ORIGINAL, b""), family)
    server = ends_of(found.get(TUPLE_REPLY, b""), family)[0]
    if server == service or number != protocol or ENTRY_ZONE in found:
        return None
    state = tcp_info(found).get(TCP_STATE)
    if state in TCP_OPENING:
        return None
    is_copy = bool(int.from_bytes(found.get(ENTRY_STATUS, b"")) & DESTINATION_NAT)
    timeout = int.from_bytes(found.get(ENTRY_TIMEOUT, b""))
    return Translated((client, service, server), is_copy, state in TCP_ENDED, timeout)


def _needs_translation(
    found: Mapping[int, bytes], family: Family, services: AbstractSet[ServiceKey]
) -> bool:
    """Return whether an entry belongs to one of *services*, and leads to a server.

    All UDP entries count: if a flow is older than its service, its entry names no server.
    """
    _, destination, number = ends_of(found.get(TUPLE_ORIGINAL, b""), family)
    local = ends_of(found.get(TUPLE_REPLY, b""), family)[0] == destination
    if number not in set(Protocol) or (local and number != Protocol.UDP):
        return False
    keys = (
        ServiceKey(family, Protocol(number), destination.address, port)
        for port in (destination.port, 0)
    )
    return not services.isdisjoint(keys)


def destinations_of(found: Mapping[int, bytes], family: Family) -> tuple[Address, Address]:
    """Return the destination addresses of an entry's original packets and of their replies."""
    original, reply = (ends_of(found[kind], family)[1] for kind in (TUPLE_ORIGINAL, TUPLE_REPLY))
    return original.address, reply.address


def ends_of(data: bytes, family: Family) -> tuple[DestKey, DestKey, int]:
    """Return source and destination of a tuple, and the number of its protocol."""
    parts = attributes(data, 0, len(data))
    hosts = attributes(parts.get(TUPLE_IP, b""), 0, len(parts.get(TUPLE_IP, b"")))
    ports = attributes(parts.get(TUPLE_PROTOCOL, b""), 0, len(parts.get(TUPLE_PROTOCOL, b"")))
    number = int.from_bytes(ports.get(PROTOCOL_NUMBER, b""), "big")

    def end(host: int, port: int) -> DestKey:
        address = Address(hosts.get(host, b""))
        return DestKey(address, int.from_bytes(ports.get(port, b""), "big"))

    source = end(IP_SOURCE[family], SOURCE_PORT)
    return source, end(IP_DESTINATION[family], DESTINATION_PORT), number


def pack_tuple(protocol: Protocol, source: DestKey, target: DestKey, family: Family) -> bytes:
    """Return the tuple that :func:`ends_of` reads."""
    hosts = attribute(IP_SOURCE[family], source.address)
    hosts += attribute(IP_DESTINATION[family], target.address)
    ports = attribute(PROTOCOL_NUMBER, bytes((protocol,)))
    ports += attribute(SOURCE_PORT, source.port.to_bytes(2))
    ports += attribute(DESTINATION_PORT, target.port.to_bytes(2))
    return attribute(TUPLE_IP | NESTED, hosts) + attribute(TUPLE_PROTOCOL | NESTED, ports)


def identity_of(found: Mapping[int, bytes]) -> bytes:
    """Return the attributes that identify an entry: its tuple, and its id and zone.

    Id and zone differ for a later entry with the same tuple.
    """
    named = attribute(TUPLE_ORIGINAL | NESTED, found[TUPLE_ORIGINAL])
    for kind in (ENTRY_ID, ENTRY_ZONE):
        if kind in found:
            named += attribute(kind, found[kind])
    return named


def reply_destination(data: bytes, start: int, end: int, family: Family) -> Address | None:
    """Return the destination of replies of the entry in a message: with FULLNAT, its LIP."""
    for kind, at, stop in walk(data, start + FIRST, end):
        if kind == TUPLE_REPLY:
            for inner, first, last in walk(data, at, stop):
                if inner == TUPLE_IP:
                    for field, begin, close in walk(data, first, last):
                        if field == IP_DESTINATION[family]:
                            return Address(data[begin:close])
            break
    return None


def _search(address: Address, family: Family, sequence: int) -> bytes:
    """Return a request for the entries whose replies go to *address*."""
    return _search_reply(IP_DESTINATION[family], FILTER_DESTINATION, address, family, sequence)


def _search_source(address: Address, family: Family, sequence: int) -> bytes:
    """Return a request for the entries whose replies come from *address*."""
    return _search_reply(IP_SOURCE[family], FILTER_SOURCE, address, family, sequence)


def _search_reply(end: int, flag: int, address: Address, family: Family, sequence: int) -> bytes:
    host = attribute(end, address)
    reply = attribute(TUPLE_REPLY | NESTED, attribute(TUPLE_IP | NESTED, host))
    flags = attribute(FILTER_REPLY_FLAGS, pack("=I", flag))
    # For IPv6 the kernel's filter is inverted (seen on 6.18): it returns all other entries.
    body = reply + attribute(FILTER | NESTED, flags) if family is Family.INET else b""
    return request(CT_GET, NLM_F_DUMP, sequence, family, body)


def _numbers(data: bytes, start: int, end: int) -> dict[int, int]:
    """Return the attributes of a message with counters, which netfilter sends as big endian."""
    found = attributes(data, start + FIRST, end)
    return {kind: int.from_bytes(value, "big") for kind, value in found.items()}


def refuse(what: str, error: Exception) -> NoReturn:
    """Raise the :class:`OperatorError` for a failed request."""
    reason = error.args[0] if error.args else str(error)
    hint = ""
    if isinstance(error, NetlinkError) and error.number in (errno.EINVAL, errno.EOPNOTSUPP):
        hint = "Load the module with `modprobe nf_conntrack_netlink`."
    raise OperatorError(
        f"cannot read the {what} of connection tracking: {reason}",
        status=ExitStatus.KERNEL,
        hint=hint,
    ) from error
