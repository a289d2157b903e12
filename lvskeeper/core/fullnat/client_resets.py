"""Ends the TCP connections of clients whose real server has failed or left.

If conntrack knows the server of each connection, nftables answers the next packet of such a client
with RST. Otherwise the kernel sends the RST, once IPVS has forgotten the connection. An
idle client sends nothing. So it is sent two ACKs with impossible sequence numbers from the virtual
server's address, and answers one of them (RFC 9293, 3.10.7.4).
"""

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.segments import ACK, bare_segment
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol, ServiceKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import format_address

TABLE: Final = "lvskeeper_resets"
MARK: Final = 0x4C5300FF
"""Firewall mark of the acknowledgements, which connection tracking must not see."""

_NUMBERS: Final = (0, 1 << 31)
"""Sequence numbers; one of them is outside every client's window."""


class FailedServer(NamedTuple):
    """A service with a real server that has failed."""

    service: ServiceKey
    server: DestKey
    is_tracked: bool
    """Whether connection tracking knows the server of each connection."""

    @property
    def virtual(self) -> DestKey:
        """Address and port of the service."""
        return DestKey(self.service.address, self.service.port)


def _elements(failed: Iterable[FailedServer], digit: str) -> str:
    return ", ".join(
        f"{format_address(server.service.address)} . {server.service.port} . "
        f"{format_address(server.server.address)} . {server.server.port}"
        for server in sorted(failed)
        if server.is_tracked and server.service.protocol is Protocol.TCP and server.service.port
        if (server.service.family is Family.INET) is (digit == "4")
    )


def changes_text(old: AbstractSet[FailedServer], new: AbstractSet[FailedServer]) -> str:
    """Return the commands that turn the table for *old* into the one for *new*."""
    return "".join(
        f"{verb} element inet {numbered(TABLE)} failed{digit} {{ {found} }}\n"
        for verb, failed in (("delete", old - new), ("add", new - old))
        for digit in "46"
        if (found := _elements(failed, digit))
    )


def resets_text(failed: Collection[FailedServer]) -> str:
    """Return the table that resets the clients of *failed*."""
    sets, rules = "", ""
    for family, digit, kind in (("ip", "4", "ipv4_addr"), ("ip6", "6", "ipv6_addr")):
        found = _elements(failed, digit)
        elements = f" elements = {{ {found} }};" if found else ""
        sets += (
            f"\tset failed{digit} {{ type {kind} . inet_service . {kind} . inet_service;"
            f"{elements} }}\n"
        )
        # A SYN begins a new connection, perhaps from the same port, and finds a living server.
        rules += (
            "\t\tmeta l4proto tcp tcp flags & (syn | rst) == 0 ct direction original "
            f"ct original {family} daddr . ct original proto-dst . ct reply {family} saddr . "
            f"ct reply proto-src @failed{digit} reject with tcp reset\n"
        )
    return (
        f"table inet {numbered(TABLE)} {{\n{sets}"
        "\tchain nudges {\n\t\ttype filter hook output priority -300; policy accept;\n"
        f"\t\tmeta mark {MARK:#x} notrack\n\t}}\n"
        f"\tchain clients {{\n{rules}\t}}\n"
        # IPVS gets packets on the input hook. Connections from the peer (conntrackd) bypass it.
        "\tchain input {\n\t\ttype filter hook input priority 0; policy accept;\n"
        "\t\tjump clients\n\t}\n"
        "\tchain forward {\n\t\ttype filter hook forward priority 0; policy accept;\n"
        "\t\tjump clients\n\t}\n}\n"
    )


def nudges(source: DestKey, target: DestKey) -> tuple[bytes, ...]:
    """Return packets from the virtual server *source* that make the client *target* answer."""
    return tuple(bare_segment(source, target, ACK, number) for number in _NUMBERS)
