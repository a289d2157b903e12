"""Handle the events of a backup: it follows a master, and takes over when the adverts stop.

The table in ``instance.py`` refers to these handlers; each takes the record, its event and the
time.
"""

from math import inf

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import precedence
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import InstanceState, Renewal, offer_time
from lvskeeper.core.vrrp.states import Cause, Occasion, State
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.units import NO_ADDRESS, Address


def on_advert(r: InstanceState, event: ev.AdvertHeard, now: float) -> None:
    """Follow a master; ignore a master of lower priority if this router preempts."""
    advert, source, master = event.advert, event.source, r.master
    if advert.priority == 0:
        _on_resignation(r, advert, source, now)
        return
    r.acquit(source, now)
    claim = Claim(source, advert.priority, advert.interval, now)
    if not _accepts(r, advert, claim, now):
        r.former, r.weaker_advert_at, r.discarded = source, now, claim
        if r.complains(source):
            r.out.append(fx.LowerDiscarded(r.key, source, advert.priority))
        r.note_claim(advert, source, master, now)
        return
    r.discarded = None
    if (
        master is not None
        and source != master.address
        and claim.strength < master.strength
        and r.is_last_advert(source, now)
    ):
        r.deadline = now + r.master_down
        return
    r.deadline = now + r.learn(advert.interval)
    r.cause = Cause.SILENCE
    r.waits_for_group = r.reread_sockets = r.extended = r.joining = False
    r.stop_taking()
    r.master = claim
    if master is None or source != master.address:
        if master is not None:
            r.expect_last_advert(master.address, now)
        r.note_claim(advert, source, master, now)
        if r.watch.current is None:
            before = master.address if master else NO_ADDRESS
            r.out.append(fx.MasterLearned(r.key, source, advert.priority, before))
    elif r.watch.current:
        r.watch.on_claim(claim, None)
        r.report_end(r.watch.end(now), now)
    elif r.preempt_at == -inf:
        r.renewal = Renewal(advert, source, r.deadline - now)


def _on_resignation(r: InstanceState, advert: Advert, source: Address, now: float) -> None:
    """Take over soon. An impaired router waits longer, so that a healthy one is faster.

    If the master only offers its role because it is impaired too, it sends an advert meanwhile.
    """
    master = r.master
    if r.standing is not None and source == r.suspicion.address:
        # A copy shows that it leaves because its link has failed, so BFD was right.
        r.suspicion = r.suspicion._replace(address=NO_ADDRESS)
    obeyed = master is None or master.address == source or master.over(now)
    if not r.impaired or r.complains(source):
        r.out.append(fx.PeerResigned(r.key, source, obeyed))
    r.report_end(r.watch.end(now, gone=source), now)
    if obeyed and not r.waits_for_group:
        r.deadline = now + precedence.resignation_delay(r, source)
        if r.impaired:
            r.deadline += offer_time(r.spec.version, max(r.known, advert.interval))
        r.cause = Cause.PRIORITY_ZERO
        r.former = source  # if it only offers its role, it yields with one more advert


def on_master_lost(r: InstanceState, event: ev.MasterLost, now: float) -> None:
    """Wait for a short skew only, unless the master proved to be alive or BFD is not trusted."""
    master, suspicion = r.master, r.suspicion
    if r.spec.fast_failover is None or master is None or master.address != event.address:
        return
    if (
        r.installing
        or r.waits_for_group
        or master.received > event.at
        or now < suspicion.paused_until
    ):
        return
    # After a stall, BFD may have missed packets like VRRP: the master gets time for one advert
    deadline = max(now, r.stalled + r.known) + r.resignation_skew
    if deadline < r.deadline:
        r.deadline, r.cause = deadline, Cause.NO_BFD
        r.suspicion = suspicion.of(master, deadline, r.known)


def on_addresses_elsewhere(r: InstanceState, event: ev.AddressesElsewhere, now: float) -> None:
    """If it knows no master, wait for the other virtual router that holds its addresses."""
    if r.master is None and not (r.installing or r.waits_for_group):
        r.deadline = max(now, event.until) + r.skew


def on_postponed(r: InstanceState, event: ev.Postponed, _now: float) -> None:
    """Wait longer, and read the sockets again after that."""
    if not (r.installing or r.waits_for_group):
        r.deadline, r.reread_sockets = max(r.deadline, event.until), False


