"""On a backup, be a client of the master's VIPs, and ask its own address in the same way."""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from typing import Final

from lvskeeper.core.vrrp.served_ports import DNS, Listener, Port, is_admin_port, listens_at
from lvskeeper.doctor.client_verdicts import TOPIC, Visit, names, of_neighbours, of_ports
from lvskeeper.doctor.findings import Finding, Master, Needs, note, sampled
from lvskeeper.doctor.local_programs import checked_ports, service_listeners, starts_programs
from lvskeeper.doctor.service_client import connect_to_services
from lvskeeper.doctor.virtual_addresses import is_gateway
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import own_addresses
from lvskeeper.kernel.network.address_probe import find_answering
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.probes.knock import Reply, knock
from lvskeeper.units import NO_ADDRESS, Address

MAX_PORTS: Final = 16
MAX_REQUESTS: Final = 800
"""Requests to the VIPs of a master. They run at once, within the usual limit of open files."""


def as_client(needs: Needs, network: Network, masters: Iterable[Master]) -> Iterator[Finding]:
    """Yield at which step a client of the VIPs of the *masters* stops."""
    places: defaultdict[tuple[str, Address], list[Master]] = defaultdict(list)
    for master in masters:
        places[master.router.device, master.address].append(master)
    for (device, address), instances in places.items():
        try:
            yield from _visit(needs, network, device, address, instances)
        except OperatorError as error:
            yield note(TOPIC, error.message)


def _visit(
    needs: Needs, network: Network, device: str, master: Address, instances: list[Master]
) -> Iterator[Finding]:
    routers = [instance.router for instance in instances]
    claimed = {vip for instance in instances for vip in instance.listed}
    of_routers = {vip for router in routers for vip in router.addresses}
    wanted = claimed.union(*(router.excluded for router in routers)) & of_routers
    # A VIP that this machine has on a link is not the other master's alone.
    wanted -= {vip for vip, name in network.placed() if name != "lo"}
    wanted -= {place.address for place in needs.lips}
    links: defaultdict[str, list[Address]] = defaultdict(list)
    for place in dict.fromkeys(needs.probes):
        if place.address in wanted and place.device in network.links and place.device != "lo":
            links[place.device].append(place.address)
    for link, vips in links.items():
        own = master if link == device else NO_ADDRESS
        sources = [
            present
            for present in network.addresses
            if present.index == network.links[link].index and present.address not in of_routers
        ]
        networks = [ip_network((entry.address, entry.prefix), strict=False) for entry in sources]
        near = [vip for vip in vips if any(ip_address(vip) in known for known in networks)]
        source = next((entry.address for entry in sources if len(entry.address) == 4), NO_ADDRESS)
        found = find_answering(link, [*vips, *filter(None, [own])], source)
        lost = [vip for vip in near if vip not in found]
        if lost:
            is_claimed = not claimed.isdisjoint(lost)
            yield of_neighbours(
                link, lost, master, finds_master=own in found, is_claimed=is_claimed
            )
        if rest := [vip for vip in vips if vip not in lost]:
            yield from connect_to_services(needs, network, link, rest, macs=found, master=own)
            accepting = {vip for router in routers if router.accepts for vip in router.addresses}
            yield from _connect(needs, link, master, rest, found=found, accepting=accepting)


def _connect(
    needs: Needs,
    link: str,
    master: Address,
    vips: list[Address],
    *,
    found: Collection[Address],
    accepting: Collection[Address],
) -> Iterator[Finding]:
    virtuals = needs.director.virtual_servers if needs.director else ()
    keys = [key for virtual in virtuals for key in virtual.keys]
    balanced = {key.address for key in keys}
    has_marks = any(key.fwmark for key in keys)
    local = own_addresses(vips)
    listeners = service_listeners(needs)
    ports = _ports(needs, listeners)
    unasked: defaultdict[str, list[Address]] = defaultdict(list)
    for vip in vips:
        if vip in balanced:
            continue  # its virtual servers were asked
        if has_marks:
            unasked["this machine's own virtual servers might answer"].append(vip)
        elif vip in local:
            unasked["this machine has the address too"].append(vip)
        elif vip not in accepting:
            unasked["the master accepts none there"].append(vip)
        elif not ports:
            unasked["no program on this machine shows which port to try"].append(vip)
        else:
            unasked[""].append(vip)
    targets = unasked.pop("", [])
    for why, skipped in unasked.items():
        seen = "found" if all(vip in found for vip in skipped) else "not found"
        yield note(TOPIC, f"{names(skipped)}: {seen} on {link}; no connection is tried: {why}")
    if not targets:
        return
    yield from sampled(TOPIC, MAX_PORTS, len(ports), "ports")
    ports = ports[:MAX_PORTS]
    limit = MAX_REQUESTS // len(ports)
    yield from sampled(TOPIC, limit, len(targets), "VIPs with connections")
    targets = targets[:limit]
    every_vip = {place.address for place in needs.vips}
    replies = asyncio.run(_knock_at_all(link, [master, *targets], ports))
    is_elsewhere = not {entry.address for entry in listeners}.isdisjoint(every_vip - {*targets})
    has_other_use = is_elsewhere or bool(virtuals) or starts_programs(needs) or is_gateway(targets)
    visit = Visit(
        master,
        targets,
        ports,
        replies,
        expected={
            port for port in ports if any(listens_at(port, vip, listeners) for vip in targets)
        },
        checked={
            port for port in checked_ports(needs) if not is_admin_port(port, every_vip, listeners)
        },
        must_serve=not has_other_use,
    )
    yield from of_ports(visit)


def _ports(needs: Needs, listeners: Collection[Listener]) -> list[Port]:
    """Return the ports to ask: directors run the same programs. The checked ports come first."""
    open_ports = {found.port for found in listeners if not ip_address(found.address).is_loopback}
    ports = dict.fromkeys((*checked_ports(needs), *sorted(open_ports)))
    return [port for port in ports if not port.is_udp or port.number == DNS]


async def _knock_at_all(
    link: str, addresses: list[Address], ports: list[Port]
) -> Mapping[tuple[Address, Port], Reply]:
    requests = [(address, port) for address in addresses for port in ports]
    replies = await asyncio.gather(*(knock(link, *request) for request in requests))
    return dict(zip(requests, replies, strict=True))
