"""Find the mistakes in the outcomes of a rehearsal, with their causes and possible corrections."""

from collections.abc import Iterator
from itertools import combinations, permutations
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.tracking.priority import MAX_TERM, Track, TrackKind, evaluate
from lvskeeper.core.vrrp.wire.disagreement import KEYWORDS
from lvskeeper.core.vrrp.wire.packet_verdict import Reject
from lvskeeper.daemon.rehearsal import edits
from lvskeeper.daemon.rehearsal.edits import Edit
from lvskeeper.daemon.rehearsal.failures import Kind, has_reporting_peer
from lvskeeper.daemon.rehearsal.layout import AddressSet
from lvskeeper.daemon.rehearsal.node import Member, status_of, takes_any_number
from lvskeeper.daemon.rehearsal.places import Place
from lvskeeper.daemon.rehearsal.play import Outcome, SimulationResult
from lvskeeper.daemon.rehearsal.roles import follows_primary, role_tracks
from lvskeeper.units import NO_ADDRESS, format_address

_SOURCE: Final = ("unicast_src_ip", "mcast_src_ip")
_LOWER_IT: Final = "Let the same failure lower the priority below that of the other director."


@final
class Mistake(NamedTuple):
    """One cause of an outage."""

    code: Code
    addresses: AddressSet
    place: Place
    message: str
    advice: str = ""
    """The hint if no edit helps."""
    edits: tuple[Edit, ...] = ()
    """Possible corrections, the best one first."""
    outcome: Outcome | None = None
    gap: int = 0
    """The weight that it takes to move the addresses."""


@final
class _Cause(NamedTuple):
    """Why adverts do not arrive: a keyword of one instance."""

    member: Member
    keyword: str
    text: str
    edits: tuple[Edit, ...] = ()


def mistakes_of(played: SimulationResult) -> Iterator[Mistake]:
    """Yield the mistakes without a failure, then those after each failure if the nodes agree."""
    always = [
        mistake
        for address_set in played.part.sets
        for mistake in _without_failure(played, address_set)
    ]
    on_replica = [*_on_replica(played)]
    yield from (*always, *on_replica)
    if on_replica or any(mistake.code is Code.NO_AGREEMENT for mistake in always):
        return
    for outcome in played.outcomes:
        shared = len(outcome.addresses.members) > 1
        # No file can prevent a silent link, so its outages are a note.
        counts = outcome.failure.single and outcome.failure.kind is not Kind.SILENT_LINK
        if counts and shared and (mistake := _after_failure(played, outcome)):
            yield mistake


def names(members: tuple[Member, ...]) -> str:
    """Return the nodes of *members* as text."""
    return " and ".join(member.node.name for member in members) or "no director"


def _on_replica(played: SimulationResult) -> Iterator[Mistake]:
    """Yield the peers without ``primary_only`` whose files allow the addresses on a replica."""
    roles = role_tracks(played.part)
    for addresses in filter(follows_primary, played.part.sets):
        for member in addresses.members:
            effect = f"{member.node} can get {addresses} while it is a replica"
            tracks = roles[member.node]
            if not tracks:
                message = f"{effect}: it does not track the role of the database"
                advice = "Track the check or script with primary_only there too, by the same name."
                yield Mistake(Code.NO_SERVICE, addresses, Place(member), message, advice)
            elif all(track.weight or track.impairs for track in tracks):
                message = f"{effect}: {tracks[0].id} has a weight"
                advice = "Remove the weight. Add primary_only, unless keepalived reads this file."
                place = Place(member, track=tracks[0].id)
                yield Mistake(Code.NO_SERVICE, addresses, place, message, advice)


def _missing_resource(addresses: AddressSet) -> Iterator[Mistake]:
    for full, other in permutations(addresses.members, 2):
        names = {found.spec.name for found in other.resources}
        if any(found.spec.name not in names for found in full.resources):
            message = f"{other.node} lacks a vrrp_resource that {full.node} has for {addresses}"
            advice = "Give all directors the same resources."
            yield Mistake(Code.NO_SERVICE, addresses, Place(full, ("resources",)), message, advice)
            return


