"""Apply the :mod:`~lvskeeper.core.vrrp.order` to an instance: when it defers or steps back.

A backup defers to a master that outranks it, as with ``nopreempt``. It remembers when plain VRRP
would take over, and does so then if the order changes. A master that is outranked steps back as an
impaired one does, because every VRRP router understands that. Without a :class:`Standing`, none of
this applies.
"""

from math import inf
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.vrrp import order
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import lifecycle
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.timers import LOWEST, skew_time
from lvskeeper.core.vrrp.order import Condition, Criterion, Standing, outranks, ranking, successor
from lvskeeper.core.vrrp.states import HANDOVER, Cause, Fault, FaultKind, State
from lvskeeper.units import Address

GIVE_WAY_DELAY: Final = 0.05
"""Seconds after the skew time of a better backup in which its first advert arrives."""
ANNOUNCEMENTS_DELAY: Final = 0.1
"""Seconds after an advert in which keepalived may announce; a take-over must come after that."""


def on_compared(state: InstanceState, event: ev.Compared, _now: float) -> None:
    """Note the conditions; :func:`follow` acts on them."""
    state.standing = event.standing


def follow(state: InstanceState, now: float) -> None:
    """Bring the instance in line with the order; call it after each event."""
    standing, wanted, criterion = state.standing, None, None
    if standing and (best := successor([(own := _own(state, standing)), *standing.peers])):
        criterion = _precedes(best, own, standing)
        wanted = _reason_to_step_back(state, standing, best, criterion)
    state.outranked_since = min(state.outranked_since, now) if criterion else inf
    if wanted != state.step_back_fault:
        old, state.step_back_fault = state.step_back_fault, wanted
        lifecycle.exchange_fault(state, old, wanted, now)
    if state.current is State.BACKUP and not state.installing:
        _follow_as_backup(state, now)


def _reason_to_step_back(
    state: InstanceState, standing: Standing, best: Condition, criterion: Criterion | None
) -> Fault | None:
    if criterion in order.OF_LINKS and standing.lost_links:
        # An impaired master would not yield to a peer that is impaired, too.
        kind = FaultKind.UNUSABLE_LINK if best.impaired else FaultKind.SILENT_LINK
        return Fault(kind, standing.lost_links)
    # The peers of a new master count only once they have been compared with it as a master.
    if criterion in order.PREFERENCES and state.current is State.MASTER and standing.own.master:
        return Fault(FaultKind.NO_IP) if criterion is Criterion.PROOF else HANDOVER
    return None


def _follow_as_backup(state: InstanceState, now: float) -> None:
    if state.cause is Cause.PRIORITY_ZERO:
        # An impaired backup lets healthy ones go first, unless it is known to be the best one.
        gone, known = state.previous_master, state.standing
        leads = known and (old := _published(known, gone)) and outranks(_own(state, known), old)
        if state.impaired and leads and not _better_backup(state, gone):
            state.deadline = min(state.deadline, now + state.resignation_skew)
        return
    if (latest := _present_master(state, now)) is None:
        return
    if latest.priority >= state.priority or not state.spec.preempts:
        state.plain_deadline = inf  # VRRP accepts this master too
    elif not defers_to(state, latest):
        if state.plain_deadline != inf:  # its reason to defer has ended
            soonest = max(now, latest.received + ANNOUNCEMENTS_DELAY, state.plain_deadline)
            if _better_backup(state, latest.address):  # the master steps back for that director
                soonest = max(soonest, now + resignation_delay(state, latest.address))
            state.deadline, state.plain_deadline = min(state.deadline, soonest), inf
            state.discarded, state.previous_master, state.renewal = latest, latest.address, None
    elif latest is state.discarded and state.plain_deadline == inf and state.cause is Cause.SILENCE:
        # It has a new reason to defer, so the advert that it has discarded counts after all.
        defer(state, now)
        state.deadline, state.waits_for_group = max(now, latest.received + state.master_down), False


