"""Asks the kernel on which interfaces addresses are."""

from collections import defaultdict
from collections.abc import Iterable

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, index_of
from lvskeeper.kernel.network.late_traffic import withdrawn_addresses
from lvskeeper.observe.status.kernel_state import LOCAL_ROUTE
from lvskeeper.units import Address, parse_address


def devices_of(addresses: Iterable[str]) -> tuple[dict[str, str] | None, frozenset[str]]:
    """Return the devices that have *addresses*, and the names of all dummy devices.

    The devices are ``None`` if the kernel does not answer.
    """
    loopback = index_of("lo")
    found: dict[str, str] = {}
    try:
        with RouteClient() as client:
            links = client.links()
            names = {link.index: link.name for link in links}
            placed: defaultdict[Address, list[str]] = defaultdict(list)
            for present in client.addresses():
                placed[present.address].append(
                    names.get(present.index, f"interface {present.index}")
                )
            withdrawn = withdrawn_addresses(client)
            for text in addresses:
                address = parse_address(text)
                if devices := placed.get(address):
                    found[text] = ", ".join(dict.fromkeys(devices))
                elif client.way_out(address) == loopback and address not in withdrawn:
                    found[text] = LOCAL_ROUTE
    except OperatorError:
        return None, frozenset()
    return found, frozenset(link.name for link in links if link.kind == "dummy")
