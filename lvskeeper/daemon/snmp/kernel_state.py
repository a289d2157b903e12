"""Reads from the kernel what the MIBs show of it."""

import contextlib
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import astuple

from lvskeeper.daemon.control.kernel_reader import reading_client
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tally
from lvskeeper.daemon.snmp.lvs_tables import Traffic
from lvskeeper.daemon.snmp.vrrp_rows import Links
from lvskeeper.ipvs.kernel_info import Counters, ServiceStats
from lvskeeper.ipvs.types import ServiceKey
from lvskeeper.kernel.network.rtnetlink import RouteClient
from lvskeeper.kernel.system.namespace import outside_ipvs


def read_links() -> Links:
    """Return the devices and addresses of VRRP's namespace. Raises :class:`OperatorError`."""
    with outside_ipvs(), RouteClient() as client:
        links = list(client.links())
        addresses = {(one.address, one.index) for one in client.addresses()}
    return Links(
        {one.name: one.index for one in links}, {one.name: one.mac for one in links}, addresses
    )


def read_traffic(wanted: Collection[ServiceKey], run_dir: Path) -> Traffic:
    """Return the counters of the *wanted* services, with those of the fast path.

    Raises :class:`OperatorError`.
    """
    tallies, traffic = read_tallies(run_dir), {}
    with contextlib.closing(reading_client()) as client:
        client.open()
        for key in filter(wanted.__contains__, client.services()):
            stats = client.stats(key)
            tally = tallies.get((key, None))
            counters = (
                Counters(*tally.added_to(astuple(stats.counters))) if tally else stats.counters
            )
            servers = tuple(with_tally(one, key, tallies) for one in stats.destinations)
            traffic[key] = ServiceStats(key, counters, servers)
    return traffic
