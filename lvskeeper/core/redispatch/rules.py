"""The nftables table that watches the handshakes between clients and real servers.

For all services with NAT or FULLNAT, it reports a refusal: a segment with RST, ACK and the sequence
number 0. For services with ``redispatch`` it does more:

- It keeps each SYN in a set, until the server's SYN-ACK passes, or with DR and TUN the client's
  ACK. Other packets prove nothing, because clients repeat their data to a dead server.
- It reports once a second that SYNs pass, so that an idle daemon need not read the sets.
- It notes when each server has last answered a client in that way.
- It drops the first refusal of each connection, so that the client repeats its SYN. The second one
  passes, or clients would hang where all servers refuse.

The chains that all packets pass end with their first rule for most of them.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.client_resets import MARK as NUDGE_MARK
from lvskeeper.core.fullnat.nft_parts import FAMILY, INPUT_PRIORITY
from lvskeeper.core.fullnat.timed_sets import (
    ALIVE,
    COLLECTED_OFTEN,
    ENDED,
    MAX_ELEMENTS,
    chain_lines,
    table_text,
    timed,
    timed_set,
)
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.paths import (
    ADDRESS_TYPE,
    DIGIT,
    HEADER_SIZE,
    IP,
    Embedded,
    Method,
    Path,
    Tunnel,
)
from lvskeeper.kernel_names import daemon_number, numbered
from lvskeeper.units import Address, format_address

TABLE: Final = "lvskeeper_handshakes"
FIN_MARK: Final = 0x4C5300FE
"""Firewall mark of the FINs that only IPVS may see."""

PENDING_TIMEOUT: Final = 4.5
"""Seconds for which a SYN stays in its set. Clients repeat it after 1, 2 and 4 more seconds."""
HIDDEN_TIMEOUT: Final = 10.0
"""Seconds in which a second refusal of a connection passes."""
ALIVE_TIMEOUT: Final = 1.0
"""Seconds after the daemon's last FIN at which refusals pass to clients of SYN cookies again.

These clients are connected already, and repeat nothing unless the daemon wakes them.
"""
SYN_INTERVAL: Final = 1.0
"""Seconds between two reports that SYNs pass."""
SYN_PREFIX: Final = "syn"
MAX_FIRST_ACKS: Final = 4 * MAX_ELEMENTS
"""Limit for the first ACKs of SYN cookies, which stay although their server answers."""
MAX_SINGLE_ADDRESSES: Final = 1000
"""nft loads addresses slowly. More reporting servers than these are matched without their last
byte, so refusals of their neighbours are reported, too."""

_FIRST_GROUP: Final = 0x4C53
_ICMP_HEADER_SIZE: Final = 8


def report_group() -> int:
    """Return the ``NFLOG`` group of this daemon's reports."""
    return _FIRST_GROUP + daemon_number() - 1


@final
class Watched(Struct, frozen=True):
    """What the table watches. All but *reporting* is for ``redispatch``."""

    reporting: frozenset[Address] = frozenset()
    """The servers whose refusals are reported."""
    paths: frozenset[Path] = frozenset()
    tunnels: frozenset[Tunnel] = frozenset()
    services: frozenset[DestKey] = frozenset()
    cookies: frozenset[DestKey] = frozenset()
    """The services with ``syn_proxy``."""
    tracked: frozenset[DestKey] = frozenset()
    """The services with :attr:`Method.TRACKED`."""
    servers: frozenset[DestKey] = frozenset()
    """The real servers with :attr:`Method.NAT`."""


