"""The ways of heartbeats and probes: their sockets, links, peers and neighbours."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, cycle, filterfalse, islice, product
from typing import Final, final

from lvskeeper.core.vrrp.links.link import MAX_NEIGHBOURS
from lvskeeper.core.vrrp.links.sender import OTHER_WAYS
from lvskeeper.core.vrrp.links.spec import family_of
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.specs.router import RouterSpec, WatchConfig
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.rtnetlink import FAR_AWAY, RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.network.heartbeat_sockets import DatagramSocket, FrameSocket
from lvskeeper.kernel.network.ip_signs import Pinger, TrafficTap
from lvskeeper.kernel.network.link_prober import LinkProber
from lvskeeper.kernel.network.neighbour_table import recent_neighbours
from lvskeeper.units import NO_ADDRESS, Address, is_in_network, is_link_local

MAX_SURVEYED: Final = 8
"""Links whose neighbours one survey reads; more of them take turns."""
FROM_VIRTUAL_MAC: Final = b"vmac"
"""The beginning of a frame that leaves a virtual device."""


@final
class Transport:
    """Calls *on_message* with each message, its link, and the IP version if it came as UDP.

    It sends nothing before :meth:`open`, and nothing on a port of a bridge or a bond: no answer
    would be delivered there, and a switch would learn the bond's MAC address on an unused port.
    """

    def __init__(
        self, links: LinkTable, on_message: Callable[[bytes, str, int | None], None]
    ) -> None:
        self._table: Final = links
        self._on_message: Final = on_message
        self._loop: Final = asyncio.get_running_loop()
        self._routes: Final = RouteClient()
        self._frames: FrameSocket | None = None
        self._prober: LinkProber | None = None
        self._pinger: Pinger | None = None
        self._taps: dict[tuple[str, int], TrafficTap] = {}
        """By link and IP version."""
        self._datagrams: dict[int, DatagramSocket] = {}
        """By the length of their addresses."""
        self._port, self._own = 0, NO_ADDRESS
        self._watched: dict[str, None] = {}
        self._turns: Iterator[str] = iter(())
        self._virtual: frozenset[Address] = frozenset()
        self._by_family: dict[int, set[Address]] = {}
        self._virtual_networks: dict[str, dict[tuple[Address, int], None]] = {}
        """By link. A single address names no network."""
        self._peers: dict[Address, str] = {}
        """The addresses of the peers, each with the link that leads to it."""
        self._other_devices: set[str] = set()
        """Interfaces that lead to peers, and are no link of an instance."""
        self._virtual_devices: set[str] = set()

    def configure(self, spec: RouterSpec, config: WatchConfig) -> None:
        """Use the links and peers of *config*."""
        if (config.port, config.address, config.peers) != (self._port, self._own, (*self._peers,)):
            self._close_datagrams()
        self._close_taps(())
        self._port, self._own = config.port, config.address
        self._watched = {name: None for unit in config.spec.units for name in unit.links}
        devices = {name for unit in config.spec.units for _, name in unit.virtual_devices}
        self._virtual_devices = devices - self._watched.keys()
        self._turns = cycle(self._watched)
        self._virtual = frozenset(
            held.address for item in spec.instances for held in item.addresses
        )
        self._by_family = {}
        for address in self._virtual:
            self._by_family.setdefault(family_of(address), set()).add(address)
        self._virtual_networks = {}
        for item in spec.instances:
            for held in item.addresses:
                if held.prefix < 8 * len(held.address) and not is_link_local(held.address):
                    name = item.other_links.get(held.device, item.spec.key.interface)
                    self._virtual_networks.setdefault(name, {})[held.address, held.prefix] = None
        self._peers = {address: self._peers.get(address, OTHER_WAYS) for address in config.peers}

    def open(self) -> None:
        """Open the sockets that are missing; raise :class:`OperatorError`."""
        what = "a packet socket"
        try:
            if self._frames is None:
                self._frames = FrameSocket()
                self._loop.add_reader(self._frames, self._read_frames)
            self._prober = self._prober or LinkProber()
            self._pinger = self._pinger or Pinger()
            what = f"UDP port {self._port}"
            for size in {len(address) for address in self._peers} - self._datagrams.keys():
                made = self._datagrams[size] = DatagramSocket(size, self._port)
                self._loop.add_reader(made, self._read_datagrams, made)
                made.admit(self._peers, self._own)
        except OSError as error:
            message = f"cannot open {what} for heartbeats: {error.strerror}"
            hint = "lvskeeper retries every second; `ss -ulpn` shows which program has a port"
            raise OperatorError(message, status=ExitStatus.KERNEL, hint=hint) from error

    def close(self) -> None:
        """Close all sockets."""
        if self._frames is not None:
            self._loop.remove_reader(self._frames)
            self._frames.close()
        for prober in (self._prober, self._pinger):
            if prober is not None:
                prober.close()
        self._frames = self._prober = self._pinger = None
        self._close_taps(())
        self._close_datagrams()
        self._routes.close()

    def _close_datagrams(self) -> None:
        while self._datagrams:
            _, sock = self._datagrams.popitem()
            self._loop.remove_reader(sock)
            sock.close()

    def _close_taps(self, kept: Collection[str]) -> None:
        for (name, family), tap in [*self._taps.items()]:
            if name not in kept or self._table.name(tap.index) != name:
                self._taps.pop((name, family)).close()

    def _usable(self, name: str) -> Link | None:
        link = self._table.link(name)
        return None if link is None or link.is_port else link

    def link_states(self) -> dict[str, bool]:
        """Return whether each link is up; without those that have no neighbours, such as ``lo``."""
        links = {name: self._table.link(name) for name in self._watched}
        return {
            name: link is not None and link.running
            for name, link in links.items()
            if link is None or (len(link.mac) == 6 and any(link.mac) and link.kind != "dummy")
        }

    def survey(self) -> Iterator[tuple[str, list[Address], list[Address]]]:
        """Follow the routes to the peers; yield some links with their neighbours and gateways.

        Raises :class:`OperatorError`.
        """
        hops = {address: self._routes.next_hop(address) for address in (*FAR_AWAY, *self._peers)}
        devices = {peer: self._table.name(hops[peer][1]) for peer in self._peers}
        self._other_devices = set(devices.values()) - self._watched.keys() - {"", "lo"}
        for peer, device in devices.items():
            self._peers[peer] = device if device in self._watched else OTHER_WAYS
        for name in islice(self._turns, min(len(self._watched), MAX_SURVEYED)):
            if (link := self._table.link(name)) is not None:
                routed = (hop for hop, index in hops.values() if index == link.index)
                # The bridge or port that fails has a link-local address itself, and would answer.
                recent = recent_neighbours(link.index, 2 * MAX_NEIGHBOURS)
                found = chain(routed, filterfalse(is_link_local, recent))
                unusable = self._virtual.union(FAR_AWAY)
                defaults = (hops[far][0] for far in FAR_AWAY if hops[far][1] == link.index)
                gateways = [address for address in defaults if address not in unusable]
                yield name, [address for address in found if address not in unusable], gateways

    def send(self, data: bytes, link: str) -> None:
        """Send *data* over *link*, and to each peer that is reached through it."""
        if link in self._virtual_devices:
            data = FROM_VIRTUAL_MAC + data
        if self._frames is not None:
            for device in self._other_devices if link == OTHER_WAYS else (link,):
                if self._usable(device):
                    self._frames.send(data, device)
        for peer, way in self._peers.items():
            if way == link and (sock := self._datagrams.get(len(peer))) is not None:
                sock.send(data, peer)

    def read(self) -> None:
        """Pass on the messages that have arrived."""
        self._read_frames()
        for sock in self._datagrams.values():
            self._read_datagrams(sock)

    def _read_frames(self) -> None:
        for data, device in self._frames.drain() if self._frames else ():
            # A virtual device gets a copy of each broadcast on the interface below it. Only that
            # device gets a frame that has its own MAC address as the source.
            is_link = device in self._watched or device in self._other_devices
            if is_link or (device in self._virtual_devices and data.startswith(FROM_VIRTUAL_MAC)):
                self._on_message(data.removeprefix(FROM_VIRTUAL_MAC), device, None)

    def _read_datagrams(self, sock: DatagramSocket) -> None:
        for data, source in sock.drain():
            self._on_message(data, self._peers.get(source, OTHER_WAYS), family_of(source))

    def probe(self, name: str, neighbours: Iterable[Address]) -> None:
        """Ask for the MAC addresses of *neighbours* on the link *name*."""
        if self._prober is not None and (link := self._usable(name)) is not None:
            source = self._table.source(name, 4, self._virtual)
            for neighbour in neighbours:
                if len(neighbour) in {4, 16} and not self._table.has(neighbour):
                    self._prober.probe(link, neighbour, source)
                    # Many routers answer no address from another network, but the address 0.
                    is_near = any(is_in_network(neighbour, *own) for own in self._own_on(name))
                    if len(neighbour) == 4 and source and not is_near:
                        self._prober.probe(link, neighbour, NO_ADDRESS)

    def networks(self, name: str) -> tuple[tuple[Address, int], ...]:
        """Return the networks in which the link *name* has neighbours; none if any may be."""
        own = self._own_on(name)
        return own and (*own, *self._virtual_networks.get(name, ()))

    def _own_on(self, name: str) -> tuple[tuple[Address, int], ...]:
        """Return this machine's own addresses on the link *name*, with their prefix lengths."""
        return tuple(
            (address, prefix)
            for address, prefix in self._table.present(name)
            if not (address in self._virtual or is_link_local(address))
        )

    def answers(self) -> Iterator[tuple[str, Address]]:
        """Yield the neighbours that have answered, each after its link."""
        return self._prober.answers() if self._prober else iter(())

    def ping(self, name: str, neighbours: Iterable[Address]) -> None:
        """Send an echo request to *neighbours* on the link *name*."""
        if self._pinger is not None and (link := self._usable(name)) is not None:
            for neighbour in neighbours:
                if not self._table.has(neighbour):
                    self._pinger.probe(link, neighbour)

    def ping_answers(self) -> Iterator[tuple[str, Address]]:
        """Yield the neighbours that have answered a ping, each after its link."""
        return self._pinger.answers() if self._pinger else iter(())

    def tap(self, names: Collection[str]) -> None:
        """Watch the traffic of the virtual addresses on exactly the links *names*."""
        self._close_taps(names)
        for name, (family, addresses) in product(names, self._by_family.items()):
            if (name, family) not in self._taps and (link := self._usable(name)) is not None:
                with contextlib.suppress(OSError):  # then there is no evidence
                    self._taps[name, family] = TrafficTap(link, addresses)

    def traffic(self) -> Iterator[tuple[str, int, bool, bool]]:
        """Yield each watched link and IP version, and whether new packets have arrived and left."""
        return ((name, family, *tap.read()) for (name, family), tap in self._taps.items())
