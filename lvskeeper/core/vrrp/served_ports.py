"""Whether the programs of a master serve at its VIPs, judged by the sockets that listen.

Nothing here moves an address: the directors usually share such a mistake.
"""

from collections.abc import Collection, Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple, final

from lvskeeper.units import Address

DNS: Final = 53
"""No program has this as its admin port."""
MACHINE_PORTS: Final = frozenset({
    22, 68, 111, 123, 161, 546, 3784, 4784, 4949, 5353, 5355, 5666, 7443, 9100, 9650, 10050, 10250,
})  # fmt: skip
"""They serve the machine itself: SSH, DHCP, NTP, BFD, monitoring agents, lvskeeper and the like."""
FIRST_DYNAMIC_PORT: Final = 32768
FIRST_USER_PORT: Final = 1024
MIN_LIFETIME: Final = 60.0
"""Seconds for which a port that opens later must listen; FTP opens one for each transfer."""
MAX_SERVED: Final = 256
"""The limit of listening sockets that count."""


@final
class Port(NamedTuple):
    """A port with its protocol."""

    number: int
    is_udp: bool = False

    def __str__(self) -> str:
        return f"{'UDP' if self.is_udp else 'TCP'} port {self.number}"

    @property
    def is_well_known(self) -> bool:
        """Whether it is the standard port of a protocol, such as 80."""
        return self.number < FIRST_USER_PORT

    @property
    def may_serve_clients(self) -> bool:
        """Whether clients of a VIP could be meant to use it."""
        return self.number < FIRST_DYNAMIC_PORT and self.number not in MACHINE_PORTS


@final
class Listener(NamedTuple):
    """A socket that listens."""

    port: Port
    address: Address

    def covers(self, vip: Address) -> bool:
        """Return whether it gets what is sent to *vip*. ``::`` usually gets IPv4 too."""
        is_wildcard = not any(self.address)
        return self.address == vip or (is_wildcard and len(self.address) >= len(vip))


def listens_at(port: Port, vip: Address, listeners: Iterable[Listener]) -> bool:
    """Return whether one of the *listeners* has *port* at *vip*."""
    return any(found.port == port and found.covers(vip) for found in listeners)


def is_admin_port(port: Port, vips: Collection[Address], listeners: Iterable[Listener]) -> bool:
    """Return whether a checked *port* need not listen at the *vips*, because another one does."""
    return any(
        may_be_admin_port(port, found.port) and any(map(found.covers, vips)) for found in listeners
    )


def may_be_admin_port(port: Port, service: Port) -> bool:
    """Return whether *port* could serve only the operators of the program at *service*.

    It is the other way round with port 80 beside a page of statistics at port 8404.
    """
    is_lesser = service.is_well_known or not port.is_well_known
    return service.may_serve_clients and port.number not in {service.number, DNS} and is_lesser


def vip_to_probe(
    port: Port, held: Sequence[Address], vips: Collection[Address], listeners: Collection[Listener]
) -> Address | None:
    """Return at which of the *held* VIPs to try a *port* that passes a check at loopback.

    *vips* are all of one family that depend on that check; the service needs one. A TCP socket
    there is proof enough, but a UDP socket may reply from another address.
    """
    if any(listens_at(port, vip, listeners) for vip in vips):
        served = (vip for vip in held if listens_at(port, vip, listeners))
        return next(served, None) if port.is_udp else None
    is_running = any(found.port == port for found in listeners)
    return held[0] if is_running and not is_admin_port(port, vips, listeners) else None


@final
class VipSockets(NamedTuple):
    """One reading of the sockets that concern the VIPs."""

    listeners: AbstractSet[Listener]
    clients: AbstractSet[tuple[Port, Address]]
    """The local ends of connections at a VIP."""


@final
class ServedPorts:
    """The ports that serve at the VIPs of a master, to notice when one has gone."""

    def __init__(self) -> None:
        self.served: dict[Listener, Address] = {}
        """The sockets that had a client or that a check names, each with a VIP where it served."""
        self._counts_from: dict[Listener, float] | None = None
        """From when the end of each socket is a failure; ``None`` before the first reading."""

    def gone(
        self, sockets: VipSockets, vips: Collection[Address], checked: Collection[Port], now: float
    ) -> dict[Port, Address]:
        """Note a reading; return each port that has gone, with a VIP where it served."""
        present, known = sockets.listeners, self._counts_from or {}
        counts_from = now if self._counts_from is None else now + MIN_LIFETIME
        self.served = {
            old: vip
            for old, vip in self.served.items()
            if vip in vips
            and (old in present or (now >= known[old] and not listens_at(old.port, vip, present)))
        }
        self._counts_from = {it: known.get(it, counts_from) for it in (*present, *self.served)}
        used = {port: [*vips] for port in checked}
        for port, vip in sorted(sockets.clients):
            used.setdefault(port, []).insert(0, vip)
        for new in present - self.served.keys():
            at = next(filter(new.covers, used.get(new.port, ())), None)
            if at is not None and len(self.served) < MAX_SERVED:
                self.served[new] = at
        return {old.port: vip for old, vip in sorted(self.served.items()) if old not in present}
