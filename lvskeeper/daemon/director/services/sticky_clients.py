"""Lets persistent clients leave a server that has failed or left, and stays with weight 0.

``expire_quiescent_template`` does that. But it holds for all servers with weight 0, and sites drain
with that weight in order to keep sessions. So it is on only while there is such a server.
"""

import contextlib
import os
import time
from collections.abc import Iterable
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.safe_paths import remove, write_file
from lvskeeper.kernel.system.sysctls import TEMPLATES, State, ensure, read_number
from lvskeeper.observe.events.sysctls import sysctl_event

_NAME: Final = "expire_quiescent_template"
_ON: Final = replace(
    TEMPLATES, consequence="persistent clients stay with a server that is down or has left"
)
_OFF: Final = replace(TEMPLATES, wanted=0, consequence="persistent clients leave a drained server")


@final
class StickyClients(Component):
    """Sets the sysctl, and takes it back; a value of the administrator stays."""

    def __init__(self, director: Director, virtual_servers: VirtualServers) -> None:
        super().__init__(director)
        self._virtual_servers: Final = virtual_servers
        self._marker: Final = director.run_dir / _NAME
        """A file that exists while the value is lvskeeper's, for the next IPVS process."""
        self._is_set = os.path.lexists(self._marker)
        self._is_allowed = False
        self._stranding: set[str] = set()
        """The virtual servers whose clients need it."""
        self._has_leaving = False

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        is_taken = spec.expires_templates or _NAME in dict(spec.sysctls)
        if is_taken:
            self._note(is_set=False)
        self._is_allowed = spec.manage_sysctls and not is_taken

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._stranding.clear()
        self.follow(self._virtual_servers)

    def follow_leaving(self, *, has_any: bool) -> bool:
        """Follow whether a persistent service drains a removed server; return if clients leave it.

        Such a server is healthy, so it gives way to a weight 0 that lets other sessions finish.
        """
        self._has_leaving = has_any and not any(
            share.live and not share.weight
            for virtual in self._virtual_servers
            if virtual.spec.persistence
            for share in virtual.pool.serving().servers
        )
        self.follow(())
        return has_any and read_number(TEMPLATES.name) == 1

    def follow(self, changed: Iterable[VirtualServerState]) -> None:
        """Follow the health of the virtual servers that have *changed*."""
        for virtual in changed if self._is_allowed else ():
            if _strands_clients(virtual):
                self._stranding.add(virtual.spec.name)
            else:
                self._stranding.discard(virtual.spec.name)
        is_needed = self._is_allowed and (self._has_leaving or bool(self._stranding))
        if is_needed is not self._is_set:
            (finding,) = ensure([_ON if is_needed else _OFF], set_allowed=True)
            is_changed = finding.state is State.SET
            self._note(is_set=is_changed and is_needed)
            if is_changed and (event := sysctl_event(finding)):
                self._emit(event)

    def _note(self, *, is_set: bool) -> None:
        if is_set is not self._is_set:
            self._is_set = is_set
            with contextlib.suppress(OperatorError, OSError):  # director.json reports a full disk
                if is_set:
                    write_file(self._marker, b"")
                else:
                    remove(self._marker)

    @override
    async def remove(self) -> None:
        self._is_allowed = False
        self.follow(())


def _strands_clients(virtual: VirtualServerState) -> bool:
    """Return whether a failed server holds persistent clients that another server could take."""
    servers = virtual.spec.real_servers
    if not (virtual.spec.persistence and any(server.inhibit_on_failure for server in servers)):
        return False
    shares, states = virtual.serving(time.monotonic()).servers, virtual.pool.servers
    return virtual.has_server() and any(
        server.inhibit_on_failure
        and not share.live
        and (not states[share.key].up or share.key in virtual.redispatch.unresponsive)
        for server, share in zip(servers, shares, strict=True)
    )
