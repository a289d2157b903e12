"""Computes the capacity of the local-address groups in a configuration; plain functions."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.fullnat.capacity import Place, Room
from lvskeeper.core.fullnat.pools import FIRST_PORT, LAST_PORT
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Family, ServiceKey
from lvskeeper.daemon.director.base.desired_ipvs import local_addresses, local_pools, uses_fullnat
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec

type Places = dict[ServiceKey, dict[DestKey, tuple[Place, int]]]
"""By service and destination: the :class:`Place` (pool and port range), and the number of LIPs."""


NATIVE_FIRST: Final = 5000
NATIVE_LAST: Final = 65535
"""Default port range of FULLNAT kernels (``fullnat_lport_min`` and ``_max``)."""


def places_of(spec: DirectorSpec, *, native: bool = False, port_0: bool = False) -> Places:
    """Return the places of all destinations that use FULLNAT.

    *native* means a FULLNAT kernel, which has one port range for all pools. Destinations with port
    0 are left out without *port_0*, because the ports of their connections are unknown.
    """
    settings = dict(spec.sysctls)
    whole = (
        settings.get("fullnat_lport_min", NATIVE_FIRST),
        settings.get("fullnat_lport_max", NATIVE_LAST),
    )
    groups = local_pools(spec)
    places: Places = {}
    for virtual in spec.virtual_servers:
        if not uses_fullnat(virtual):
            continue
        first, last = whole if native else virtual.ports or (FIRST_PORT, LAST_PORT)
        for key in virtual.keys:
            lips = len(local_addresses(groups.get(virtual.pool), key.family))
            found = {
                server: (Place(virtual.pool, first, last, key.protocol, server), lips)
                for server in _servers(virtual, key)
                if server.port or port_0
            }
            if lips and found:
                places[key] = found
    return places


def rooms_of(spec: DirectorSpec, *, native: bool = False) -> list[Room]:
    """Return the capacity of the pools in use, by pool, family and port range.

    *native* is as in :func:`places_of`.
    """
    rooms: dict[tuple[str, Family, int, int], tuple[int, set[Place]]] = {}
    for key, places in places_of(spec, native=native).items():
        for place, lips in places.values():
            name = place.pool, key.family, place.first, place.last
            rooms.setdefault(name, (lips, set()))[1].add(place)
    return [Room(*name, lips, len(places)) for name, (lips, places) in sorted(rooms.items())]


def _servers(virtual: VirtualServerSpec, key: ServiceKey) -> Iterator[DestKey]:
    for server in virtual.servers:
        if server.forward in TRANSLATING:
            yield DestKey(server.address, server.key_in(key).port)
