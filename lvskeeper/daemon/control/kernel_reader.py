"""Adds the kernel's data to a snapshot. It reads the kernel itself, so the roles do no work."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import final

import msgspec

from lvskeeper.core.ipvs.kernel_info import DestinationStats
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tally
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.reader import ReadingSocket
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, index_of
from lvskeeper.kernel.network.late_traffic import withdrawn_addresses
from lvskeeper.kernel.system.namespace import ipvs_is_separate, outside_ipvs
from lvskeeper.observe.status.kernel_state import (
    LOCAL_ROUTE,
    KernelState,
    Traffic,
    addresses_of,
    with_kernel,
)
from lvskeeper.observe.views.director import TrafficView
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import Address, parse_address


def reading_client() -> IpvsClient:
    """Return a client that changes nothing and loads no module."""
    return IpvsClient(ReadingSocket, load=lambda: None)


@final
class KernelReader:
    """Reads the kernel of this network namespace, for one snapshot at a time."""

    def __init__(
        self, run_dir: Path, make_client: Callable[[], IpvsClient] = reading_client
    ) -> None:
        self._run_dir = run_dir
        self._make_client = make_client
        self._reading = asyncio.Lock()

    async def complete(self, body: msgspec.Raw, cluster: ClusterSummary | None = None) -> Snapshot:
        """Return the snapshot in *body* with the kernel's data and *cluster* added."""
        async with self._reading:
            return await asyncio.to_thread(self._complete, body, cluster)

    def _complete(self, body: msgspec.Raw, cluster: ClusterSummary | None) -> Snapshot:
        snapshot = msgspec.json.decode(body, type=Snapshot)
        addresses = addresses_of(snapshot)
        devices, dummies = _devices(addresses)
        of_vrrp = devices
        if ipvs_is_separate():
            with outside_ipvs():
                of_vrrp, dummies = _devices(addresses)
        state = KernelState(devices, of_vrrp, self._traffic(snapshot), dummies)
        return with_kernel(snapshot, state).with_cluster(cluster)

    def _traffic(self, snapshot: Snapshot) -> Traffic | None:
        virtual_servers = snapshot.director.virtual_servers if snapshot.director else ()
        wanted = {name for virtual in virtual_servers for name in virtual.services}
        if not wanted:
            return {}
        client, tallies = self._make_client(), read_tallies(self._run_dir)
        try:
            client.open()
            return {
                str(key): {
                    str(stats.key): _view(with_tally(stats, key, tallies))
                    for stats in client.destination_stats(key)
                }
                for key in client.services()
                if str(key) in wanted
            }
        except OperatorError:
            return None
        finally:
            client.close()


def _devices(addresses: Iterable[str]) -> tuple[dict[str, str] | None, frozenset[str]]:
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


def _view(stats: DestinationStats) -> TrafficView:
    counters = stats.counters
    return TrafficView(
        stats.active,
        stats.inactive,
        counters.connections,
        counters.packets_in,
        counters.packets_out,
        counters.bytes_in,
        counters.bytes_out,
        counters.connection_rate,
        counters.packet_rate_in,
        counters.packet_rate_out,
        counters.byte_rate_in,
        counters.byte_rate_out,
    )
