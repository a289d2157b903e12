"""Find the mistakes in the outcomes of a rehearsal, with their causes and possible corrections."""

from collections.abc import Iterator
from itertools import combinations, permutations
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.daemon.rehearsal import edits
from lvskeeper.daemon.rehearsal.edits import Edit
from lvskeeper.daemon.rehearsal.failures import Kind, has_reporting_peer
from lvskeeper.daemon.rehearsal.layout import AddressSet
from lvskeeper.daemon.rehearsal.node import Member, status_of, takes_any_number
from lvskeeper.daemon.rehearsal.places import Place
from lvskeeper.daemon.rehearsal.play import Outcome, Played
from lvskeeper.units import NO_ADDRESS, format_address
from lvskeeper.vrrp.packet_verdict import Reject, RejectKind
from lvskeeper.vrrp.timers import OWNER
from lvskeeper.vrrp.tracking import MAX_TERM, Track, TrackKind, judge

_SOURCE: Final = ("unicast_src_ip", "mcast_src_ip")
_BLOCKS: Final = {
    RejectKind.AUTH_MISMATCH: "authentication",
    RejectKind.AUTH_FAILURE: "authentication",
    **{kind: "auth_hmac" for kind in RejectKind if kind.startswith("auth-ext")},
}
_KEYWORDS: Final = {RejectKind.CHECKSUM: "v3_checksum_as_v2", RejectKind.TTL: "unicast_ttl"}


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


def mistakes_of(played: Played) -> Iterator[Mistake]:
    """Yield what is wrong while nothing fails; if nothing is, what the failures have shown."""
    always = [one for it in played.part.sets for one in _without_failure(played, it)]
    yield from always
    if any(one.code is Code.NO_AGREEMENT for one in always):
        return
    for outcome in played.outcomes:
        if outcome.failure.single and len(outcome.addresses.members) > 1:
            yield from _after_failure(played, outcome)


def names(members: tuple[Member, ...]) -> str:
    """Return the nodes of *members* as text."""
    return " and ".join(one.node.name for one in members) or "no node"


def _without_failure(played: Played, addresses: AddressSet) -> Iterator[Mistake]:
    first = addresses.members[0]
    if len(addresses.members) == 1:
        lips = {one.address for pool in first.node.director.pools for one in pool.addresses}
        if not addresses.addresses or not lips.issuperset(addresses.addresses):
            message = f"only {first.node} has {addresses}, so no other node can take over"
            place = Place(first, address=next(iter(addresses.addresses), None))
            advice = "Give all nodes the same virtual addresses."
            yield Mistake(Code.NO_SERVICE, addresses, place, message, advice)
        return
    for pair in combinations(addresses.members, 2):
        if pair[0].config.spec.source == pair[1].config.spec.source != NO_ADDRESS:
            yield _same_source(addresses, *pair)
            return
    holders = [tuple(one for one in addresses.members if one in it) for it in played.normal]
    most = max(holders, key=len)
    for sender, receiver in permutations(addresses.members, 2):
        if receiver not in played.network.receivers[sender] and sender.node is not receiver.node:
            cause = _no_adverts(played, sender, receiver)
            both = f"{names(most)} both have {addresses} all the time"
            effect = both if len(most) > 1 else f"two nodes will have {addresses}"
            yield Mistake(
                Code.NO_AGREEMENT, addresses, Place(cause.member, (cause.keyword,)),
                f"{effect}: {cause.text}", f"Compare {cause.keyword} in the files.", cause.edits,
            )  # fmt: skip
            return
    if not played.stable:
        message = f"{addresses} moves between the nodes all the time"
    elif len(most) > 1 or not all(holders):
        who = f"{names(most)} both have" if len(most) > 1 else "no node has"
        message = f"{who} {addresses}, although nothing fails"
    else:
        return
    advice = "Give all nodes the same sync groups, and one node the higher priority in all members."
    yield Mistake(Code.NO_AGREEMENT, addresses, Place(first, ("priority",)), message, advice)


def _same_source(addresses: AddressSet, first: Member, second: Member) -> Mistake:
    source = first.config.spec.source
    message = (
        f"{first.node} and {second.node} both name {format_address(source)} as their own address, "
        f"so one of them cannot take over {addresses}"
    )
    # The first instance of a file shows best which address its node has.
    owners = [one for one in (first, second) if one.node.spec.instances[0].spec.source == source]
    wrong = first if owners == [second] else second
    advice = "Write the address of each node into its own file."
    return Mistake(
        Code.NO_AGREEMENT, addresses, Place(wrong, _SOURCE), message, advice,
        tuple(edits.swapped_source(wrong)),
    )  # fmt: skip


def _no_adverts(played: Played, sender: Member, receiver: Member) -> _Cause:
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
    if block := _BLOCKS.get(refusal.kind):
        # A node without a password gets the one of the other node.
        has = getattr(edits.model_of(sender), block)
        source, target = (sender, receiver) if has else (receiver, sender)
        return _Cause(target, block, text, (edits.copied(source, target, block),))
    values = {
        RejectKind.VERSION: ("version", sender.config.spec.version),
        RejectKind.INTERVAL: ("advert_int", sender.config.spec.interval),
    }
    if value := values.get(refusal.kind):
        return _Cause(receiver, value[0], text, (edits.keyword(receiver, *value),))
    return _Cause(receiver, _KEYWORDS.get(refusal.kind, "unicast_peer"), text)


