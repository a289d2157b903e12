"""What the rules of nftables, and so the rules of iptables-nft, do with the client's packets.

A table owned by this process marks these packets, and the kernel reports each rule that decides
about a marked packet. The kernel removes the table when this process ends, even if it is killed
(``flags owner``).
"""

import os
import socket
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import TABLE
from lvskeeper.core.trace.steps import Endpoint, Flag, Place, RuleDrop, Step
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.monitor import Monitor, Overrun
from lvskeeper.kernel.nft.client import refusal
from lvskeeper.kernel.nft.generation import Generation
from lvskeeper.kernel.nft.libnftables import Context
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, NFTABLES, attributes
from lvskeeper.kernel.system.sockets import set_receive_buffer
from lvskeeper.kernel.trace import listing
from lvskeeper.kernel_names import numbered
from lvskeeper.netlink import messages
from lvskeeper.units import Address, format_address

_GROUP: Final = 9
"""``NFNLGRP_NFTRACE`` of ``nfnetlink.h``."""
_TRACE: Final = NFTABLES << 8 | 17
"""``NFT_MSG_TRACE`` of ``nf_tables.h``, as the numbers below."""
_TABLE, _CHAIN, _RULE, _TYPE, _VERDICT, _ID = 1, 2, 3, 4, 5, 6
_NETWORK, _TRANSPORT, _IN, _OUT, _POLICY = 8, 9, 10, 12, 16
_BY_POLICY, _BY_RULE = 1, 3
_CODE: Final = 1
_DROP: Final = 0
_CODE_MASK: Final = 0xFF
_FAMILIES: Final = {1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6"}
_BUFFER: Final = 4 << 20
"""Bytes. Room for the messages of some thousand packets."""
_LIMIT: Final = "limit rate 100/second burst 200 packets"
"""Limits the marked packets, because each causes some 20 trace messages."""
_CONNTRACK: Final = Path("/proc/sys/net/netfilter/nf_conntrack_count")


@final
class TraceMessage(Struct, frozen=True):
    """A message of the kernel about a marked packet."""

    at: float
    packet: int
    family: str
    table: str
    chain: str
    rule: int
    dropped: bool
    by_policy: bool
    headers: Headers | None
    device_in: int = 0
    device_out: int = 0


@final
class Headers(Struct, frozen=True):
    """The endpoints, protocol, flags and sizes of a packet."""

    source: Endpoint
    target: Endpoint
    protocol: int
    flags: Flag
    length: int
    payload: int


def ruleset(table: str, client: Address) -> str:
    """Return the table that marks the packets of *client*."""
    family, address = ("ip" if len(client) == 4 else "ip6"), format_address(client)
    mark = f"\t\t{family} saddr {address} jump marked\n\t\t{family} daddr {address} jump marked\n"
    return (
        f"table inet {table} {{\n\tflags owner\n"
        f"\tchain marked {{\n\t\t{_LIMIT} meta nftrace set 1\n\t}}\n"
        f"\tchain first {{\n\t\ttype filter hook prerouting priority -350\n{mark}\t}}\n"
        f"\tchain local {{\n\t\ttype filter hook output priority -350\n{mark}\t}}\n"
        "\tchain last {\n\t\ttype filter hook postrouting priority 350\n\t}\n}\n"
    )


def reply_rules(table: str, client: Address) -> str:
    """Return the chain that marks replies addressed to a LIP, as in FULLNAT.

    The chain would switch conntrack on, so add it only where conntrack is already in use.
    """
    family, address = ("ip" if len(client) == 4 else "ip6"), format_address(client)
    chain = f"inet {table} replies"
    return (
        f"add chain {chain} {{ type filter hook prerouting priority -190; }}\n"
        f"add rule {chain} ct original {family} saddr {address} jump marked\n"
    )


@final
class RuleTrace(Monitor[TraceMessage]):
    """Receives what rules do with the packets of a client.

    Raises :class:`OperatorError` if this kernel cannot mark packets.
    """

    def __init__(self, client: Address) -> None:
        self._context: Final = Context()
        super().__init__("the rules of nftables", NETLINK_NETFILTER, (_GROUP,), _enlarge)
        self.table: Final = f"lvskeeper_trace_{os.getpid()}"
        self.reader: Final = RuleReader(self.table)
        self._client: Final = client
        self._tracked = False
        try:
            self._run(ruleset(self.table, client))
            self.mark_replies()
        except OperatorError:
            self.close()
            raise

    def mark_replies(self) -> None:
        """Report the replies to local addresses, too, if conntrack is in use."""
        if not self._tracked and _conntrack_is_used():
            self._run(reply_rules(self.table, self._client))
            self._tracked = True

    def _run(self, text: str) -> None:
        if errors := self._context.run(text):
            raise refusal(errors, text)

    def close(self) -> None:
        """Remove the table."""
        self._context.close()
        super().close()

    def _read(self, data: bytes) -> Iterator[TraceMessage]:
        now = time.monotonic()
        for kind, _, start, end in messages(data):
            if kind != _TRACE:
                continue
            found = attributes(data, start + FIRST, end)
            number = {name: int.from_bytes(value, "big") for name, value in found.items()}
            yield TraceMessage(
                now,
                number.get(_ID, 0),
                _FAMILIES.get(data[start + FIRST - 4], "?"),
                _text(found.get(_TABLE, b"")),
                _text(found.get(_CHAIN, b"")),
                number.get(_RULE, 0),
                _is_drop(number.get(_TYPE, 0), found),
                number.get(_TYPE) == _BY_POLICY,
                read_headers(found.get(_NETWORK, b""), found.get(_TRANSPORT, b"")),
                number.get(_IN, 0),
                number.get(_OUT, 0),
            )


@final
class RuleReader:
    """Turns reports into steps and verdicts."""

    def __init__(self, table: str) -> None:
        """Set the name of the table that marks packets."""
        self._table: Final = table
        self._headers: Final[dict[int, Headers]] = {}
        self._passed: Final[dict[int, tuple[str, ...]]] = {}
        """The chains that each packet has passed in the present hook."""
        self._texts: Final[dict[tuple[str, str, str], dict[int, str]]] = {}

    def read(self, reports: Iterable[TraceMessage | Overrun]) -> Iterator[Step | RuleDrop]:
        """Yield what *reports* say about packets."""
        for report in reports:
            if isinstance(report, Overrun):
                continue
            headers, own = report.headers, report.table == self._table
            if headers is not None:
                if own and (report.device_in or report.chain == "last"):
                    yield from self._step(report, headers)
                self._headers[report.packet] = headers
                self._passed[report.packet] = ()
            passed = self._passed.get(report.packet, ())
            if passed[-1:] != (report.chain,):
                self._passed[report.packet] = passed = (*passed, report.chain)
            if report.dropped and not own and (headers := self._headers.get(report.packet)):
                yield RuleDrop(
                    report.at,
                    headers.source,
                    headers.target,
                    headers.protocol,
                    report.family,
                    report.table,
                    report.chain,
                    "" if report.by_policy else self._text_of(report),
                    passed,
                    listing.chain_names(report.family, report.table),
                    self._device(report.device_in),
                    self._device(report.device_out),
                    report.packet,
                )

    def _step(self, report: TraceMessage, headers: Headers) -> Iterator[Step]:
        place = Place.SENT if report.chain == "last" else Place.RECEIVED
        if place is Place.RECEIVED and self._headers.get(report.packet) == headers:
            return  # an earlier chain has reported this packet
        device = report.device_out if place is Place.SENT else report.device_in
        yield Step(
            report.at,
            place,
            self._device(device),
            headers.source,
            headers.target,
            headers.protocol,
            headers.flags,
            headers.length,
            headers.payload,
            report.packet,
        )

    @staticmethod
    def _device(index: int) -> str:
        try:
            return socket.if_indextoname(index) if index else ""
        except OSError:
            return ""

    def _text_of(self, report: TraceMessage) -> str:
        """Return the text of a rule; nft lists the chain once."""
        place = report.family, report.table, report.chain
        if report.rule not in self._texts.get(place, {}):
            self._texts[place] = listing.rule_texts(*place)
        return self._texts[place].get(report.rule, f"handle {report.rule}")


def _is_drop(kind: int, found: dict[int, bytes]) -> bool:
    if kind == _BY_POLICY:
        return int.from_bytes(found.get(_POLICY, b"\1"), "big") == _DROP
    if kind != _BY_RULE or _VERDICT not in found:
        return False
    verdict = attributes(found[_VERDICT], 0, len(found[_VERDICT]))
    code = int.from_bytes(verdict.get(_CODE, b"\1"), "big", signed=True)
    return code >= 0 and code & _CODE_MASK == _DROP


def read_headers(network: bytes, transport: bytes) -> Headers | None:
    """Parse the network and transport headers of a packet; ``None`` without an IP header."""
    if len(network) >= 20 and network[0] >> 4 == 4:
        protocol, source, target = network[9], network[12:16], network[16:20]
        length = int.from_bytes(network[2:4], "big")
        payload = length - (network[0] & 15) * 4
    elif len(network) >= 40 and network[0] >> 4 == 6:
        protocol, source, target = network[6], network[8:24], network[24:40]
        payload = int.from_bytes(network[4:6], "big")
        length = payload + 40
    else:
        return None
    ports = [int.from_bytes(transport[at : at + 2], "big") for at in (0, 2)]
    flags = 0
    if protocol == 6 and len(transport) >= 14:
        flags = transport[13] & 0x1F
        payload -= (transport[12] >> 4) * 4
    return Headers(
        Endpoint(Address(source), ports[0]),
        Endpoint(Address(target), ports[1]),
        protocol,
        Flag(flags),
        length,
        payload,
    )


def _text(name: bytes) -> str:
    return name.rstrip(b"\0").decode(errors="replace")


def _enlarge(receiver: socket.socket) -> None:
    set_receive_buffer(receiver, _BUFFER)


def _conntrack_is_used() -> bool:
    """Return whether conntrack has entries in this namespace, or FULLNAT needs it."""
    try:
        if int(_CONNTRACK.read_text(encoding="ascii")):
            return True
    except OSError:
        return False
    generation = Generation()
    try:
        return generation.has_table(numbered(TABLE))
    finally:
        generation.close()
