"""Tables and programs that any version of lvskeeper has left in the kernel, found by their names.

State files cannot name them: a version that was installed before may have had other features.
"""

import asyncio
import contextlib
import re
from collections.abc import Collection
from typing import NamedTuple

from lvskeeper.core.fullnat.nft_parts import FAMILY
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.device_programs import detach, own_hooks
from lvskeeper.kernel.bpf.objects import Hook
from lvskeeper.kernel.network.neighbour_table import NeighbourTable
from lvskeeper.kernel.nft import own_flows
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.kernel.nft.dumps import lasting_tables
from lvskeeper.kernel_names import PREFIX, numbered


class Leftovers(NamedTuple):
    """The leftover nftables tables and eBPF hooks."""

    tables: tuple[str, ...]
    hooks: dict[Hook, set[int]]
    """The device indexes for each hook."""

    @property
    def names(self) -> list[str]:
        """A short description of each leftover."""
        programs = sorted({f"eBPF programs {hook.name}" for hook in self.hooks})
        return [*(f"table {FAMILY} {name}" for name in self.tables), *programs]


def find_leftovers(spared: Collection[str] = ()) -> Leftovers:
    """Return the leftovers except the tables *spared*. Blocks; raises :class:`OperatorError`."""
    tables: list[str] = []
    with contextlib.suppress(OperatorError):  # a kernel without nftables, or no right to change it
        tables = [
            name
            for name in lasting_tables()
            if re.fullmatch(rf"{numbered(PREFIX)}(_\w+)?", name, re.ASCII) and name not in spared
        ]
    return Leftovers(tuple(sorted(tables)), own_hooks())


async def remove_leftovers(found: Leftovers) -> None:
    """Remove *found* from the kernel. Raises :class:`OperatorError`."""
    for hook, devices in found.hooks.items():
        await asyncio.to_thread(detach, hook, devices)
    if numbered(own_flows.TABLE) in found.tables:
        with contextlib.closing(NeighbourTable()) as neighbours:
            await asyncio.to_thread(neighbours.release_all)
    if found.tables:
        with contextlib.closing(Nft(None)) as nft:
            # After "add", "delete" succeeds whether the table is still there or not
            names = [f"table {FAMILY} {name}" for name in found.tables]
            await nft.apply("".join(f"add {name}\ndelete {name}\n" for name in names))