@final
class Table:
    """The table for *watched*: its sets and chains, and the elements that lvskeeper loads."""

    def __init__(self, watched: Watched) -> None:
        self._watched = watched
        self._paths = sorted(watched.paths, key=_rank)
        self._sizes = sorted({path.size for path in self._paths})
        self.lines: list[str] = []
        self.elements: dict[str, frozenset[str]] = {}
        if self._paths:
            self._add_sets()
            self._add_hiding()
            self._add_output()
        if watched.cookies:
            self._add_cookies()
        self._add_forward()

    def text(self) -> str:
        """Return the commands that create it; empty if nothing is watched."""
        if not (self._watched.reporting or self._paths):
            return ""
        return table_text(TABLE, self.lines) + _commands("add", self.elements)

    def changes_from(self, old: Table) -> str | None:
        """Return the commands that turn *old* into it and keep the unanswered SYNs, if any can."""
        if not self._paths or self.lines != old.lines:
            return None
        before, after = old.elements, self.elements
        gone = {name: before[name] - after[name] for name in after}
        new = {name: after[name] - before[name] for name in after}
        return _commands("delete", gone) + _commands("add", new)

    def _fixed_set(self, name: str, key: str, elements: Iterable[str]) -> None:
        self.lines.append(f"set {name} {{ {key}; }}")
        self.elements[name] = frozenset(elements)

    def _timed_set(self, name: str, key: str, timeout: float, more: str = "") -> None:
        self.lines.append(timed_set(name, key, timeout, more))

    def _endpoint_set(self, name: str, size: int, endpoints: Iterable[DestKey]) -> None:
        elements = (
            f"{format_address(address)} . {port}"
            for address, port in endpoints
            if len(address) == size
        )
        self._fixed_set(f"{name}{DIGIT[size]}", f"type {_endpoint_type(size)}", elements)

    def _chain(self, name: str, rules: Iterable[str], hook: str = "") -> None:
        self.lines += chain_lines(name, rules, hook)

    def _add_sets(self) -> None:
        watched = self._watched
        for path in self._paths:
            self._timed_set(path.set_name, path.set_type, PENDING_TIMEOUT, COLLECTED_OFTEN)
            self._timed_set(path.served_name, path.served_type, PENDING_TIMEOUT)
            if path.method is Method.NAT:
                self._endpoint_set("nat_servers", path.size, watched.servers)
            elif path.method is Method.TRACKED:
                self._endpoint_set("tracked", path.size, watched.tracked)
        for size in self._sizes:
            digit, quoted = DIGIT[size], _quoted_by_icmp(size)
            self._endpoint_set("services", size, watched.services)
            self._timed_set(f"hidden{digit}", f"type {_endpoint_type(size)}", HIDDEN_TIMEOUT)
            # The same two as numbers, because nft compares offsets with nothing else.
            numbers = (
                f"0x{address.hex()} . {port}"
                for address, port in watched.services
                if len(address) == size
            )
            self._fixed_set(f"raw_services{digit}", f"typeof {quoted.endpoint(1)}", numbers)
            self._timed_set(f"raw_hidden{digit}", f"typeof {quoted.endpoint(0)}", HIDDEN_TIMEOUT)
            if watched.cookies:
                self._endpoint_set("cookies", size, watched.cookies)
        if watched.cookies:
            self._timed_set(ALIVE, "type inet_proto", ALIVE_TIMEOUT)

    def _add_hiding(self) -> None:
        """Add the chains that drop refusals. They follow IPVS, which has restored the service."""
        resets, errors = [], []
        for size in self._sizes:
            ip, digit, quoted = IP[size], DIGIT[size], _quoted_by_icmp(size)
            service, client = f"{ip} saddr . tcp sport", f"{ip} daddr . tcp dport"
            if self._watched.cookies:
                resets.append(f"{service} @cookies{digit} meta l4proto != @{ALIVE} accept")
            resets.append(f"{service} @services{digit} {_drop_first(client, f'hidden{digit}')}")
            errors.append(
                f"meta nfproto ipv{digit} {quoted.is_tcp} "
                f"{quoted.endpoint(1)} @raw_services{digit} "
                + _drop_first(quoted.endpoint(0), f"raw_hidden{digit}")
            )
        self._chain("hide_reset", resets)
        self._chain("hide_error", errors)
        if any(path.translates for path in self._paths):
            rules = (
                "tcp flags & rst == 0 accept",
                "tcp flags & ack == ack tcp sequence 0 goto hide_reset",
                "icmp type destination-unreachable icmp code != frag-needed goto hide_error",
                "icmpv6 type destination-unreachable goto hide_error",
            )
            # After IPVS, and after the rules that correct the source of its replies
            self._chain("to_clients", rules, "forward priority 102")

    def _add_output(self) -> None:
        """Add the chains for packets to servers. They follow IPVS, and precede firewalls."""
        syns, acks = [], []
        self._timed_set("announced", "type inet_proto", SYN_INTERVAL)
        announce = (
            "meta l4proto != @announced add @announced { meta l4proto } "
            f'log prefix "{SYN_PREFIX}" group {report_group()} queue-threshold 1 snaplen 1'
        )
        self._chain("announce", [announce])
        for path in self._paths:
            if path.method is not Method.TUN:
                # In one rule, nft would list these two without the protocol, and load that wrongly.
                name = f"note_{path.method.value}{DIGIT[path.size]}"
                self._chain(name, [f"update @{path.set_name} {{ {path.key()} }}", "goto announce"])
                syns.append(f"{_belongs_to(path)} goto {name}")
            if path.method is Method.DR:
                acks.append(_end_element(path, path.key()))
        # Checks and probes have a socket; packets of clients have none.
        self._chain("syn", ("meta skuid >= 0 accept", *syns))
        self._chain("ack", acks)
        alive = f" update @{ALIVE} {{ meta l4proto }}" if self._watched.cookies else ""
        rules = (
            # The FINs of lvskeeper have no ACK.
            f"tcp flags & (syn | rst | ack) == ack {'goto ack' if acks else 'accept'}",
            "tcp flags & (syn | ack) == syn goto syn",
            f"meta mark {FIN_MARK:#x}{alive} drop",
            "meta l4proto tcp accept",
            # The director itself reports a server that does not answer ARP.
            "icmp type destination-unreachable icmp code host-unreachable goto hide_error",
            "icmpv6 type destination-unreachable icmpv6 code addr-unreachable goto hide_error",
            *self._tunnel_rules(),
        )
        self._chain("to_servers", rules, "output priority -50")

    def _tunnel_rules(self) -> Iterator[str]:
        tunnels = sorted(self._watched.tunnels, key=lambda found: (found.path.set_name, found[1:]))
        if tunnels:
            yield "meta skuid >= 0 accept"  # a probe at the VIP
        for path, match, start in tunnels:
            inner, key = Embedded(path.size, start), path.tunnel_key(start)
            packet = f"meta nfproto ipv{DIGIT[path.server_size]} {match} {inner.is_tcp}"
            yield f"{packet} {inner.flags} & 0x14 == 0x10 {_end_element(path, key, start)}"
            yield (
                f"{packet} {inner.flags} & 0x12 == 0x02 "
                f"{inner.endpoint(1)} @raw_services{DIGIT[path.size]} "
                f"update @{path.set_name} {{ {key} }} goto announce"
            )

    def _add_cookies(self) -> None:
        """Add the chains for clients of SYN cookies, which the daemon wakes with a nudge.

        Their answer is a valid cookie again, so the kernel sends a new SYN to a server. But a
        client that has sent its first byte answers with the next sequence number. The kernel would
        accept that cookie too, and the server would lose the byte. So the answer gets the number of
        the client's first ACK.
        """
        cookie, options = "tcp sport . tcp ackseq", timed(HIDDEN_TIMEOUT, MAX_FIRST_ACKS)
        self.lines.append(f"map first_acks {{ typeof {cookie} : tcp sequence; {options} }}")
        remember = f"update @first_acks {{ {cookie} : tcp sequence }}"
        self._chain(
            "renumber", (f"tcp sequence set {cookie} map @first_acks {remember} accept", "drop")
        )
        noting, guarding, resetting = [], [], []
        for size in self._sizes:
            ip, digit, kind = IP[size], DIGIT[size], _endpoint_type(size)
            source, target = f"{ip} saddr . tcp sport", f"{ip} daddr . tcp dport"
            woken = f"woken{digit}"
            self._timed_set(woken, f"type {kind} . {kind}", PENDING_TIMEOUT)
            noting.append(f"{source} @cookies{digit} update @{woken} {{ {target} . {source} }}")
            guarding += [
                f"{source} . {target} @{woken} goto renumber",
                f"{target} @cookies{digit} {remember}",
            ]
            resetting.append(f"{source} . {target} @{woken} reject with tcp reset")
        nudges = (f"meta mark != {NUDGE_MARK:#x} accept", "notrack", *noting)
        self._chain("nudges", nudges, "output priority -300")
        others = (
            "ct state established,related accept",
            "tcp flags & (fin | syn | rst | psh | ack) != ack accept",
        )
        self._chain("answers", (*others, *guarding), f"input priority {INPUT_PRIORITY - 1}")
        # If the SYN cookies have not taken the packet of a woken client, no server is left.
        # The defences come later, and would drop it.
        others = ("ct state != new accept", "tcp flags & (syn | rst) != 0 accept")
        self._chain("unserved", (*others, *resetting), f"input priority {INPUT_PRIORITY + 1}")

    def _add_forward(self) -> None:
        """Add the chains for answers of servers. They precede IPVS, which hides the server."""
        reports = []
        for size, ip in IP.items():
            digit, server = DIGIT[size], f"{ip} saddr . tcp sport"
            addresses, mask = _networks([a for a in self._watched.reporting if len(a) == size])
            self._fixed_set(f"reporting{digit}", f"type {ADDRESS_TYPE[size]}", addresses)
            self._timed_set(f"reported{digit}", f"type {_endpoint_type(size)}", 1.0)
            reports.append(
                f"{ip} saddr{mask} @reporting{digit} {server} != @reported{digit} "
                f"add @reported{digit} {{ {server} }} "
                f"log group {report_group()} queue-threshold 1 snaplen 64"
            )
        self._chain("report", reports)
        rules = ["tcp flags & (rst | ack) != rst | ack accept", "tcp sequence 0 goto report"]
        if translating := [path for path in self._paths if path.translates]:
            self._chain("answer", (_end_element(p, p.key(reply=True)) for p in translating))
            rules[:0] = ["tcp flags & (syn | rst) == 0 accept", "tcp flags & syn != 0 goto answer"]
        self._chain("from_servers", rules, "forward priority 0")


