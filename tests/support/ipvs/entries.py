"""Short forms for the content of an IPVS table."""

from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Family,
    Forward,
    Protocol,
    Service,
    ServiceKey,
    Table,
)
from lvskeeper.units import parse_address


def key(vip: str, port: int = 80, protocol: Protocol = Protocol.TCP) -> ServiceKey:
    """Return the key of the service at *vip*."""
    address = parse_address(vip)
    return ServiceKey(Family.of(address), protocol, address, port)


def dest(
    address: str, port: int = 80, forward: Forward = Forward.NAT, weight: int = 1
) -> Destination:
    """Return the destination at *address*."""
    return Destination(DestKey(parse_address(address), port), forward, weight)


def entry(service: Service, *destinations: Destination, pool: tuple[str, ...] = ()) -> Entry:
    """Return *service* with its *destinations*, and the local addresses of its *pool*."""
    held = {destination.key: destination for destination in destinations}
    return Entry(service, held, frozenset(map(parse_address, pool)))


def effects(table: Table) -> dict[ServiceKey, object]:
    """Return *table* without the ports of real servers that have no effect."""
    return {
        key: (
            held.service,
            held.local_addresses,
            sorted(
                one._replace(key=one.key._replace(port=0))
                if one.forward in (Forward.DR, Forward.TUN)
                else one
                for one in held.destinations.values()
            ),
        )
        for key, held in table.items()
    }
