"""Which machines of the site cannot be clients of a virtual server, because of how IPVS works."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.director.programs.proxy_headers import ON_DIRECTOR
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.doctor.findings import Finding, Grade, Needs
from lvskeeper.kernel.ipvs.proc import unanswered_clients
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.kernel.system.sysctls import strict_filter
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.sysctl_command import of_device, sysctl_command
from lvskeeper.units import Address, format_address, is_in_network

_USE_FULLNAT: Final = "if they need it, use lb_kind FNAT"
_NO_COPIES: Final = (
    Grade.WARNING,
    "state_sync cannot keep the connections to the real server on this director",
    "remove state_sync, or hand over with --force",
)


def own_clients(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield the limits of each forwarding method. Most are no fault: few sites meet them."""
    own = {present.address for present in network.addresses if not present.scope}
    strict = {place.address: place.device for place in needs.probes if strict_filter(place.device)}
    found: defaultdict[tuple[Grade, str, str], list[str]] = defaultdict(list)
    for virtual in needs.director.virtual_servers if needs.director else ():
        for limit in _limits(virtual, own, strict, is_pair=bool(needs.routers)):
            found[limit].append(virtual.name)
        local = {server.forward for server in virtual.real_servers if server.address in own}
        if needs.conntrackd and Forward.FULLNAT in local:
            found[_NO_COPIES].append(virtual.name)
    for (grade, text, advice), names in found.items():
        yield Finding("clients", grade, f"{in_words(names)}: {text}", f"({advice})")


def cut_off_clients(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield the clients that IPVS shows waiting for a server with NAT in their own network."""
    servers = [
        (virtual.name, server.key_in(key))
        for virtual in (needs.director.virtual_servers if needs.director else ())
        for server in virtual.real_servers
        if server.forward is Forward.NAT
        for key in virtual.keys
    ]
    unanswered = unanswered_clients() if servers else {}
    found: defaultdict[str, set[Address]] = defaultdict(set)
    for name, server in servers:
        for client in unanswered.get(server, ()):
            if _are_neighbours(client, server.address, network):
                found[name].add(client)
    for name, clients in found.items():
        named = in_words([format_address(client) for client in sorted(clients)])
        text = f"{name}: no answer reaches {named} in the real servers' network"
        cause = "with NAT, their replies do not pass this director"
        yield Finding("clients", Grade.PROBLEM, f"{text}: {cause}", "(use lb_kind FNAT)")


def _are_neighbours(client: Address, server: Address, network: Network) -> bool:
    return any(
        is_in_network(client, own.address, own.prefix)
        and is_in_network(server, own.address, own.prefix)
        for own in network.addresses
    )


def _limits(
    virtual: VirtualServerSpec, own: set[Address], strict: dict[Address, str], *, is_pair: bool
) -> Iterator[tuple[Grade, str, str]]:
    methods = {server.forward for server in virtual.real_servers}
    local = [server for server in virtual.real_servers if server.address in own]
    if any(server.proxy_protocol for server in local):
        yield Grade.PROBLEM, f"proxy_protocol cannot work: {ON_DIRECTOR.text}", ON_DIRECTOR.hint
    if Forward.DR in methods and local:
        yield Grade.NOTE, "programs on a real server reach only that server itself", _USE_FULLNAT
    elif methods & {Forward.DR, Forward.TUN}:
        text = "for other machines; programs on the master get no answer, and those on a real "
        yield Grade.NOTE, f"{text}server reach only that server itself", _USE_FULLNAT
    if Forward.NAT not in methods:
        return
    if local and is_pair and len(local) < len(virtual.real_servers):
        text = "while this real server is a backup, its replies with NAT do not pass the master"
        yield Grade.WARNING, text, "use lb_kind FNAT or DR"
        return
    text = "for other networks; programs beside the real servers get no answer"
    yield Grade.NOTE, text, _USE_FULLNAT
    devices = {strict[vip] for vip in virtual.addresses if len(vip) == 4 and vip in strict}
    for device in () if virtual.sends_headers else sorted(devices):
        text = f"programs on a backup get no answer while rp_filter of {device} is strict"
        command = sysctl_command({of_device(device, "rp_filter"): 2})
        yield Grade.NOTE, text, f"if they need it, run `{command}`"
