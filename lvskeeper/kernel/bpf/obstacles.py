"""Finds the devices that need eBPF programs, and the filters that may intercept their packets."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from lvskeeper.kernel.bpf.libbpf import count_tcx
from lvskeeper.kernel.bpf.objects import FAST_PATH, Hook
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, name_of
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.netlink.tc_codec import INGRESS, SIDES, Filter
from lvskeeper.kernel.network.address_probe import MAC_SIZE
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.kernel_names import PREFIX
from lvskeeper.units import Address

BRIDGE_FILTERS: Final = {
    4: "net/bridge/bridge-nf-call-iptables",
    16: "net/bridge/bridge-nf-call-ip6tables",
}
"""The sysctls that pass bridged packets to netfilter, by address length."""


class Obstacle(NamedTuple):
    """A filter or program that sees packets first; its verdict hides a packet from later ones."""

    device: int
    side: int
    text: str
    hint: str


def bridges_filter() -> set[int]:
    """Return the address lengths for which a bridge undoes NAT before its programs see a reply."""
    return {size for size, name in BRIDGE_FILTERS.items() if read_number(name) == 1}


def devices_toward(servers: Iterable[Address]) -> dict[Address, frozenset[int]]:
    """Return the devices that need programs for each server. Raises :class:`OperatorError`."""
    sizes = bridges_filter()
    with RouteClient() as client:
        found = {address: client.all_ways_out(address) for address in servers}
        if not (found and sizes):
            return found
        # Skip bridge ports with the qdisc `ingress`: they cannot take programs, and may not lead to
        # a server at all (the port of a guest with a bandwidth limit, for example).
        unfit = client.devices_with("ingress")
        links = [link for link in client.links() if link.index not in unfit]
    with_ports = {
        ways: ways.union(link.index for link in links if link.bridge in ways)
        for ways in set(found.values())
    }
    return {
        address: with_ports[ways] if len(address) in sizes else ways
        for address, ways in found.items()
    }


def receiving_devices() -> frozenset[int]:
    """Return the Ethernet devices that receive this machine's packets and can take programs."""
    with RouteClient() as client:
        found = {present.index for present in client.addresses() if not present.scope}
        found -= {LOOPBACK, *client.devices_with("ingress")}
        return frozenset(
            link.index
            for link in client.links()
            if link.index in found and len(link.mac) == MAC_SIZE
            # VRRP may create hundreds of VMACs, and the device below sees their packets first
            if not (link.kind in {"macvlan", "ipvlan"} and link.lower in found)
        )


def find_obstacles(
    hook: Hook, devices: Collection[int], filters: Iterable[Filter]
) -> Iterator[Obstacle]:
    """Yield what comes before *hook* at *devices*, among *filters* and the programs of tcx."""
    for found in filters:
        earlier = found.priority < hook.priority and not found.name.startswith(PREFIX)
        if earlier and found.device in devices:
            text = f"the tc filter `{found.kind}` with prio {found.priority}"
            hint = f"End its actions with `continue`, or give it a prio above {hook.priority}."
            if hook == FAST_PATH.hook:
                hint = "End its actions with `continue`."
            yield _obstacle(found.device, found.side, text, hint)
    for device in devices:
        for side in SIDES:
            if count_tcx(device, ingress=side == INGRESS):
                hint = "It must return TCX_NEXT; `bpftool net` lists it."
                yield _obstacle(device, side, "a tcx program", hint)


def _obstacle(device: int, side: int, what: str, hint: str) -> Obstacle:
    text = f"{what} at {SIDES[side]} of {name_of(device)} comes before the programs"
    return Obstacle(device, side, text, hint)