def _without_failure(played: SimulationResult, addresses: AddressSet) -> Iterator[Mistake]:
    first = addresses.members[0]
    if len(addresses.members) == 1:
        lips = {local.address for pool in first.node.director.pools for local in pool.addresses}
        if not addresses.addresses or not lips.issuperset(addresses.addresses):
            message = f"only {first.node} has {addresses}, so no other director can take over"
            place = Place(first, address=next(iter(addresses.addresses), None))
            advice = "Give all directors the same virtual addresses."
            yield Mistake(Code.NO_SERVICE, addresses, place, message, advice)
        return
    yield from _missing_resource(addresses)
    for pair in combinations(addresses.members, 2):
        if pair[0].config.spec.source == pair[1].config.spec.source != NO_ADDRESS:
            yield _same_source(addresses, *pair)
            return
    holders = [
        tuple(member for member in addresses.members if member in holdings)
        for holdings in played.normal
    ]
    largest = max(holders, key=len)
    for sender, receiver in permutations(addresses.members, 2):
        if receiver not in played.network.receivers[sender] and sender.node is not receiver.node:
            cause = _no_adverts(played, sender, receiver)
            both = f"{names(largest)} both have {addresses} all the time"
            effect = both if len(largest) > 1 else f"two directors will have {addresses}"
            yield Mistake(
                Code.NO_AGREEMENT, addresses, Place(cause.member, (cause.keyword,)),
                f"{effect}: {cause.text}", f"Compare {cause.keyword} in the files.", cause.edits,
            )  # fmt: skip
            return
    if not played.stable:
        message = f"{addresses} moves between the directors all the time"
    elif len(largest) > 1 or not all(holders):
        who = f"{names(largest)} both have" if len(largest) > 1 else "no director has"
        message = f"{who} {addresses}, although nothing fails"
    else:
        return
    advice = "Give all directors the same sync groups, and one the higher priority in all members."
    yield Mistake(Code.NO_AGREEMENT, addresses, Place(first, ("priority",)), message, advice)


def _same_source(addresses: AddressSet, first: Member, second: Member) -> Mistake:
    source = first.config.spec.source
    message = (
        f"{first.node} and {second.node} both name {format_address(source)} as their own address, "
        f"so one of them cannot take over {addresses}"
    )
    # The first instance of a file shows best which address its node has.
    owners = [
        member for member in (first, second) if member.node.spec.instances[0].spec.source == source
    ]
    wrong = first if owners == [second] else second
    advice = "Write the address of each director into its own file."
    return Mistake(
        Code.NO_AGREEMENT, addresses, Place(wrong, _SOURCE), message, advice,
        tuple(edits.swapped_source(wrong)),
    )  # fmt: skip


def _no_adverts(played: SimulationResult, sender: Member, receiver: Member) -> _Cause:
    """Return why *receiver* gets no valid adverts from *sender*."""
    here, there = sender.config, receiver.config
    if (vrid := here.spec.key.vrid) != there.spec.key.vrid:
        text = f"{sender.node} has virtual_router_id {vrid}, {receiver.node} {there.spec.key.vrid}"
        edit = edits.keyword(receiver, "virtual_router_id", vrid)
        return _Cause(receiver, "virtual_router_id", text, (edit,))
    if bool(here.rules.peers) != bool(there.rules.peers):
        unicast, other = (sender, receiver) if here.rules.peers else (receiver, sender)
        text = f"{unicast.node} uses unicast, {other.node} multicast"
        return _Cause(other, "unicast_peer", text, tuple(edits.added_peer(other, unicast)))
    if refusal := played.network.refusals.get((sender, receiver)):
        return _refused(sender, receiver, refusal)
    if receiver not in played.part.routers[sender]:
        text = f"{sender.node} and {receiver.node} send their adverts in different networks"
        return _Cause(receiver, "interface", text)
    if not here.rules.peers:
        text = f"{sender.node} and {receiver.node} use different multicast groups"
        return _Cause(receiver, "mcast_dst_ip", text)
    text = f"{sender.node} sends no adverts to {receiver.node}"
    return _Cause(sender, "unicast_peer", text, tuple(edits.added_peer(sender, receiver)))


