"""Adds the counters of IPVS to a snapshot. It reads the kernel itself, so the roles do no work."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.ipvs.kernel_info import DestinationStats
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies, with_tally
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.reader import ReadingSocket
from lvskeeper.observe.status.kernel_state import Traffic, with_traffic
from lvskeeper.observe.views.director import IpvsProcessView, TrafficView
from lvskeeper.observe.views.snapshot import Snapshot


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

    async def complete(self, body: msgspec.Raw) -> Snapshot:
        """Return the snapshot in *body* with the traffic of each real server."""
        async with self._reading:
            return await asyncio.to_thread(self._complete, body)

    def _complete(self, body: msgspec.Raw) -> Snapshot:
        snapshot = msgspec.json.decode(body, type=Snapshot)
        if (director := snapshot.director) is None:
            return snapshot
        return replace(snapshot, director=with_traffic(director, self._traffic(director)))

    def _traffic(self, director: IpvsProcessView) -> Traffic:
        wanted = {name for virtual in director.virtual_servers for name in virtual.services}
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
            return {}
        finally:
            client.close()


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
