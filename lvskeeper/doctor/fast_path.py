"""Whether the devices and routes of this machine suit ``fast_path``."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.director.programs.fast_path import servers_of
from lvskeeper.doctor.findings import Finding, Needs, ok, warning
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.device_programs import require_room
from lvskeeper.kernel.bpf.fast_path import MAX_SERVERS, devices_with_addresses
from lvskeeper.kernel.bpf.obstacles import BRIDGE_FILTERS
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.units import Address, format_address

_PART: Final = "fast_path"


def fast_path(needs: Needs) -> Iterator[Finding]:
    """Yield what keeps packets from the fast path; nothing is attached."""
    servers = list(servers_of(needs.director, only_fast=True)) if needs.director else []
    if not servers:
        return
    try:
        devices = devices_with_addresses()
        require_room(devices)
        addresses = list(dict.fromkeys(server.address for _, server in servers))
        found = list(_ways(addresses, devices))
    except OperatorError as error:
        text = f"packets will take the kernel's path: {error.message}"
        yield warning(_PART, text, f"({error.hint})" if error.hint else "")
        return
    if len(servers) > MAX_SERVERS:
        text = f"only {MAX_SERVERS:,} of {len(servers):,} real servers will have it"
        found.append(warning(_PART, text, "(remove the keyword where it gains least)"))
    names = ", ".join(devices.values())
    yield from found or [ok(_PART, f"the programs will be at {names}")]


def _ways(servers: list[Address], devices: dict[int, str]) -> Iterator[Finding]:
    with RouteClient() as client:
        links = {link.index: link for link in client.links()}
        ways = {client.way_out(address): address for address in servers}
    for index in sorted((ways.keys() & links.keys()) - devices.keys()):
        server = format_address(ways[index])
        reason = f"{links[index].name} is no Ethernet device with an address"
        if index == LOOPBACK:
            reason = "it is this machine"
        yield warning(_PART, f"packets to {server} will take the kernel's path: {reason}")
    bridges = ", ".join(name for index, name in devices.items() if links[index].kind == "bridge")
    if bridges:
        for name in sorted({BRIDGE_FILTERS[len(address)] for address in servers}):
            if read_number(name) == 1:
                dotted = name.replace("/", ".")
                text = (
                    f"replies that arrive at {bridges} will take the kernel's path: {dotted} is 1"
                )
                yield warning(
                    _PART, text, f"(set {dotted} to 0, unless Docker or a firewall needs it)"
                )