def _present_master(state: InstanceState, now: float) -> Claim | None:
    """Return the sender of the last advert, unless a stronger master makes it yield."""
    master, other = state.master, state.discarded
    if master is None or other is None or master.address == other.address or master.is_over(now):
        return other or master
    return master if other.strength < master.strength else other


def defer(state: InstanceState, now: float) -> None:
    """Remember when plain VRRP would take over, before an advert moves the timer."""
    due = now if state.waits_for_group else state.deadline
    state.plain_deadline = min(state.plain_deadline, due)


def note_advert(state: InstanceState, claim: Claim) -> None:
    """Remember the highest priority of the master: all that some routers show of their health."""
    sender, highest = state.highest_priority
    if claim.address != sender:
        highest = LOWEST + 1  # so priority 1 alone counts as a fall: the master may be impaired
    state.highest_priority = claim.address, max(claim.priority, highest)


def defers_to(state: InstanceState, master: Claim) -> bool:
    """Return whether this backup leaves the addresses to *master*, whatever the priorities are."""
    if (standing := state.standing) is None:
        return False
    return bool(_precedes(_condition_of(state, standing, master), _own(state, standing), standing))


def _precedes(other: Condition, own: Condition, standing: Standing) -> Criterion | None:
    """Like :func:`outranks`, but *other* may also have the place of a third that is kept back."""
    criterion = outranks(other, own)
    if criterion or len(standing.peers) < 2:  # this runs for each advert
        return criterion
    rest = (peer for peer in standing.peers if peer.source != other.source)
    ranked = [*ranking([own, other, *rest])]
    passed = ranked[ranked.index(other) : ranked.index(own)]
    return Criterion.HANDED_OVER if any(outranks(other, third) for third in passed) else None


def ignores(state: InstanceState, master: Claim) -> bool:
    """Return whether the adverts of *master* do not count, because its links have failed."""
    if (standing := state.standing) is None:
        return False
    return outranks(_own(state, standing), _condition_of(state, standing, master)) in order.OF_LINKS


def steps_back_for(state: InstanceState, master: Claim) -> bool:
    """Return whether this master yields to *master*, even if both have the lowest priority."""
    if (standing := state.standing) is None or not state.impaired:
        return False
    known = _published(standing, master.address)
    # An advert with the lowest priority is newer than a condition that shows no reason for it.
    if known is None or (master.priority == LOWEST < known.priority and not known.impaired):
        return False
    return outranks(_condition_of(state, standing, master), _own(state, standing)) is not None


def resignation_delay(state: InstanceState, source: Address) -> float:
    """Return how long this backup waits after *source* has resigned: a better one goes first."""
    if (better := _better_backup(state, source)) is None:
        return state.resignation_skew
    theirs = skew_time(state.spec.version, better.priority or LOWEST, state.advert_interval)
    return max(state.resignation_skew, theirs + GIVE_WAY_DELAY)


def _better_backup(state: InstanceState, resigned: Address) -> Condition | None:
    if (standing := state.standing) is None:
        return None
    best = successor(peer for peer in standing.peers if peer.source != resigned)
    return best if best and outranks(best, _own(state, standing)) else None


def _own(state: InstanceState, standing: Standing) -> Condition:
    return replace(standing.own, master=state.current is State.MASTER)


def _published(standing: Standing, source: Address) -> Condition | None:
    return next((peer for peer in standing.peers if peer.source == source), None)


def _condition_of(state: InstanceState, standing: Standing, master: Claim) -> Condition:
    """Return what *master* has published, or else what its adverts show."""
    own = standing.own
    found = _published(standing, master.address) or Condition(reach=own.reach, proof=own.proof)
    sender, highest = state.highest_priority
    has_fallen = not found.priority and sender == master.address and master.priority < highest
    return replace(found, advertises=True, has_fallen=has_fallen)
