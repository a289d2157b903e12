"""Keeps the saved state in step with what the IPVS process owns in the kernel."""

import contextlib
from collections.abc import Iterable
from functools import partial
from typing import final

from msgspec.structs import replace

from lvskeeper.daemon.director.addresses.local_addresses import LocalAddresses
from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.base.state_file import LastKnownHealth, OwnedState, StateFile
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.errors import OperatorError


@final
class Ownership:
    """Collects the owned state from the components, and saves it."""

    def __init__(
        self,
        file: StateFile,
        loaded: OwnedState,
        *,
        addresses: LocalAddresses,
        vips: VipPlacement,
        virtual_servers: VirtualServers,
        retrying: Retrying,
    ) -> None:
        """Begin with *loaded*, which an earlier IPVS process left in *file*."""
        self._file = file
        self.state = loaded
        self._addresses = addresses
        self._vips = vips
        self._virtual_servers = virtual_servers
        self._retrying = retrying

    async def _save(self, table: IpvsTable) -> None:
        """Save the whole state. Raises :class:`OperatorError`."""
        self.state = OwnedState(
            tuple(sorted(table.owned)),
            self._addresses.owned,
            self._virtual_servers.past,
            self._vips.owned,
        )
        self._file.save(self.state)

    async def note(self, table: IpvsTable) -> None:
        """Save the whole state. After a failure, go on serving, and soon try again."""
        await self._retrying.guarded("state", partial(self._save, table))

    async def note_changes(self, table: IpvsTable) -> None:
        """:meth:`note` the state if it has changed under the same configuration.

        Comparing is far faster than collecting the state of thousands of services.
        """
        noted = self.state
        if not (
            self._file.holds(noted)
            and self._addresses.owned == noted.addresses
            and self._vips.owned == noted.vips
            and table.owned == frozenset(noted.services)
            and self._virtual_servers.are_as(noted.past)
        ):
            await self.note(table)

    def note_addresses(self) -> None:
        """Save only the owned addresses, because other parts may be in the middle of a change."""
        self.state = replace(self.state, addresses=self._addresses.owned, vips=self._vips.owned)
        with contextlib.suppress(OperatorError):  # note_changes() reports it, and tries again
            self._file.save(self.state)

    async def note_health(self, changed: Iterable[VirtualServerState]) -> None:
        """Save the quorums of *changed*, and the owned virtual addresses.

        Nothing else is saved, because the state of an earlier IPVS process is complete only after a
        reload.
        """
        # A reload in the meantime has saved its own state, perhaps without these virtual servers,
        # or will do so.
        noted = self.state.past
        turned = {
            item.spec.name: replace(noted[item.spec.name], had_quorum=item.pool.has_quorum)
            for item in changed
            if item.spec.name in noted
            and item.pool.has_quorum is not noted[item.spec.name].had_quorum
        }
        if turned or self._vips.owned != self.state.vips:
            await self._retrying.guarded("state", partial(self._save_turned, turned))

    async def _save_turned(self, turned: dict[str, LastKnownHealth]) -> None:
        self.state = replace(self.state, past=self.state.past | turned, vips=self._vips.owned)
        self._file.save(self.state)
