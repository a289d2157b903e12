"""The sessions that VRRP needs: from backups to their master."""

from collections.abc import Collection, Iterator
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.bfd.packet import LOCAL_TTL, Received
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.ipc.bfd import MasterAddress, MasterWatch, VrrpSessions
from lvskeeper.units import Address, format_address

MAX_WATCHERS: Final = 64
"""How many neighbours may watch this machine at once."""


def session_name(interface: str, neighbour: Address) -> str:
    """Return the name of a session; the configuration cannot contain it, because of the space."""
    return f"{interface or 'any'} {format_address(neighbour)}"


@final
class VrrpSessionTable:
    """Turns the router's requests, and the neighbours that watch this machine, into sessions."""

    def __init__(self) -> None:
        self.requested = VrrpSessions()
        self._watchers: dict[str, SessionSpec] = {}
        """Sessions that a neighbour has started."""

    def accept(self, received: Received) -> SessionSpec | None:
        """Return a session for a neighbour that starts one, if it may watch this machine."""
        if received.ttl != LOCAL_TTL or received.multihop or len(self._watchers) >= MAX_WATCHERS:
            return None
        for master in self.requested.masters:
            on_link = master.interface in {"", received.interface}
            if on_link and master.source == received.destination:
                spec = _spec(master, received.source, passive=True)
                self._watchers[spec.name] = spec
                return spec
        return None

    def forget(self, name: str) -> bool:
        """Forget a neighbour that watched this machine; return whether it was known."""
        return self._watchers.pop(name, None) is not None

    def specs(self, configured: Collection[Address]) -> Iterator[SessionSpec]:
        """Yield the sessions; neighbours with a configured session need no other one."""
        masters = {(master.interface, master.source): master for master in self.requested.masters}
        self._watchers = {
            name: _spec(masters[spec.interface, spec.source], spec.neighbour, passive=True)
            for name, spec in self._watchers.items()
            if (spec.interface, spec.source) in masters
        }
        found = dict(self._watchers)
        for watch in self.requested.watches:
            spec = _spec(watch, watch.master)
            other = found.get(spec.name, spec)
            interval = min(spec.min_tx, other.min_tx)
            found[spec.name] = replace(spec, min_tx=interval, min_rx=interval)
        for spec in found.values():
            if spec.neighbour not in configured:
                yield spec


def _spec(
    wanted: MasterWatch | MasterAddress, neighbour: Address, *, passive: bool = False
) -> SessionSpec:
    return SessionSpec(
        session_name(wanted.interface, neighbour),
        neighbour,
        wanted.source,
        min_rx=wanted.interval,
        min_tx=wanted.interval,
        multiplier=wanted.multiplier,
        passive=passive,
        ttl=LOCAL_TTL,
        interface=wanted.interface,
    )
