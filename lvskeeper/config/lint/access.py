"""Rules for access lists and limits per client."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.lint.context import Site
from lvskeeper.config.lint.host import Host
from lvskeeper.config.values.access import list_name
from lvskeeper.core.access.spec import Networks
from lvskeeper.units import Address, format_address

MAX_SERVERS_WITH_RULES: Final = 2000
"""Virtual servers with access rules. The time to load them grows with the square."""


def lint_access(
    sites: Sequence[Site], lists: Mapping[str, Networks], host: Host | None
) -> Iterator[Diagnostic]:
    """Find lists that refuse a whole address family, or the clients next to the director."""
    reported: set[str] = set()
    yield from _too_many(sites)
    for site in sites:
        server = site.server
        allowed = {part.size for name in server.allow for part in lists[name].parts}
        if allowed:
            for size in sorted(site.families - allowed):
                family = "IPv4" if size == 4 else "IPv6"
                message = f"all {family} clients are refused, because allow has no {family} network"
                at = site.span("allow", "waddr_group_name")
                yield warning(Code.ACCESS, at, message, f"Add the {family} networks to serve.")
        for name in server.deny:
            spared = [lists[name] for name in server.no_track]
            if name not in reported and (found := _covered(site, lists[name], spared, host)):
                reported.add(name)
                line = next(
                    directive
                    for directive in site.at.children or ()
                    if _names(directive.words, name)
                )
                hint = "Remove it from the list, or name your own networks in `no_track`."
                yield warning(Code.OWN_NETWORK, line.span(1), found, hint)


def _too_many(sites: Sequence[Site]) -> Iterator[Diagnostic]:
    ruled = (
        [
            site
            for site in sites
            if (server := site.server).allow
            or server.deny
            or server.client_rate
            or server.client_connections
        ]
        if len(sites) > MAX_SERVERS_WITH_RULES
        else []
    )
    if len(ruled) > MAX_SERVERS_WITH_RULES:
        message = (
            f"{len(ruled):,} virtual servers have access rules; "
            f"above {MAX_SERVERS_WITH_RULES:,}, the kernel "
            "needs long to load them, and at about 5,000 the start fails"
        )
        hint = "Join services with the same real servers in a virtual_server_group."
        yield warning(Code.ACCESS, ruled[MAX_SERVERS_WITH_RULES].name, message, hint)


def _names(words: Sequence[str], name: str) -> bool:
    return len(words) > 1 and list_name(words) == name


def _covered(site: Site, denied: Networks, spared: list[Networks], host: Host | None) -> str:
    """Return a message if *denied* covers a local network; single addresses do not count."""
    for address, longest, what in _own(site, host):
        network = denied.around(address, longest)
        if network and not any(networks.around(address, longest) for networks in spared):
            text = f"{format_address(Address(network[0]))}/{network[1]}"
            return f"the list refuses the clients in {text}, which contains {what}"
    return ""


def _own(site: Site, host: Host | None) -> Iterator[tuple[Address, int, str]]:
    """Yield an address of each own network, the longest prefix that it may have, and its name."""
    given = [(member.address, "the virtual address") for member in site.members if member.address]
    given += [(real.address, "the real server") for real in site.server.real_servers]
    for address, what in given:
        if len(address) in site.families:
            yield address, 8 * len(address) - 1, f"{what} {format_address(address)}"
    if host is None or 4 not in site.families:
        return
    for name in host.interfaces():
        for network in host.networks(name):
            address = Address(network.network_address.packed)
            yield address, min(network.prefixlen, 31), f"the network {network} at {name}"