def _after_failure(played: Played, one: Outcome) -> Iterator[Mistake]:
    failure, addresses = one.failure, one.addresses
    able = [it for it in addresses.members if not failure.disables(it)]
    own = next((it for it in addresses.members if it.node in failure.nodes), addresses.members[0])
    track = failure.track_of(own)
    place, edit, code = Place(own), list[Edit](), Code.NO_SERVICE
    if len(one.during) > 1:
        text = f"{names(one.during)} both have {addresses}"
        place, advice = Place(own, ("dont_track_primary",)), "Let a node without adverts give up."
        remove = "Remove dont_track_primary for " + own.node.name
        edit = [edits.setting(own, remove, dont_track_primary=False)]
        code = Code.NO_FAILOVER
    elif one.lacks:
        more = f" and {len(one.lacks) - 1} more" if len(one.lacks) > 1 else ""
        text = (
            f"{one.lacks[0]}{more} gets no answer: {names(one.during)} has no such virtual server"
        )
        place = Place(one.before[0], service=one.lacks[0])
        advice = "Give all nodes the same virtual servers."
    elif one.apart:
        text = (
            f"{addresses} is on {names(one.during)}, but the real servers send their replies to "
            f"{one.apart}, which is not"
        )
        place, advice = Place(addresses.members[0]), "Let the same node have both."
        edit = [edits.grouped((*addresses.members, *one.apart.members))]
    elif failure.kind is Kind.SERVERS:
        return
    elif one.outage == inf and able and one.during and track:
        yield _stays(played, one, track, able)
        return
    elif (one.outage == inf and able) or not one.after:
        text = f"no healthy node gets {addresses}" + (
            "" if one.after else ", even after the repair"
        )
        advice, code = "Give all nodes the same sync groups and tracking.", Code.NO_FAILOVER
    else:
        if track and takes_any_number(track) and own.config.spec.owner and own in one.before:
            yield _any_number_is_a_fault(one, own, track)
        return
    yield Mistake(code, addresses, place, f"if {failure}, {text}", advice, tuple(edit), one)


def _stays(played: Played, one: Outcome, track: Track, able: list[Member]) -> Mistake:
    """Return why the failure of *track* leaves the addresses where they are."""
    holder, other = one.during[0], max(able, key=lambda it: one.priorities[it])
    low, high = one.priorities[holder], one.priorities[other]
    fault = edits.weight(track, 0)
    if track.id.kind is not TrackKind.SERVICE:
        fault = fault._replace(price="No node has the address while it fails on all.")
    gap = min(_without(holder, track) - _without(other, track) + 1, MAX_TERM)
    possible = [edits.weight(track, gap if track.reverse else -gap)] * (gap > 0) + [fault]
    advice = "Let the same failure lower the priority below that of the other node."
    if one.failure.kind is Kind.SERVICE and not has_reporting_peer(one.failure, played.part):
        cause, possible = f"{other.node} does not report whether it can", []
        advice = "Write the same track_virtual_server for all nodes."
    elif holder.node.notice_time(track.id) == inf:
        cause, possible = "not all of them have a check", []
        advice = "Give each real server a check."
    elif holder.config.spec.owner:
        cause = f"weights do not change priority {OWNER}"
    elif not one.story and holder.name in holder.node.groups:
        cause = "the weights of members do not count in a sync group"
    elif low < high:
        cause = f"{other.node} has the higher priority then ({high} to {low}), but nopreempt"
    else:
        theirs = f"{other.node} {'too' if low == high else f'only {high}'}"
        cause = f"{holder.node} has priority {low} then, {theirs}"
    message = f"if {one.failure}, {one.addresses} stays there without service: {cause}"
    place = Place(holder, track=track.id)
    return Mistake(
        Code.NO_FAILOVER, one.addresses, place, message, advice, tuple(possible), one, gap
    )


def _without(member: Member, track: Track) -> int:
    """Return the priority of a healthy *member* that does not track *track*."""
    tracks = [
        one for one in member.tracks if (one.id.kind, one.id.name) != (track.id.kind, track.id.name)
    ]
    statuses = {one.id: status_of(one, failed=False) for one in tracks}
    return judge(member.config.spec.priority, tracks, statuses).priority.total


def _any_number_is_a_fault(one: Outcome, owner: Member, track: Track) -> Mistake:
    message = (
        f"weights do not change priority {OWNER}, so {owner.node} gives up {one.addresses} at any "
        f"number but 0 in {track.id}, even if it should raise the priority"
    )
    edit = edits.keyword(owner, "priority", OWNER - 1)
    place = Place(owner, ("priority",))
    return Mistake(Code.NO_FAILOVER, one.addresses, place, message, "", (edit,), one)
