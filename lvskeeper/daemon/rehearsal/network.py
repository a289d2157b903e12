"""Which instances receive the adverts of which others, by the real encoder and validation."""

from collections.abc import Iterator
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine.timers import DEFAULT_PRIORITY
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.core.vrrp.wire.packet import read_message
from lvskeeper.core.vrrp.wire.validate import Accepted, Received, Reject, received_ipv4
from lvskeeper.daemon.rehearsal.layout import Partition
from lvskeeper.daemon.rehearsal.node import Member
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.units import NO_ADDRESS, Address
lazy from lvskeeper.daemon.specs.router import InstanceConfig

WALL: Final = 1.7e9
"""The time of day on all nodes."""


@final
class Network:
    """Which instances of one part receive the adverts of which others."""

    def __init__(self, part: Partition) -> None:
        self.configs: Final[dict[Member, InstanceConfig]] = {}
        """The settings of each instance, with a source address."""
        self.receivers: Final[dict[Member, list[Member]]] = {member: [] for member in part.members}
        self.refusals: Final[dict[tuple[Member, Member], Reject]] = {}
        """Why the adverts of the first instance are refused by the second one."""
        self._adverts: dict[Member, Advert] = {}
        self._sent: dict[tuple[Member, int], Advert] = {}
        partners = {member: {*part.routers[member]} for member in part.members}
        for addresses in part.sets:
            for member in addresses.members:
                partners[member].update(addresses.members)
        for member in part.members:
            self._give_source(
                member, sorted(partners[member] - {member}, key=lambda member: member.node.name)
            )
        for sender in part.members:
            for receiver in part.routers[sender]:
                if receiver is not sender:
                    self._connect(sender, receiver)

    def advert(self, sender: Member, priority: int) -> Advert:
        """Return what the receivers of *sender* get; the same object each time, as sockets do."""
        found = self._sent.get((sender, priority))
        if found is None:
            found = self._sent[sender, priority] = replace(self._adverts[sender], priority=priority)
        return found

    def _give_source(self, member: Member, partners: list[Member]) -> None:
        """Choose the source: the configured one, else the address that peers list, else any."""
        config = member.config
        source = config.spec.source or next(self._listed(member, partners), NO_ADDRESS)
        if not source:
            unused = (len(self.configs) + 1).to_bytes(3)
            ipv4 = config.spec.key.family == 4
            source = Address((b"\xf0" if ipv4 else b"\xfe\x80" + bytes(11)) + unused)
        self.configs[member] = replace(config, spec=replace(config.spec, source=source))

    def _listed(self, member: Member, partners: list[Member]) -> Iterator[Address]:
        """Yield the unicast peers of *partners* that *member* may be, the most likely first."""
        taken = {self.configs.get(other, other.config).spec.source for other in partners}
        own = {peer.address for peer in member.config.rules.peers}
        listed = (peer.address for other in partners for peer in other.config.rules.peers)
        # Some files have one list for all nodes, which includes the node itself.
        yield from sorted(
            (address for address in listed if address not in taken), key=own.__contains__
        )

    def _connect(self, sender: Member, receiver: Member) -> None:
        here, there = (InstanceRuntime(self.configs[member]) for member in (sender, receiver))
        encoder, source = here.encoder, here.config.spec.source
        for destination, data in encoder.messages(source, DEFAULT_PRIORITY, WALL):
            if destination not in {there.config.spec.source, *there.encoder.groups}:
                continue
            packet = (
                received_ipv4(data)
                if encoder.signed
                else Received(source, destination, encoder.ttl, read_message(data), len(data))
            )
            result = (
                packet if isinstance(packet, Reject) else there.validate(packet, NO_ADDRESS, WALL)
            )
            if isinstance(result, Accepted):
                self._adverts[sender] = result.advert
                self.receivers[sender].append(receiver)
            else:
                self.refusals[sender, receiver] = result
