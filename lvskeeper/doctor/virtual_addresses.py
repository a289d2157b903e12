"""Check virtual addresses: clients must reach them here, and no other host may have them."""

import json
import subprocess
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address, ip_network
from itertools import islice
from pathlib import Path
from typing import Final

from lvskeeper.core.ipvs.types import Family, Forward
from lvskeeper.daemon.planning.router_start import kept_addresses
from lvskeeper.daemon.router.addresses.own_addresses import why_kept
from lvskeeper.doctor.findings import Finding, Needs, Router, note, ok, problem, sampled, warning
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import FAR_AWAY, RouteClient, index_of, ways_out
from lvskeeper.kernel.network.address_probe import find_holders
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.kernel.nft.vip_firewall import FAMILY, own_tables
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.kernel.system.sysctls import read_number, required_for_replies
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.sysctl_command import QUIET_ARP, sysctl_command
from lvskeeper.units import Address, format_address

ROUTING: Final = frozenset({"bgpd", "ospfd", "ospf6d", "isisd", "bird", "gobgpd", "exabgp"})
"""Process names of routing daemons."""
ANSWER_TIMEOUT: Final = 1.0
"""Seconds. Time that other hosts have to respond to a request for an address."""
NFT_TIMEOUT: Final = 10.0
MAX_SERVERS: Final = 250
"""The largest number of real servers whose MAC addresses are requested."""
MAX_ADDRESSES: Final = 5
"""Highest number of addresses of virtual servers that are listed one by one."""


