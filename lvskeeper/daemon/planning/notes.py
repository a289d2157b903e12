"""Notes on the pools of a configuration that a plan shows besides the changes."""

import asyncio
from collections.abc import Collection, Iterator
from pathlib import Path

from lvskeeper.daemon.director.base.conntrack_size import limit_after_start, wanted_entries
from lvskeeper.daemon.director.base.lip_demand import rooms_of
from lvskeeper.daemon.director.services.config_warnings import unsupported_options
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.table_size import LIMIT
from lvskeeper.kernel.network.addresses import read_network
from lvskeeper.kernel.system.sysctls import ROOT
from lvskeeper.sysctl_command import dotted
from lvskeeper.units import Address, format_address


def notes(
    spec: DirectorSpec, *, native: bool, moving: Collection[Address] = (), root: Path = ROOT
) -> list[str]:
    """Return notes on the capacity of pools, on options without effect, and on missing LIPs.

    *native* stands for a kernel with its own FULLNAT, which needs no connection tracking. VRRP adds
    the addresses in *moving*.
    """
    rooms = rooms_of(spec, native=native)
    found = [str(room) for room in rooms]
    total = sum(room.total for room in rooms)
    wanted = wanted_entries(spec)
    limit = None if native else limit_after_start(spec, wanted, root)
    if limit and limit < total:
        advice = f"; lvskeeper may not raise it to {wanted}" if wanted > limit else ""
        found.append(
            f"{dotted(LIMIT)} will be {limit}, below the {total} connections that the pools can "
            f"carry{advice}"
        )
    if native:
        found += [
            f"{unsupported.option} of {unsupported.virtual_servers} is ignored by this kernel; use "
            f"{unsupported.settings} in ipvs_sysctls instead"
            for unsupported in unsupported_options(spec)
        ]
    return found + list(_elsewhere(spec, moving))


def _elsewhere(spec: DirectorSpec, moving: Collection[Address]) -> Iterator[str]:
    """Yield a note for each pool with LIPs that this machine neither has nor adds."""
    if not any(not item.device for pool in spec.pools for item in pool.addresses):
        return
    here: set[Address] = {address for address, _ in asyncio.run(read_network()).placed()}
    here.update(moving)
    for pool in spec.pools:
        away = [
            item.address for item in pool.addresses if not item.device and item.address not in here
        ]
        if away:
            more = f" and {len(away) - 1} more are" if len(away) > 1 else " is"
            yield (
                f"pool {pool.name}: {format_address(away[0])}{more} on no interface: the real "
                "servers need a route there through this director"
            )
