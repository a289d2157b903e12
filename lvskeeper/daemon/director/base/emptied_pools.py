"""A virtual server whose last server a reload removes stays, as a service that is down.

One that never had a server gets no service, as with keepalived: a program on this machine may
serve its port.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec


def with_emptied(spec: DirectorSpec, running: Iterable[VirtualServerSpec]) -> DirectorSpec:
    """Return *spec* with those of the *running* virtual servers that it has left empty."""
    if not spec.empty:
        return spec
    names, pools = set(spec.empty), {"", *(pool.name for pool in spec.pools)}
    names -= {virtual.name for virtual in spec.virtual_servers}
    taken = {key for virtual in spec.virtual_servers for key in virtual.keys}
    kept = (
        replace(virtual, real_servers=(), sorry_server=None, access=None)
        for virtual in running
        if virtual.name in names and virtual.pool in pools and taken.isdisjoint(virtual.keys)
    )
    return replace(spec, virtual_servers=(*spec.virtual_servers, *kept))