def services(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield virtual servers with an address that is not here and that lvskeeper does not add."""
    away = [service for service in needs.services if not network.device_of(service[1])]
    outgoing = ways_out({address for _, address in away})
    missing: defaultdict[Address, list[str]] = defaultdict(list)
    for name, address in away:
        # A local route may assign a whole network to this machine.
        if network.name(outgoing[address]) != "lo":
            missing[address].append(name)
    for address, names in islice(missing.items(), MAX_ADDRESSES):
        text, device = format_address(address), network.name(outgoing[address]) or "lo"
        cure = f"ip addr add {text}/{len(address) * 8} dev {device}"
        if needs.routers:  # on both directors, a fixed address would be there twice
            cure = f"(add {text} to the virtual_ipaddress of an instance, or correct it)"
        yield problem(
            "services",
            f"clients cannot reach virtual server {in_words(names)}: {text} is on no interface, "
            "and neither a vrrp_instance nor vip_bind_dev adds it",
            cure,
        )
    if len(missing) > MAX_ADDRESSES:
        more = len(missing) - MAX_ADDRESSES
        yield problem("services", f"{more} more addresses of virtual servers are on no interface")
    if needs.services and not missing:
        yield ok("services", "the addresses of all virtual servers are on this machine")


def outside(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield the IPv4 virtual addresses of instances that lie in no network of this machine."""
    instances = needs.router.instances if needs.router else ()
    vips = {held.address: held for config in instances for held in config.addresses}
    networks = {
        ip_network((own.address, own.prefix), strict=False)
        for own in network.addresses
        if own.address not in vips
    }
    found = [
        held
        for vip, held in vips.items()
        if len(vip) == 4 and not any(ip_address(vip) in known for known in networks)
    ]
    if not found:
        return
    names = in_words([format_address(held.address) for held in found])
    text = f"no network of this machine has {names}: clients need a route to this link"
    cure = "(if the VIP is not routed here, use an address of the interface's network"
    if any(held.prefix == 32 for held in found):
        text += ", and without a prefix length, no route leads back to the VIP's neighbours"
        cure += ", or add the prefix length of its own"
    yield note("VIPs", text, f"{cure})")


def announced(needs: Needs, running: Collection[str]) -> Iterator[Finding]:
    """Yield whether a program of *running* announces the virtual addresses to routers."""
    if needs.announces and ROUTING.isdisjoint(running):
        yield warning(  # it may have another name
            "VIPs",
            "no router learns the virtual addresses with announce: no routing daemon runs here",
            "(start FRR or BIRD; conf/cluster has examples)",
        )


def only_addresses(needs: Needs, run_dir: Path) -> Iterator[Finding]:
    """Yield the virtual addresses that seem to be this machine's own; no VRRP daemon may run."""
    for found in map(why_kept, kept_addresses(needs.router, run_dir) if needs.router else ()):
        yield problem("VIPs", found.text, f"({found.remedy})")


def peers(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield unicast peers that are addresses of this machine."""
    for router in needs.routers:
        for peer in router.peers:
            if device := network.device_of(peer):
                yield warning(
                    "VRRP",
                    f"unicast_peer of {router.name} has this machine's own address "
                    f"{format_address(peer)} ({device}), so it receives its own adverts",
                    f"(list only the other directors in unicast_peer of {router.name})",
                )


def silent(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield virtual addresses at which only virtual services respond."""
    blocked = _blocked() if any(not router.accepts for router in needs.routers) else frozenset()
    for router in needs.routers:
        if router.accepts:
            continue
        now = [
            address for address in sorted(router.addresses) if format_address(address) in blocked
        ]
        here = any(map(network.device_of, now))
        names = ", ".join(map(format_address, now or sorted(router.addresses)))
        cure = f"(add accept to vrrp_instance {router.name})"
        if router.version == 2:
            cure = "(remove vrrp_strict: with it, VRRP version 2 never accepts)"
        yield note(  # that is right for a gateway
            "VIPs",
            f"{names} of {router.name}: {'no' if here else 'there will be no'} response to ping, "
            "because vrrp_strict or no_accept allows only virtual services",
            cure,
        )


def is_gateway(vips: Collection[Address]) -> bool:
    """Return whether the *vips* may be a gateway's, at which nothing needs to respond."""
    forwarding = required_for_replies(map(Family.of, vips))
    return any(read_number(sysctl.name) for sysctl in forwarding)


def _blocked() -> frozenset[str]:
    """Return the addresses whose packets the router's nftables table drops now."""
    program = find_program("nft")
    if program is None or not (tables := own_tables()):
        return frozenset()
    done = subprocess.run(  # noqa: S603 - fixed arguments, no shell
        [program, "-j", "list", "table", FAMILY, tables[0]],
        check=False, capture_output=True, text=True, timeout=NFT_TIMEOUT,
    )  # fmt: skip
    if done.returncode:
        return frozenset()  # the table does not exist
    sets = (item.get("set", {}) for item in json.loads(done.stdout)["nftables"])
    return frozenset(
        element for found in sets for element in found.get("elem", ()) if isinstance(element, str)
    )


def holders(
    needs: Needs,
    network: Network,
    seconds: float,
    silent: Collection[Router] = (),
    *,
    has_master: bool = False,
) -> Iterator[Finding]:
    """Yield virtual addresses that the wrong hosts have, after a request on each link.

    No other master advertises for the routers in *silent*. If another director is master
    (*has_master*), silence is no good news.
    """
    if seconds <= 0:
        return
    by_link: defaultdict[str, list[Address]] = defaultdict(list)
    moving = {place.address for place in needs.probes}
    staying = {place.address for place in needs.lips if place.device} - moving
    for place in dict.fromkeys((*needs.probes, *needs.lips)):
        if place.device in network.links and network.links[place.device].running:
            by_link[place.device].append(place.address)
    twice = False
    held: dict[Address, frozenset[str]] = {}
    direct = _direct_servers(needs)
    if by_link:
        yield from sampled("VIPs", MAX_SERVERS, len(direct), "real servers with DR for ARP replies")
    del direct[MAX_SERVERS:]
    if _is_backup_and_server(needs, network, direct):
        direct.clear()  # the master is probably a real server too, and it must answer
    for device, addresses in by_link.items():
        try:
            gateways = _gateways(device)
            probed = [*addresses, *direct, *gateways]
            found = find_holders(device, probed, min(seconds, ANSWER_TIMEOUT))
        except OperatorError as error:
            twice = True  # so that nothing is called ok
            yield warning("VIPs", error.message, f"({error.hint})" if error.hint else "")
            continue
        servers = {
            (mac, len(address)): address for address in direct for mac in found.pop(address, ())
        }
        proxies = {
            mac
            for gateway in gateways
            if gateway not in addresses
            for mac in found.pop(gateway, ())
        }
        problems = [
            *_answering_servers(found, servers),
            *_several(network, device, found, staying),
            *_taken(device, found, staying),
            *_without_adverts(network, found, silent, proxies),
        ]
        held |= {address: macs for address, macs in found.items() if macs}
        twice = twice or bool(problems)
        yield from problems
    if held and not twice:
        names = in_words([f"{format_address(at)} at {min(macs)}" for at, macs in held.items()])
        yield ok("VIPs", f"only one machine answers for each: {names}")
    elif by_link and not twice and not has_master:
        yield ok("VIPs", f"no other machine on {', '.join(by_link)} answers for one of them")


def _is_backup_and_server(needs: Needs, network: Network, servers: list[Address]) -> bool:
    placed = network.placed()
    is_master = any((place.address, place.device) in placed for place in needs.vips)
    return not is_master and any(map(network.device_of, servers))


def _gateways(device: str) -> list[Address]:
    with RouteClient() as routes:
        hops = [routes.next_hop(far) for far in FAR_AWAY]
    return [hop for hop, index in hops if index == index_of(device) and hop not in FAR_AWAY]


def _without_adverts(
    network: Network,
    found: Mapping[Address, frozenset[str]],
    silent: Collection[Router],
    proxies: Collection[str],
) -> Iterator[Finding]:
    """Yield the routers whose addresses another machine has; *proxies* answer for everything."""
    for router in sorted(silent, key=lambda router: router.name):
        others = {
            address: macs
            for address in sorted(router.addresses)
            if not network.device_of(address)
            and (macs := found.get(address, frozenset()) - {*proxies})
        }
        if others:
            address, macs = next(iter(others.items()))
            # A cloud answers for an address that it has assigned to the peer, and has no multicast.
            yield (warning if router.peers else problem)(
                "VIPs",
                f"{min(macs)} answers for {format_address(address)}, but no adverts of "
                f"{router.name} arrive: after a start, both machines would have the address",
                "(if that is no director, choose another address or remove it there. Otherwise "
                "compare unicast_peer in the files, let IP protocol 112 through the firewalls, or "
                "use unicast_peer if the network passes no multicast)",
            )


def _direct_servers(needs: Needs) -> list[Address]:
    """Return the real servers with DR."""
    virtuals = needs.director.virtual_servers if needs.director else ()
    found = dict.fromkeys(
        server.address
        for virtual in virtuals
        for server in virtual.servers
        if server.forward is Forward.DR
    )
    return list(found)


def _answering_servers(
    found: dict[Address, frozenset[str]], servers: Mapping[tuple[str, int], Address]
) -> Iterator[Finding]:
    """Yield the *servers* that answer for a virtual address, and take them out of *found*.

    The keys of *servers* are the MAC address and the length of the IP address.
    """
    for address, others in found.items():
        wrong = {mac for mac in others if (mac, len(address)) in servers}
        found[address] = others - wrong
        for server in sorted({servers[mac, len(address)] for mac in wrong}):
            name = format_address(server)
            yield problem(
                "VIPs",
                f"real server {name} answers ARP requests for {format_address(address)}, so "
                "clients reach it past the director",
                f"(on {name}: {sysctl_command(QUIET_ARP)})",
            ).verbatim()


def _several(
    network: Network, device: str, found: Mapping[Address, frozenset[str]], staying: set[Address]
) -> Iterator[Finding]:
    for address, others in found.items():
        if address in staying:
            continue
        here = network.device_of(address)
        is_on_own_link = bool(here) and here != "lo"
        if len(others) > 1 or (others and is_on_own_link):
            who = [f"this machine ({here})"] if here else []
            yield problem(
                "VIPs",
                f"{format_address(address)} is on several hosts of {device}: "
                f"{' and '.join([*who, *sorted(others)])}",
                "(if both are directors, they must accept each other's adverts; otherwise remove "
                "it from the other machine. Two links of one machine also answer so, unless its "
                "arp_ignore is 1)",
            )


def _taken(
    device: str, found: Mapping[Address, frozenset[str]], staying: set[Address]
) -> Iterator[Finding]:
    """Yield LIPs that are fixed to this machine, but that another host has too."""
    for address, others in found.items():
        if others and address in staying:
            yield problem(
                "LIPs",
                f"{format_address(address)} is on another host of {device}, too: "
                f"{' and '.join(sorted(others))}",
                "(give each director its own LIPs, or let them move with the virtual addresses: "
                "virtual_ipaddress_excluded)",
            )
