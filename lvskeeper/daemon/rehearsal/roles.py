"""Find the tracked objects that pass only on the primary of a database.

All of them in one part ask the same database.
"""

from typing import Final

from lvskeeper.core.vrrp.tracking.priority import HEALTHY, REPLICA, Status, Track, TrackKind
from lvskeeper.daemon.rehearsal.layout import AddressSet, Partition
from lvskeeper.daemon.rehearsal.node import Member, Node, status_of

_KINDS: Final = frozenset({TrackKind.SCRIPT, TrackKind.CHECK})


def follows_primary(addresses: AddressSet) -> bool:
    """Return whether a node has ``primary_only`` for *addresses*."""
    return any(member.config.spec.primary_only for member in addresses.members)


def role_tracks(part: Partition) -> dict[Node, list[Track]]:
    """Return what tests the role on each node; empty if no node has ``primary_only``."""
    sets = filter(follows_primary, part.sets)
    members = [member for addresses in sets for member in addresses.members]
    marked = [member for member in members if member.config.spec.primary_only]
    known = {track.id.name: track.primary_only for member in marked for track in member.tracks}
    return {
        node: _of_node([member for member in members if member.node is node], known)
        for node in dict.fromkeys(member.node for member in members)
    }


def _of_node(members: list[Member], known: dict[str, bool]) -> list[Track]:
    """Return what tests the role; *known* has the names in the files with the keyword."""
    tracks = [*dict.fromkeys(t for member in members for t in member.tracks if t.id.kind in _KINDS)]
    if marked := [track for track in tracks if track.primary_only]:
        return marked
    plain = members[0].node.role_tests
    if alike := [track for track in tracks if known.get(track.id.name) or track.id in plain]:
        return alike
    # A peer with keepalived has a script of its own in the place of the check.
    further = [track for track in tracks if track.id.name not in known]
    if len({track.id for track in further}) == 1:
        return further
    return []


def role_status(track: Track, *, is_primary: bool) -> Status:
    """Return the status of *track* while its database works."""
    if track.primary_only:
        return HEALTHY if is_primary else REPLICA
    return status_of(track, failed=not is_primary)
