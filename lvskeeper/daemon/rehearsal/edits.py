"""Edits of the files that may correct a mistake. A hint suggests one only after simulating it."""

from collections.abc import Callable, Collection, Iterator
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.config.model.vrrp import Peer, SyncGroup, VrrpInstance
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.values.vrrp import IMPAIRED
from lvskeeper.core.vrrp.tracking.priority import Track
from lvskeeper.daemon.rehearsal.layout import Partition
from lvskeeper.daemon.rehearsal.node import Member, Node
from lvskeeper.units import format_address

type Change = Callable[[Node, VrrpConfig], VrrpConfig]
GROUP: Final = "together"


@final
class Edit(NamedTuple):
    """An instruction for the operator, and a function that applies it to a node's settings."""

    text: str
    change: Change
    drawback: str = ""
    """A sentence about its disadvantage."""


def edited(part: Partition, edit: Edit) -> Iterator[Node]:
    """Yield the nodes of *part* with only its instances, after *edit*."""
    for node in part.nodes:
        names = {member.name for member in part.members if member.node is node}
        vrrp = node.config.vrrp or VrrpConfig()
        vrrp = replace(
            vrrp,
            instances=tuple(instance for instance in vrrp.instances if instance.name in names),
            groups=tuple(group for group in vrrp.groups if not names.isdisjoint(group.group)),
        )
        config = replace(node.config, vrrp=edit.change(node, vrrp))
        changed = Node(node.name, config)
        changed.director = node.director
        yield changed


def model_of(member: Member) -> VrrpInstance:
    """Return the block of *member* as the file has it."""
    return (member.node.config.vrrp or VrrpConfig()).instances[member.position]


def setting(member: Member, text: str, **values: object) -> Edit:
    """Return the edit that gives one instance other *values*."""

    def change(node: Node, vrrp: VrrpConfig) -> VrrpConfig:
        if node is not member.node:
            return vrrp
        instances = (
            instance.model_copy(update=values) if instance.name == member.name else instance
            for instance in vrrp.instances
        )
        return replace(vrrp, instances=tuple(instances))

    return Edit(text, change)


def keyword(member: Member, name: str, value: float) -> Edit:
    """Return the edit that sets the keyword *name* of one instance."""
    return setting(member, f"Write `{name} {value:g}` for {member.node}", **{name: value})


def copied(source: Member, target: Member, block: str) -> Edit:
    """Return the edit that gives *target* the *block* of *source*."""
    text = f"Give {target.node} the {block} of {source.node}"
    return setting(target, text, **{block: getattr(model_of(source), block)})


def added_peer(member: Member, peer: Member) -> Iterator[Edit]:
    """Yield the edit that adds *peer* as a unicast peer, if *peer* has a configured address."""
    if address := peer.config.spec.source:
        text = f"Add {format_address(address)} to the unicast_peer of {member.node}"
        peers = (*(model_of(member).unicast_peer or ()), Peer(address=address))
        yield setting(member, text, unicast_peer=peers)


def swapped_source(member: Member) -> Iterator[Edit]:
    """Yield the edit that exchanges the source address and the peer, if there is one peer."""
    peers, source = member.config.rules.peers, member.config.spec.source
    if len(peers) == 1 and peers[0].address != source:
        own = peers[0].address
        text = (
            f"Write `unicast_src_ip {format_address(own)}` and the unicast_peer "
            f"{format_address(source)} for {member.node}"
        )
        yield setting(member, text, unicast_src_ip=own, unicast_peer=(Peer(address=source),))


def weight(track: Track, value: int, *, impairs: bool = False) -> Edit:
    """Return the edit that gives *track* another weight on all nodes, or ``weight impaired``."""
    block = f"track_{track.id.kind.value}"
    values = {"weight": value, "impairs": impairs}

    def changed[Tracker: (VrrpInstance, SyncGroup)](change: Tracker) -> Tracker:
        entries = tuple(
            entry.model_copy(update=values) if entry.name == track.id.name else entry
            for entry in getattr(change, block)
        )
        return change.model_copy(update={block: entries})

    def change(_: Node, vrrp: VrrpConfig) -> VrrpConfig:
        instances, groups = (
            (changed(instance) for instance in vrrp.instances),
            map(changed, vrrp.groups),
        )
        return replace(vrrp, instances=tuple(instances), groups=tuple(groups))

    words = f"weight {IMPAIRED if impairs else value}"
    if track.reverse:
        words += " reverse"
    return Edit(f"Write `{words}` for all directors", change)


def grouped(members: Collection[Member]) -> Edit:
    """Return the edit that puts *members*, and the members of their groups, into one sync group."""

    def change(node: Node, vrrp: VrrpConfig) -> VrrpConfig:
        names = dict.fromkeys(member.name for member in members if member.node is node)
        joined = [group for group in vrrp.groups if not names.keys().isdisjoint(group.group)]
        names |= dict.fromkeys(name for group in joined for name in group.group)
        first = joined[0] if joined else SyncGroup(name=GROUP)
        others = (group for group in vrrp.groups if group not in joined)
        return replace(vrrp, groups=(*others, first.model_copy(update={"group": tuple(names)})))

    listed = " and ".join(dict.fromkeys(member.name for member in members))
    return Edit(f"Put {listed} into one vrrp_sync_group on all directors", change)
