"""On a backup, be a client of the virtual servers at the master's VIPs."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import Final

from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.doctor.client_verdicts import TOPIC
from lvskeeper.doctor.findings import Finding, Needs, note, sampled
from lvskeeper.doctor.service_verdicts import Verdict, is_of_master, judge, obstacle, of_services
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink_codec import PresentAddress
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.probes.link_syn import Syn, send_syns
from lvskeeper.units import NO_ADDRESS, Address

MAX_SERVICES: Final = 200
"""Connections for each master and link. They are far too few to look like a SYN flood."""


def connect_to_services(
    needs: Needs,
    network: Network,
    link: str,
    vips: Collection[Address],
    *,
    macs: Mapping[Address, bytes],
    master: Address,
) -> Iterator[Finding]:
    """Yield what a connection to each service at *vips* meets; *macs* has the neighbours."""
    moving = {place.address for place in (*needs.vips, *needs.lips)}
    candidates = [
        present
        for present in network.addresses
        if present.index == network.links[link].index
        and present.usable
        and not present.scope
        and present.address not in moving
    ]
    sources = {vip: _source(vip, candidates) for vip in vips}
    verdicts: list[tuple[ServiceKey, Verdict]] = []
    services: list[tuple[VirtualServerSpec, ServiceKey]] = []
    for virtual in needs.director.virtual_servers if needs.director else ():
        for key in virtual.keys:
            if not (key.fwmark or key.address in sources):
                continue
            has_source = bool(sources.get(key.address))
            if reason := obstacle(key, is_found=key.address in macs, has_source=has_source):
                verdicts.append((key, reason))
            else:
                services.append((virtual, key))
    yield from sampled(TOPIC, MAX_SERVICES, len(services), "virtual services")
    del services[MAX_SERVICES:]
    syns = [
        Syn(sources[key.address], DestKey(key.address, key.port), macs[key.address])
        for _, key in services
    ]
    try:
        answers = send_syns(link, syns)
    except OperatorError as error:
        yield note(TOPIC, error.message)
    else:
        own = {present.address for present in network.addresses}
        for (virtual, key), answer in zip(services, answers, strict=True):
            via_master = is_of_master(macs[key.address], macs.get(master))
            verdicts.append((key, judge(virtual, key, answer, via_master=via_master, own=own)))
    yield from of_services(verdicts)


def _source(vip: Address, candidates: Sequence[PresentAddress]) -> Address:
    """Return the address from which to ask *vip*, if possible from its network."""
    fitting = [entry for entry in candidates if len(entry.address) == len(vip)]
    near = (
        entry
        for entry in fitting
        if ip_address(vip) in ip_network((entry.address, entry.prefix), strict=False)
    )
    return next((entry.address for entry in (*near, *fitting)), NO_ADDRESS)
