"""The table that ``lvskeeper ipvs`` shows: IPVS with the FULLNAT rules of a stock kernel."""

import os
from typing import Final, final

from lvskeeper.cli.ipvsadm.changes import Changes
from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.core.ipvs.codec.decode_rows import FORWARD, Row, RowReader
from lvskeeper.core.ipvsadm.request import FULLNAT, MASQ, SYNPROXY, Request
from lvskeeper.core.ipvsadm.table import Service
lazy from lvskeeper.cli.ipvsadm.fast_path import FastTraffic


@final
class ShownTable:
    """Reads services and real servers, sorted unless *sort* is false."""

    def __init__(self, kernel: Kernel, changes: Changes, *, sort: bool) -> None:
        self._kernel: Final = kernel
        self._stock: Final = changes.stock_fullnat()
        self._sort: Final = sort
        self._fast: FastTraffic | None = None

    def add_fast_path(self, run_dir: str) -> None:
        """Add the traffic of ``fast_path`` to all counters, if the daemon of *run_dir* has any."""
        if os.path.exists(f"{run_dir}/fast_path.json"):  # noqa: PTH110 - pathlib is slow
            self._fast = FastTraffic(run_dir)

    def services(self, request: Request) -> list[Service]:
        """Return the service that *request* names, else all."""
        if "service-address" in request.given:
            found = [self._kernel.service(request)]
        else:
            found = self._kernel.services()
            if self._sort:
                found.sort(key=Service.order)
        if self._fast is not None:
            found = list(map(self._fast.service, found))
        if self._stock is None:
            return found
        return [
            service._replace(flags=service.flags | SYNPROXY)
            if self._stock.has_cookies(service.key)
            else service
            for service in found
        ]

    def servers(self, service: Service, reader: RowReader) -> list[Row]:
        """Return the real servers of *service*, as *reader* reads them."""
        rows = self._kernel.servers(service, reader)
        if self._sort:
            rows.sort(key=reader.by_place)
        if self._fast is not None:
            rows = [self._fast.server(service, row) for row in rows]
        if (
            self._stock is not None
            and reader.wanted[2:3] == (FORWARD,)
            and self._stock.local_addresses(service.key)
        ):
            return [(*row[:2], FULLNAT, *row[3:]) if row[2] & 7 == MASQ else row for row in rows]
        return rows

    def local_addresses(self, service: Service) -> list[tuple[bytes, int, int]]:
        """Return the local addresses of *service*, their conflicts and connections.

        A stock kernel counts neither.
        """
        if self._stock is None:
            return self._kernel.local_addresses(service)
        return [(address, 0, 0) for address in self._stock.local_addresses(service.key)]