def _refused(sender: Member, receiver: Member, refusal: Reject) -> _Cause:
    text = (
        f"{receiver.node} refuses the adverts of {sender.node} ({refusal.kind}: {refusal.detail})"
    )
    keyword = KEYWORDS.get(refusal.kind, "unicast_peer")
    if keyword in {"authentication", "auth_hmac"}:
        # Copy the block from the node that has one to the other node.
        has = getattr(edits.model_of(sender), keyword)
        source, target = (sender, receiver) if has else (receiver, sender)
        return _Cause(target, keyword, text, (edits.copied(source, target, keyword),))
    values = {"version": sender.config.spec.version, "advert_int": sender.config.spec.interval}
    if keyword in values:
        return _Cause(receiver, keyword, text, (edits.keyword(receiver, keyword, values[keyword]),))
    return _Cause(receiver, keyword, text)


def _after_failure(played: SimulationResult, outcome: Outcome) -> Mistake | None:
    failure, members = outcome.failure, outcome.addresses.members
    failed_member = next((member for member in members if member.node in failure.nodes), members[0])
    if len(outcome.holders) > 1:
        return _two_holders(outcome, failed_member)
    if outcome.missing_services:
        return _missing_services(outcome)
    if outcome.stranded_gateway:
        return _stranded_gateway(outcome, outcome.stranded_gateway)
    if failure.kind is Kind.SERVERS:
        return None
    if outcome.primary is not None:
        return _misses_primary(outcome, failed_member)
    return _missing_failover(played, outcome, failed_member)


def _misses_primary(outcome: Outcome, failed_member: Member) -> Mistake | None:
    """Return why the addresses are not on the primary, unless the primary itself has failed."""
    if outcome.failure.kind is Kind.STALE and failed_member in outcome.holders:
        return _shown_by(
            outcome,
            Code.NO_SERVICE,
            Place(failed_member, ("priority",)),
            text=f"it draws {outcome.addresses} from the real primary, because it preempts",
            advice="Add primary_only there. For keepalived, write `nopreempt`, `state BACKUP` and "
            f"a priority below {OWNER}.",
        )
    if outcome.outage == inf and outcome.primary not in outcome.failure.nodes:
        return _no_healthy_holder(outcome, failed_member)
    return None


def _missing_failover(
    played: SimulationResult, outcome: Outcome, failed_member: Member
) -> Mistake | None:
    failure = outcome.failure
    able = [member for member in outcome.addresses.members if not failure.disables(member)]
    track = failure.track_of(failed_member)
    if outcome.outage == inf and able and outcome.holders and track:
        return _stays(played, outcome, track, able)
    if (outcome.outage == inf and able) or not outcome.after:
        return _no_healthy_holder(outcome, failed_member)
    is_owner = failed_member.config.spec.owner and failed_member in outcome.before
    if track and takes_any_number(track) and is_owner:
        return _any_number_is_a_fault(outcome, failed_member, track)
    return None


def _shown_by(
    outcome: Outcome, code: Code, place: Place, *, text: str, advice: str, edit: Edit | None = None
) -> Mistake:
    message, possible = f"if {outcome.failure}, {text}", (edit,) if edit else ()
    return Mistake(code, outcome.addresses, place, message, advice, possible, outcome)


def _two_holders(outcome: Outcome, failed_member: Member) -> Mistake:
    remove = f"Remove dont_track_primary for {failed_member.node.name}"
    return _shown_by(
        outcome,
        Code.NO_FAILOVER,
        Place(failed_member, ("dont_track_primary",)),
        text=f"{names(outcome.holders)} both have {outcome.addresses}",
        advice="Let a director without adverts give up.",
        edit=edits.setting(failed_member, remove, dont_track_primary=False),
    )


def _missing_services(outcome: Outcome) -> Mistake:
    first, *others = outcome.missing_services
    more = f" and {len(others)} more" if others else ""
    text = f"{first}{more} gets no answer: {names(outcome.holders)} has no such virtual server"
    place, advice = (
        Place(outcome.before[0], service=first),
        "Give all directors the same virtual servers.",
    )
    return _shown_by(outcome, Code.NO_SERVICE, place, text=text, advice=advice)