def on_advanced(r: InstanceState, event: ev.Advanced, now: float) -> None:
    """Take over when the original adverts have been missing for the master-down time."""
    if not (r.installing or r.waits_for_group):
        r.deadline, r.overdue, r.discarded = min(r.deadline, max(now, event.at)), inf, None


def _accepts(r: InstanceState, advert: Advert, claim: Claim, now: float) -> bool:
    """Return whether this backup accepts the master of *claim*, by the order or else by VRRP."""
    precedence.note_advert(r, claim.address, claim.priority)
    if not precedence.ignores(r, claim) and _is_held_by(r, advert, claim.address, now):
        r.overdue = inf
        return True
    if not precedence.defers_to(r, claim):
        return False
    precedence.defer(r, now)
    r.complains(claim.address)  # the end of a preempt delay is reported only once
    return True


def _is_held_by(r: InstanceState, advert: Advert, source: Address, now: float) -> bool:
    """Return whether *advert* comes from a master that this backup accepts.

    While tracking results are missing, the backup accepts any master, because its own priority is
    not final.
    """
    if advert.priority >= r.priority or not r.spec.preempts or r.verdict.waiting:
        if r.preempt_at > now:
            r.out.append(fx.PreemptDelayEnded(r.key))
        r.preempt_at = -inf
        return True
    if r.spec.effective_preempt_delay == 0:
        return False
    if r.preempt_at == -inf:
        r.preempt_at = now + r.spec.effective_preempt_delay
        r.out.append(fx.PreemptDelayStarted(r.key, r.preempt_at))
    elif now >= r.preempt_at and r.is_new(source):
        r.out.append(fx.PreemptDelayEnded(r.key))
    return now < r.preempt_at


def on_timer(r: InstanceState, _event: ev.TimerFired, now: float) -> None:
    """Take over if no advert came in time, but read the sockets once more before that."""
    if now < r.deadline:
        return
    if r.installing:
        _on_addresses_placed(r, now)
        return
    if r.needs_recheck(now):
        return
    if _extends(r, now - r.deadline, now):
        return
    r.known = r.spec.interval
    r.demoted = False
    if r.grouped:
        r.waits_for_group = True
        r.deadline = inf
    else:
        r.take(now)


def _on_addresses_placed(r: InstanceState, now: float) -> None:
    """Become master, or wait for the rest of the sync group: the addresses are installed.

    If the kernel refused some of them, the backup yields to an active master of lower priority.
    """
    if r.impaired and now - r.weaker_advert_at <= r.master_down:
        r.stop_taking()
        r.waits_for_group, r.weaker_advert_at = False, -inf
        r.deadline = now + r.master_down
    elif r.grouped:
        r.installed = True
        r.deadline = inf
    else:
        _become_master(r, now)


def on_stalled(r: InstanceState, event: ev.LoopStalled, now: float) -> None:
    """Wait once more if adverts may have been lost while the event loop was blocked."""
    r.stalled = now
    if r.deadline != inf and _extends(r, event.by, now):
        r.out.append(fx.Late(r.key, r.state, event.by))


def _extends(r: InstanceState, late: float, now: float) -> bool:
    """Extend the wait for the master once if the timer was *late*; return whether it was extended.

    If the whole machine was suspended, its sockets received nothing, so an empty socket proves
    nothing.
    """
    until = now + r.known + r.skew
    if late <= r.known / 2 or until <= r.deadline:
        return False
    if r.extended or r.cause is not Cause.SILENCE:
        return False
    r.extended = True
    r.deadline = until
    r.out.append(fx.Extended(r.key, r.deadline))
    return True


def on_take_over(r: InstanceState, _event: ev.TakeOver, now: float) -> None:
    """Take over with the rest of the sync group: all members install their addresses first."""
    if r.installed:
        _become_master(r, now)
    else:
        r.take(now)


def on_stand_back(r: InstanceState, _event: ev.StandBack, _now: float) -> None:
    """Stop a take-over because another member of the sync group does not take part."""
    r.stop_taking()
    r.deadline = inf


def _become_master(r: InstanceState, now: float) -> None:
    first = 0 if r.impaired else r.advertised
    r.out += (fx.SendAdvert(r.key, first), fx.Announce(r.key, Occasion.MASTER))
    former = r.former
    r.change(State.MASTER, r.cause, now)
    r.expect_last_advert(former, now)
    r.sent = now
    r.deadline = now + r.spec.interval
    if r.impaired:
        r.wait_for_healthy(now)
