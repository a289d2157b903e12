"""Gives the election the facts of this machine, and probes addresses for it."""

import contextlib
from math import inf
from typing import Final, final

from lvskeeper.core.election.election import Election
from lvskeeper.core.election.fitness import Facts
from lvskeeper.daemon.ipc.channel import DirectorHeartbeat
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.conntrack.table_size import is_nearly_full
from lvskeeper.kernel.network.address_probe import AddressProbe

SIZE_CACHE_TIMEOUT: Final = 0.05
"""Seconds to cache the conntrack table's size: hundreds of instances may be due at once."""


@final
class TakeoverRestraint:
    """Finds out whether this director is fit to take over."""

    def __init__(self, election: Election) -> None:
        self._election: Final = election
        self._spec = RouterSpec()
        self._director = DirectorHeartbeat()
        self._probes: dict[str, AddressProbe] = {}
        self._measured = -inf
        self.is_full = False
        """Whether the conntrack table was nearly full when its size was last read."""

    def configure(self, spec: RouterSpec) -> None:
        """Apply *spec*; forget the last heartbeat if *spec* needs no IPVS process."""
        self._spec = spec
        self.on_director(self._director if spec.director_timeout else DirectorHeartbeat())

    def on_director(self, director: DirectorHeartbeat) -> None:
        """Handle a heartbeat of the IPVS process."""
        self._director, spec = director, self._spec
        lacks_connections = spec.needs_connections and not director.has_connections
        orders_at = director.orders_at if spec.needs_orders else inf
        self._election.on_facts(
            Facts(self.is_full, director.shortage, lacks_connections, orders_at)
        )

    def measure(self, now: float) -> None:
        """Read the size of the conntrack table, because a decision may depend on it."""
        if now - self._measured > SIZE_CACHE_TIMEOUT:
            self._measured, self.is_full = now, is_nearly_full()
            self.on_director(self._director)

    def probe(self, runtime: InstanceRuntime) -> None:
        """Ask whether a machine has the first address of *runtime*."""
        for held in runtime.addresses[:1]:
            vmac = runtime.config.vmac
            device = runtime.key.interface if vmac and held.device == vmac.name else held.device
            with contextlib.suppress(OSError):  # a failed probe counts as unanswered
                self._probes[runtime.name] = AddressProbe(device, held.address)

    def is_answered(self, runtime: InstanceRuntime) -> bool:
        """End the last probe of *runtime*; return whether a machine has answered it."""
        if (probe := self._probes.pop(runtime.name, None)) is None:
            return False
        with contextlib.closing(probe):
            return probe.is_answered()