def _stranded_gateway(outcome: Outcome, gateway: AddressSet) -> Mistake:
    members = outcome.addresses.members
    return _shown_by(
        outcome,
        Code.NO_SERVICE,
        Place(members[0]),
        text=f"{outcome.addresses} is on {names(outcome.holders)}, but the real servers send their "
        f"replies to {gateway}, which is not",
        advice="Let the same director have both.",
        edit=edits.grouped((*members, *gateway.members)),
    )


def _no_healthy_holder(outcome: Outcome, failed_member: Member) -> Mistake:
    lasting = "" if outcome.after else ", even after the repair"
    text = f"no healthy director gets {outcome.addresses}{lasting}"
    advice = "Give all directors the same sync groups and tracking."
    return _shown_by(outcome, Code.NO_FAILOVER, Place(failed_member), text=text, advice=advice)


def _stays(played: SimulationResult, outcome: Outcome, track: Track, able: list[Member]) -> Mistake:
    """Return why the failure of *track* leaves the addresses where they are."""
    holder, other = outcome.holders[0], max(able, key=lambda member: outcome.priorities[member])
    low, high = outcome.priorities[holder], outcome.priorities[other]
    # A tracked virtual server never fails on all nodes, so its FAULT costs nothing.
    # With any weight for the role of a database, a replica can get the addresses.
    tests_role = track.id in holder.node.role_tests
    impairs = track.id.kind is not TrackKind.SERVICE and not tests_role
    without = edits.weight(track, 0, impairs=impairs)
    if impairs:
        without = without._replace(drawback="keepalived does not know this value.")
    gap = min(_without(holder, track) - _without(other, track) + 1, MAX_TERM)
    possible = [without]
    if gap > 0 and not tests_role:
        possible.insert(0, edits.weight(track, gap if track.reverse else -gap))
    advice = "Remove the weight." if tests_role else _LOWER_IT
    if outcome.failure.kind is Kind.SERVICE and not has_reporting_peer(
        outcome.failure, played.part
    ):
        cause, possible = f"{other.node} does not report whether it can", []
        advice = "Write the same track_virtual_server for all directors."
    elif holder.node.notice_time(track.id) == inf:
        cause, possible = "not all of them have a check", []
        advice = "Give each real server a check."
    elif holder.config.spec.owner:
        cause = f"weights do not change priority {OWNER}"
    elif not outcome.story and holder.name in holder.node.groups:
        cause = "the weights of members do not count in a sync group"
    elif low < high and other.config.spec.preempts and holder.name in holder.node.groups:
        cause = "the other members of its sync group keep their priorities"
    elif low < high:
        cause = f"{other.node} has the higher priority then ({high} to {low}), but nopreempt"
    else:
        theirs = f"{other.node} {'too' if low == high else f'only {high}'}"
        cause = f"{holder.node} has priority {low} then, {theirs}"
    message = f"if {outcome.failure}, {outcome.addresses} stays there without service: {cause}"
    place = Place(holder, track=track.id)
    return Mistake(
        Code.NO_FAILOVER, outcome.addresses, place, message, advice, tuple(possible), outcome, gap
    )


def _without(member: Member, track: Track) -> int:
    """Return the priority of a healthy *member* that does not track *track*."""
    tracks = [
        other
        for other in member.tracks
        if (other.id.kind, other.id.name) != (track.id.kind, track.id.name)
    ]
    statuses = {other.id: status_of(other, failed=False) for other in tracks}
    return evaluate(member.config.spec.priority, tracks, statuses).priority.total


def _any_number_is_a_fault(outcome: Outcome, owner: Member, track: Track) -> Mistake:
    message = (
        f"weights do not change priority {OWNER}, so {owner.node} gives up {outcome.addresses} "
        f"at any number but 0 in {track.id}, even if it should raise the priority"
    )
    edit = edits.keyword(owner, "priority", OWNER - 1)
    place = Place(owner, ("priority",))
    return Mistake(Code.NO_FAILOVER, outcome.addresses, place, message, "", (edit,), outcome)
