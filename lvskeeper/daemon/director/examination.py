"""Finds the problems of the IPVS process, from its view and the kernel's state."""

import asyncio
import contextlib

import msgspec

from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.director.snapshot import encode_view
from lvskeeper.daemon.ipc.requests import NOTHING, Examine, Examined
from lvskeeper.daemon.runtime.address_places import devices_of
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.errors import OperatorError
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problems.ipvs import of_ipvs
from lvskeeper.observe.status.kernel_state import Traffic, director_with_devices, with_traffic
from lvskeeper.observe.views.director import IpvsProcessView, TrafficView


async def examine(
    request: Examine, view: IpvsProcessView, virtuals: VirtualServers, table: IpvsTable | None
) -> Examined:
    """Return the answer to *request*, without blocking the event loop."""
    traffic = await _limited_connections(virtuals, table) if table else {}

    def complete() -> tuple[IpvsProcessView, list[Problem]]:
        devices, _ = devices_of({found for v in view.virtual_servers for found in v.addresses})
        placed = view if devices is None else director_with_devices(view, devices)
        return placed, of_ipvs(with_traffic(placed, traffic), request.holders)

    placed, problems = await asyncio.to_thread(complete)
    body: msgspec.Raw = await encode_view(placed) if request.with_view else NOTHING
    return Examined(tuple(problems), body)


async def _limited_connections(virtuals: VirtualServers, table: IpvsTable) -> Traffic:
    """Return the connections of the services that have real servers with a limit."""
    time_slice = TimeSlice()
    found = {}
    for virtual in list(virtuals):
        if any(server.upper for server in virtual.spec.real_servers):
            for key in virtual.spec.keys:
                with contextlib.suppress(OperatorError):  # a missing service is drift
                    counts = table.client.connection_counts(key)
                    found[str(key)] = {str(server): TrafficView(*two) for server, *two in counts}
        await time_slice.yield_if_used()
    return found
