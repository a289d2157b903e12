"""Adapts a desired entry to a dialect."""

from msgspec.structs import replace

from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.types import Entry, Forward, Protocol, Service, ServiceFlag


def render_entry(entry: Entry, traits: Traits) -> Entry:
    """Return *entry* in the form that a kernel with these *traits* stores.

    The FULLNAT fork needs no change. Mainline gets NAT destinations without local addresses,
    because lvskeeper's nftables table translates the source, and no SYNPROXY flag. Only fork v3
    keeps the established timeout. A TCP service without one gets the kernel's default, as the
    kernel would do; UDP services have none.
    """
    service = _render_service(entry.service, traits)
    plain = not entry.local_addresses and not any(
        destination.forward is Forward.FULLNAT for destination in entry.destinations.values()
    )
    if traits.native_fullnat or plain:
        return entry if service == entry.service else replace(entry, service=service)
    destinations = {
        key: destination._replace(forward=Forward.NAT)
        if destination.forward is Forward.FULLNAT
        else destination
        for key, destination in entry.destinations.items()
    }
    return Entry(service, destinations, frozenset(), entry.ordered)


def _render_service(service: Service, traits: Traits) -> Service:
    flags, established = service.flags, None
    if not traits.native_synproxy:
        flags &= ~ServiceFlag.SYNPROXY
    if traits.established_timeout and service.key.protocol is Protocol.TCP:
        established = service.established or traits.established_default
    if flags == service.flags and established == service.established:
        return service
    return replace(service, flags=flags, established=established)
