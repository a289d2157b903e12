"""Computes the rules and services for a director that is also one of its DR real servers."""

from collections.abc import Set as AbstractSet

from lvskeeper.core.fullnat.shared_machine import FELLOW_MARK, SharedMachine
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Family,
    Forward,
    Protocol,
    Service,
    ServiceKey,
)
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.units import Address


def shared_machine(spec: DirectorSpec, own: AbstractSet[Address]) -> SharedMachine:
    """Return the services that the machine with the addresses *own* serves itself."""
    services: set[ServiceKey] = set()
    fellows: set[Address] = set()
    if own:
        for virtual in spec.virtual_servers:
            direct = {server.address for server in virtual.servers if server.forward is Forward.DR}
            if not direct.isdisjoint(own):
                services.update(key for key in virtual.keys if not key.fwmark)
                fellows |= direct - own
    return SharedMachine(frozenset(services), frozenset(fellows))


def own_servers(spec: DirectorSpec, own: AbstractSet[Address]) -> frozenset[Address]:
    """Return the real servers that are the machine with the addresses *own*."""
    servers = (server.address for virtual in spec.virtual_servers for server in virtual.servers)
    return frozenset(filter(own.__contains__, servers))


def own_entries(spec: DirectorSpec, own: AbstractSet[Address]) -> dict[ServiceKey, Entry]:
    """Return the IPVS services that pass packets of the active director to this machine itself."""
    result: dict[ServiceKey, Entry] = {}
    if not shared_machine(spec, own).used:
        return result
    for address in sorted(own_servers(spec, own)):
        key = ServiceKey(Family.of(address), Protocol.TCP, fwmark=FELLOW_MARK)
        itself = DestKey(address, 0)
        service = Service(key, "rr", prefix=key.family.host_prefix)
        result.setdefault(key, Entry(service, {itself: Destination(itself, Forward.DR)}))
    return result
