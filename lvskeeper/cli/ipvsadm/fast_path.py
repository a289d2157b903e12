"""Adds the traffic of ``fast_path`` to the counters that ``lvskeeper ipvs`` shows."""

from pathlib import Path
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode_rows import Row
from lvskeeper.core.ipvs.fast_traffic import Tally
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.ipvsadm.request import Key
from lvskeeper.core.ipvsadm.table import Service
from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies

type Tallies = dict[tuple[Key, Row | None], Tally]
"""By service, and by the address and port of a real server as its row has them."""

_COUNTERS: Final = 10


@final
class FastTraffic:
    """The figures of the IPVS process that uses *run_dir*."""

    def __init__(self, run_dir: str) -> None:
        self._tallies: Final[Tallies] = {
            (
                (key.family.value, key.protocol.value, key.address, key.port, key.fwmark),
                server and (server.address.ljust(16, b"\0"), server.port.to_bytes(2)),
            ): tally
            for (key, server), tally in read_tallies(Path(run_dir)).items()
        }

    def service(self, service: Service) -> Service:
        """Return *service* with all its traffic."""
        tally = self._tallies.get((_key(service), None))
        return service._replace(whole=tally.added_to(service.counters)) if tally else service

    def server(self, service: Service, row: Row) -> Row:
        """Return the *row* of a real server, which ends with its counters, with all its traffic."""
        tally = self._tallies.get((_key(service), row[:2]))
        return (*row[:-_COUNTERS], *tally.added_to(row[-_COUNTERS:])) if tally else row


def _key(service: Service) -> Key:
    if service.fwmark:
        return service.family, Protocol.TCP, b"", 0, service.fwmark
    return service.key
