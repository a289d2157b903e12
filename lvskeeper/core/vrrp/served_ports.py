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
START_DELAY: Final = 60.0
"""Seconds in which programs start or stop after a transition or a reload."""
TRIAL_DELAY: Final = 600.0
"""Seconds after which a later program on all addresses is no longer an operator's trial."""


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
class ServedPorts:
    """The ports that have listened at the VIPs of a master, to notice when one has gone."""

    def __init__(self) -> None:
        self._counts_from: dict[Listener, float] = {}
        """From when the end of each socket is a failure; one that has gone stays here."""
        self._first_delay: float | None = None
        """After a restart: the seconds until the sockets of the next call count."""

    def restart(self, *, is_takeover: bool) -> None:
        """Forget all ports. A take-over finds the programs that were meant to serve."""
        self._counts_from = {}
        self._first_delay = 0.0 if is_takeover else START_DELAY

    def gone(
        self, listeners: AbstractSet[Listener], vips: Collection[Address], now: float
    ) -> dict[Port, Address]:
        """Note the present *listeners*; return each port that has gone, with a VIP that had it."""
        first_delay, self._first_delay = self._first_delay, None
        for found in listeners - self._counts_from.keys():
            if _is_lasting(found.port):
                delay = _delay_of(found) if first_delay is None else first_delay
                self._counts_from[found] = now + delay
        gone = {}
        for old in sorted(self._counts_from.keys() - listeners):
            covered = (vip for vip in vips if old.covers(vip))
            vip = next((vip for vip in covered if not listens_at(old.port, vip, listeners)), None)
            if vip is None or now < self._counts_from[old]:
                del self._counts_from[old]
            else:
                gone[old.port] = vip
        return gone


def _is_lasting(port: Port) -> bool:
    # Telephony and the like open high UDP ports for as long as one call lasts.
    return port.may_serve_clients and (port.is_well_known or not port.is_udp)


def _delay_of(later: Listener) -> float:
    """Return the seconds until a socket counts that a program has opened on a master."""
    if not any(later.address):
        return TRIAL_DELAY
    return 0.0 if later.port.is_well_known else START_DELAY  # as of FTP, a high port may be brief
