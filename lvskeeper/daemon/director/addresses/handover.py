"""``lvskeeper handover``: announces no address until an operator cancels it.

The order is stored in the runtime directory. So it survives a restart of the daemon, and ends with
the next boot.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final, final

import msgspec
from msgspec import Struct

from lvskeeper.daemon.director.services.virtual_servers import VirtualServerState
from lvskeeper.daemon.runtime.saved_file import save_state, this_kernel
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.proc import count_packets
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.observe.status.views import HandoverView
from lvskeeper.units import escape_controls

_FILE: Final = "handover.json"
RUN_ESTIMATION: Final = "net/ipv4/vs/run_estimation"


@final
class HandoverOrder(Struct, frozen=True):
    """The operator's order."""

    since: float
    """Monotonic time."""
    by: str
    reason: str


@final
class _Saved(Struct, frozen=True):
    kernel: str
    order: HandoverOrder | None


@final
class Handover:
    """The order that is in force, if any."""

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / _FILE
        self.order = self._load()

    def _load(self) -> HandoverOrder | None:
        try:
            saved = msgspec.json.decode(self._path.read_bytes(), type=_Saved)
        except (OSError, msgspec.DecodeError):
            return None
        return saved.order if saved.kernel == this_kernel() else None

    def begin(self, now: float, by: str, reason: str) -> None:
        """Set the order and save it. Raises :class:`OperatorError` if that fails."""
        self._save(HandoverOrder(now, by, escape_controls(reason)))

    def cancel(self) -> None:
        """Remove the order. Raises :class:`OperatorError` if that cannot be saved."""
        self._save(None)

    def _save(self, order: HandoverOrder | None) -> None:
        save_state(self._path, msgspec.json.encode(_Saved(this_kernel(), order)))
        self.order = order

    def view(self, now: float) -> HandoverView | None:
        """Return the order for ``status``."""
        order = self.order
        return order and HandoverView(now - order.since, order.by, order.reason)


async def count_traffic(
    virtual_servers: Iterable[VirtualServerState], client: IpvsClient
) -> tuple[int, int]:
    """Return the connections of *virtual_servers*, and the packets that they have forwarded.

    While `run_estimation` is 0, the counters of a service stand still. Then the packets of
    all services count.
    """
    connections = packets = 0
    time_slice = TimeSlice()
    for virtual in list(virtual_servers):
        for key in virtual.spec.keys:
            try:
                stats = client.stats(key)
            except OperatorError:
                continue  # the kernel refused the service, or it is being removed
            packets += stats.counters.packets_in + stats.counters.packets_out
            connections += sum(one.active + one.inactive for one in stats.destinations)
            await time_slice.yield_if_used()
    if read_number(RUN_ESTIMATION) == 0 and (every := count_packets()) is not None:
        packets = every
    return connections, packets
