"""Apply the :mod:`~lvskeeper.core.vrrp.order` to an instance: when it defers or steps back.

A backup defers to a master that outranks it, as with ``nopreempt``. It remembers when plain VRRP
would take over, and does so then if the order changes. A master that is outranked steps back as an
impaired one does, because every VRRP router understands that. Without a :class:`Standing`, none of
this applies.
"""

from math import inf
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import lifecycle
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.timers import LOWEST, skew_time
from lvskeeper.core.vrrp.order import (
    OF_LINKS,
    PREFERENCES,
    Condition,
    Criterion,
    Standing,
    outranks,
    successor,
)
from lvskeeper.core.vrrp.states import HANDOVER, Cause, Fault, FaultKind, State
from lvskeeper.units import Address

GIVE_WAY_DELAY: Final = 0.05
"""Seconds after the skew time of a better backup in which its first advert arrives."""
ANNOUNCEMENTS_DELAY: Final = 0.1
"""Seconds after an advert in which keepalived may announce; a take-over must come after that."""


def on_compared(r: InstanceState, event: ev.Compared, _now: float) -> None:
    """Note the conditions; :func:`follow` acts on them."""
    r.standing = event.standing


def follow(r: InstanceState, now: float) -> None:
    """Bring the instance in line with the order; call it after each event."""
    standing, wanted, outranked = r.standing, None, False
    if standing is not None and (best := successor(standing.peers)) is not None:
        criterion = outranks(best, _own(r, standing))
        outranked = criterion is not None
        wanted = _reason_to_step_back(r, standing, best, criterion)
    r.outranked_since = min(r.outranked_since, now) if outranked else inf
    if wanted != r.steps_back:
        old, r.steps_back = r.steps_back, wanted
        lifecycle.exchange_fault(r, old, wanted, now)
    if r.state is State.BACKUP and not r.installing:
        _follow_as_backup(r, now)


def _reason_to_step_back(
    r: InstanceState, standing: Standing, best: Condition, criterion: Criterion | None
) -> Fault | None:
    if criterion in OF_LINKS and standing.lost_links:
        # An impaired master would not yield to a peer that is impaired, too.
        kind = FaultKind.UNUSABLE_LINK if best.impaired else FaultKind.SILENT_LINK
        return Fault(kind, standing.lost_links)
    # The peers of a new master count only once they have been compared with it as a master.
    if criterion in PREFERENCES and r.state is State.MASTER and standing.own.master:
        return Fault(FaultKind.NO_IP) if criterion is Criterion.PROOF else HANDOVER
    return None


def _follow_as_backup(r: InstanceState, now: float) -> None:
    if r.cause is Cause.PRIORITY_ZERO:
        if r.impaired and _leads(r, r.former) and _better_backup(r, r.former) is None:
            r.deadline = min(r.deadline, now + r.resignation_skew)
        return
    if (latest := _present_master(r, now)) is None:
        return
    if latest.priority >= r.priority or not r.spec.preempts:
        r.overdue = inf  # VRRP accepts this master too
    elif not defers_to(r, latest):
        if r.overdue != inf:
            soonest = max(now, latest.received + ANNOUNCEMENTS_DELAY)
            r.deadline, r.overdue = min(r.deadline, max(soonest, r.overdue)), inf
            r.discarded, r.former, r.renewal = latest, latest.address, None
    elif latest is r.discarded and r.overdue == inf and r.cause is Cause.SILENCE:
        defer(r, now)
        r.deadline, r.waits_for_group = max(now, latest.received + r.master_down), False


def _present_master(r: InstanceState, now: float) -> Claim | None:
    """Return the sender of the last advert, unless a stronger master makes it yield."""
    master, other = r.master, r.discarded
    if master is None or other is None:
        return master or other
    is_beaten = other.address != master.address and other.strength < master.strength
    return master if is_beaten and not master.over(now) else other


def defer(r: InstanceState, now: float) -> None:
    """Remember when plain VRRP would take over, before an advert moves the timer."""
    r.overdue = min(r.overdue, now if r.waits_for_group else r.deadline)


def note_advert(r: InstanceState, source: Address, priority: int) -> None:
    """Remember the highest priority of the master: all that some routers show of their health."""
    known, highest = r.usual
    # Priority 1 alone may mean that the master is impaired.
    r.usual = source, max(priority, highest if source == known else LOWEST + 1)


def defers_to(r: InstanceState, master: Claim) -> bool:
    """Return whether this backup leaves the addresses to *master*, whatever the priorities are."""
    if (standing := r.standing) is None:
        return False
    return outranks(_condition_of(r, standing, master), _own(r, standing)) is not None


def ignores(r: InstanceState, master: Claim) -> bool:
    """Return whether the adverts of *master* do not count, because its links have failed."""
    if (standing := r.standing) is None:
        return False
    return outranks(_own(r, standing), _condition_of(r, standing, master)) in OF_LINKS


def steps_back_for(r: InstanceState, master: Claim) -> bool:
    """Return whether this master yields to *master*, even if both have the lowest priority."""
    if (standing := r.standing) is None or not r.impaired:
        return False
    known = _published(standing, master.address) is not None
    return known and outranks(_condition_of(r, standing, master), _own(r, standing)) is not None


def resignation_delay(r: InstanceState, source: Address) -> float:
    """Return how long this backup waits after *source* has resigned: a better one goes first."""
    if (better := _better_backup(r, source)) is None:
        return r.resignation_skew
    theirs = skew_time(r.spec.version, better.priority or LOWEST, r.known)
    return max(r.resignation_skew, theirs + GIVE_WAY_DELAY)


def _better_backup(r: InstanceState, resigned: Address) -> Condition | None:
    if (standing := r.standing) is None:
        return None
    best = successor(peer for peer in standing.peers if peer.source != resigned)
    return best if best is not None and outranks(best, _own(r, standing)) else None


def _leads(r: InstanceState, source: Address) -> bool:
    if (standing := r.standing) is None or (peer := _published(standing, source)) is None:
        return False
    return outranks(_own(r, standing), peer) is not None


def _own(r: InstanceState, standing: Standing) -> Condition:
    return replace(standing.own, master=r.state is State.MASTER)


def _published(standing: Standing, source: Address) -> Condition | None:
    return next((peer for peer in standing.peers if peer.source == source), None)


def _condition_of(r: InstanceState, standing: Standing, master: Claim) -> Condition:
    """Return what *master* has published, or else what its adverts show."""
    own = standing.own
    found = _published(standing, master.address) or Condition(reach=own.reach, proof=own.proof)
    known, highest = r.usual
    if not found.priority and known == master.address and master.priority < highest:
        found = replace(found, impaired=True)
    return replace(found, master=True, able=True)