def _rank(path: Path) -> tuple[bool, str]:
    """Return the order of the rules: a SYN that fits several paths belongs to the first."""
    return path.method is Method.NAT, path.set_name


def _endpoint_type(size: int) -> str:
    return f"{ADDRESS_TYPE[size]} . inet_service"


def _quoted_by_icmp(size: int) -> Embedded:
    return Embedded(size, HEADER_SIZE[size] + _ICMP_HEADER_SIZE)


def _belongs_to(path: Path) -> str:
    """Return the match for the SYNs of services with ``redispatch`` that take *path*."""
    digit, destination = DIGIT[path.size], f"{IP[path.size]} daddr . tcp dport"
    service = f"meta l4proto tcp ct original {IP[path.size]} daddr . ct original proto-dst"
    if path.method is Method.COOKIE:  # such a SYN carries the cookie as its acknowledgement number
        return f"tcp ackseq != 0 {service} @cookies{digit}"
    if path.method is Method.TRACKED:
        return f"{service} @tracked{digit}"
    return f"{destination} @{'nat_servers' if path.method is Method.NAT else 'services'}{digit}"


def _end_element(path: Path, key: str, start: int = 0) -> str:
    return (
        f"{key} @{path.set_name} update @{path.set_name} {{ {key} {ENDED} }} "
        f"update @{path.served_name} {{ {path.server_key(start)} }}"
    )


def _drop_first(client: str, name: str) -> str:
    """Return statements that drop the first packet for *client*; none if the set *name* is full."""
    return f"{client} != @{name} add @{name} {{ {client} }} drop"


def _networks(addresses: list[Address]) -> tuple[Iterable[str], str]:
    """Return the elements for *addresses* of one family, and the mask to apply before a lookup."""
    if len(addresses) <= MAX_SINGLE_ADDRESSES:
        return map(format_address, addresses), ""
    mask = Address(b"\xff" * (len(addresses[0]) - 1) + b"\0")
    networks = {Address(address[:-1] + b"\0") for address in addresses}
    return map(format_address, networks), f" & {format_address(mask)}"


def _commands(verb: str, elements: Mapping[str, frozenset[str]]) -> str:
    return "".join(
        f"{verb} element {FAMILY} {numbered(TABLE)} {name} {{ {', '.join(sorted(found))} }}\n"
        for name, found in elements.items()
        if found
    )
