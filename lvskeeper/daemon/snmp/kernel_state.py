"""Reads from the kernel what the MIBs show of it."""

import contextlib
from collections.abc import Collection
from pathlib import Path

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.control.kernel_reader import reading_client
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tallies
from lvskeeper.daemon.snmp.lvs_tables import Traffic
from lvskeeper.daemon.snmp.vrrp_rows import Links
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.system.namespace import outside_ipvs


def read_links() -> Links:
    """Return the devices and addresses of VRRP's namespace. Raises :class:`OperatorError`."""
    with outside_ipvs(), RouteClient() as client:
        links = list(client.links())
        addresses = {(address.address, address.index) for address in client.addresses()}
    return Links(
        {link.name: link.index for link in links},
        {link.name: link.mac for link in links},
        addresses,
    )


def read_traffic(wanted: Collection[ServiceKey], run_dir: Path) -> Traffic:
    """Return the counters of the *wanted* services, with the fast path's traffic.

    Raises :class:`OperatorError`.
    """
    tallies = read_tallies(run_dir)
    with contextlib.closing(reading_client()) as client:
        client.open()
        keys = [key for key in client.services() if key in wanted]
        return {key: with_tallies(client.stats(key), tallies) for key in keys}
