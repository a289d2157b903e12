"""What one file demands of a peer whose file is unknown."""

from bisect import bisect_left
from collections.abc import Iterator

from lvskeeper.config.model.config import Config
from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER
from lvskeeper.core.vrrp.tracking.priority import PrioritySum, Term, Track, evaluate, in_group
from lvskeeper.daemon.rehearsal.node import Member, Node, members_of, status_of, takes_any_number
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.units import format_address


def peer_notes(config: Config) -> list[str]:
    """Return which priority a peer needs, so that each weight of *config* moves the addresses."""
    found: dict[tuple[str, str], list[str]] = {}
    for member in members_of(Node("", config)):
        addresses = member.config.addresses
        name = format_address(addresses[0].address) if addresses else f"instance {member.name}"
        for demand in _demands(member):
            found.setdefault(demand, []).append(name)
    return [f"{track} moves {in_words(names)} {rest}" for (track, rest), names in found.items()]


def _demands(member: Member) -> Iterator[tuple[str, str]]:
    spec, group = member.config.spec, member.node.groups.get(member.name)
    if spec.primary_only:  # no priority moves its addresses
        return
    tracks = spec.tracks
    if group:
        tracks = in_group(tracks, group.spec.tracks, weights=group.spec.tracking_weight)
    total = sum(_term(track, failed=False) for track in tracks)
    for track in tracks:
        lowered = total - _term(track, failed=False) + _term(track, failed=True)
        fitting = _fitting(spec.priority, Term(track.id, total), Term(track.id, lowered))
        if fitting is None or takes_any_number(track) or track.id in member.node.role_tests:
            continue
        span = f"{fitting[0]} to {fitting[-1]}" if len(fitting) > 1 else str(spec.priority)
        demand = f"only if the peer has the same weights, priority {span} and no nopreempt"
        if group and track not in group.spec.tracks:
            demand += ", and if all members of the sync group track it"
        if not spec.preempts:
            demand += ". With nopreempt, its failure on the peer cannot move them here. Use "
            demand += "`weight impaired`"
        yield str(track.id), demand


def _term(track: Track, *, failed: bool) -> int:
    """Return what *track* adds to a priority; 0 for a fault, which always moves the addresses."""
    result = evaluate(LOWEST, (track,), {track.id: status_of(track, failed=failed)})
    return sum(term.value for term in result.priority.terms)


def _fitting(own: int, well: Term, failed: Term) -> range | None:
    """Return the peer's priorities with which a failure moves addresses in both directions.

    *well* and *failed* are the sums of all terms without and with that failure. Return ``None`` if
    it does not change the priority.
    """

    def healthy(priority: int) -> int:
        return PrioritySum(priority, (well,)).total

    def lowered(priority: int) -> int:
        return PrioritySum(priority, (failed,)).total

    if lowered(own) == healthy(own):
        return None
    possible = range(LOWEST, OWNER)
    first = bisect_left(possible, lowered(own) + 1, key=healthy)
    return possible[first : bisect_left(possible, healthy(own), key=lowered)]
