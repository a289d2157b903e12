"""Handle the events of a backup (RFC 5798 6.4.2): it follows a master, and replaces a silent one.

The table in ``instance.py`` refers to these handlers, and explains the marks in the comments.
"""

from math import inf
from typing import Final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import precedence
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import InstanceState, Renewal, offer_time
from lvskeeper.core.vrrp.states import Cause, Occasion, State
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.units import NO_ADDRESS, Address

MAX_ADVERT_AGE: Final = 1.5
"""Advert intervals after its last advert for which a weaker master counts as alive."""

# -- an advert is received


def on_advert(state: InstanceState, event: ev.AdvertHeard, now: float) -> None:
    """Follow a master; ignore a master of lower priority if this router preempts."""
    advert, source = event.advert, event.source
    if advert.priority == 0:  # RFC (425)
        _on_resignation(state, advert, source, now)
        return
    state.check_bfd_false_alarm(source, now)
    claim = Claim(source, advert.priority, advert.interval, now)
    if _accepts(state, claim, now):  # RFC (445)
        _follow(state, advert, claim, now)
    else:  # RFC (470)
        _discard(state, claim, now)


def _on_resignation(state: InstanceState, advert: Advert, source: Address, now: float) -> None:
    """Take over after the skew time."""
    if state.standing is not None and source == state.bfd_suspicion.address:
        # lvskeeper: a copy shows that it leaves because its link has failed, so BFD was right.
        state.bfd_suspicion = state.bfd_suspicion._replace(address=NO_ADDRESS)
    # lvskeeper: if the loser of two masters resigns, the winner is still there.
    master = state.master
    obeyed = master is None or master.address == source or master.is_over(now)
    if not state.impaired or state.should_report(source):
        state.effects.append(fx.PeerResigned(state.key, source, obeyed))
    state.end_contention(now, gone=source)
    if not obeyed or state.waits_for_group:
        return
    state.deadline = now + precedence.resignation_delay(state, source)  # RFC (430)
    if state.impaired:
        # lvskeeper: a healthy router goes first. If the master is impaired too, and only offers its
        # role, it sends an advert meanwhile.
        interval = max(state.advert_interval, advert.interval)
        state.deadline += offer_time(state.spec.version, interval)
    state.cause = Cause.PRIORITY_ZERO
    state.previous_master = source  # if it only offers its role, it yields with one more advert


def _accepts(state: InstanceState, claim: Claim, now: float) -> bool:
    """Return whether this backup accepts the master of *claim*."""
    precedence.note_advert(state, claim)
    # lvskeeper: a master whose links have failed serves no one, whatever its priority is.
    if not precedence.ignores(state, claim) and _accepts_by_vrrp(state, claim, now):
        state.plain_deadline = inf
        return True
    # lvskeeper: a director that is not ready, or is handed over, does not preempt.
    if precedence.defers_to(state, claim):
        precedence.defer(state, now)
        state.should_report(claim.address)  # the end of a preempt delay is reported only once
        return True
    return False


def _accepts_by_vrrp(state: InstanceState, claim: Claim, now: float) -> bool:
    is_strong_enough = claim.priority >= state.priority or not state.spec.preempts  # RFC (445)
    # lvskeeper: while results of tracking are missing, this router's priority is not final.
    if is_strong_enough or state.tracking.waiting:
        if state.preempt_at > now:
            state.effects.append(fx.PreemptDelayEnded(state.key))
        state.preempt_at = -inf
        return True
    # keepalived: `preempt_delay` accepts a lower priority for a while.
    if state.spec.effective_preempt_delay == 0:
        return False
    if state.preempt_at == -inf:
        state.preempt_at = now + state.spec.effective_preempt_delay
        state.effects.append(fx.PreemptDelayStarted(state.key, state.preempt_at))
    elif now >= state.preempt_at and state.is_unreported(claim.address):
        state.effects.append(fx.PreemptDelayEnded(state.key))
    return now < state.preempt_at


def _follow(state: InstanceState, advert: Advert, claim: Claim, now: float) -> None:
    """Restart the master-down timer, and remember the master."""
    before, source = state.master, claim.address
    state.discarded = None
    is_weaker = before is not None and source != before.address and claim.strength < before.strength
    if is_weaker and state.is_last_advert(source, now):
        # lvskeeper: its sender has yielded already, so it is neither the master nor a second one.
        state.deadline = now + state.master_down
        return
    state.learn_interval(advert.interval)  # RFC (450)
    state.deadline = now + state.master_down  # RFC (455), (460)
    state.cause = Cause.SILENCE
    state.waits_for_group = state.sockets_reread = state.wait_extended = state.joining = False
    state.cancel_takeover()
    state.master = claim
    if before is None or source != before.address:
        _report_new_master(state, claim, before, now)
    elif state.contention_watch.current:
        state.contention_watch.on_claim(claim, before)
        state.end_contention(now)
    elif state.preempt_at == -inf:
        # A repetition of this advert would only move the timer, so it may take the fast path.
        state.renewal = Renewal(advert, source, state.deadline - now)


def _report_new_master(state: InstanceState, new: Claim, old: Claim | None, now: float) -> None:
    if old is not None:
        state.expect_last_advert(old.address, now)
    state.note_claim(new, old)
    if state.contention_watch.proven is None:
        before = old.address if old else NO_ADDRESS
        state.effects.append(fx.MasterLearned(state.key, new.address, new.priority, before))


def _discard(state: InstanceState, claim: Claim, now: float) -> None:
    """Let the timer run on; remember the master that this backup will replace."""
    state.previous_master, state.weaker_advert_at, state.discarded = claim.address, now, claim
    if state.should_report(claim.address):
        state.effects.append(fx.LowerDiscarded(state.key, claim.address, claim.priority))
    state.note_claim(claim, state.master)


# -- the master-down timer fires


def on_timer(state: InstanceState, _event: ev.TimerFired, now: float) -> None:
    """Take over, because no advert came in time."""
    if now < state.deadline:
        return
    if state.installing:
        _on_addresses_installed(state, now)
        return
    # lvskeeper: a busy or stalled machine must not mistake its own delay for a dead master.
    if state.needs_recheck(now) or _extend_after_stall(state, now - state.deadline, now):
        return
    state.advert_interval = state.spec.interval
    state.owner_demoted = False
    if state.grouped:  # keepalived: a sync group takes over only as a whole
        state.waits_for_group = True
        state.deadline = inf
    else:
        # lvskeeper: the addresses come before the first advert, because the kernel may refuse them.
        state.begin_takeover(now)


def _on_addresses_installed(state: InstanceState, now: float) -> None:
    if state.impaired and now - state.weaker_advert_at <= state.master_down:
        # lvskeeper: the kernel has refused some, so the master of lower priority serves better.
        state.cancel_takeover()
        state.waits_for_group, state.weaker_advert_at = False, -inf
        state.deadline = now + state.master_down
    elif state.grouped:
        state.installed = True
        state.deadline = inf
    else:
        _become_master(state, now)


def _become_master(state: InstanceState, now: float) -> None:
    # RFC: send an advert, announce the addresses, set the advert timer, and enter MASTER.
    # lvskeeper: an impaired router begins with an offer, so that a healthy one can still take over.
    priority = 0 if state.impaired else state.advertised
    occasion = Occasion.SUCCESSION if _knows_live_master(state, now) else Occasion.MASTER
    state.effects += (fx.SendAdvert(state.key, priority), fx.Announce(state.key, occasion))
    previous_master = state.previous_master
    preempts = state.cause is Cause.SILENCE and _discards_live_master(state, now)
    state.enter(State.MASTER, Cause.PREEMPTION if preempts else state.cause, now)
    state.expect_last_advert(previous_master, now)
    state.last_sent_at = now
    state.deadline = now + state.spec.interval
    if state.impaired:
        state.begin_offer(now)


def _knows_live_master(state: InstanceState, now: float) -> bool:
    """Return whether the master that this backup replaces may still have the addresses."""
    if state.cause is not Cause.SILENCE:
        # A master that hands over or stops keeps them after priority 0, until it has a successor.
        return state.cause is Cause.PRIORITY_ZERO
    if state.discarded is not None:
        return _discards_live_master(state, now)
    # The order of the directors can end the wait for a master that has missed no advert.
    return state.master is not None and now < state.master.received + state.master.interval


def _discards_live_master(state: InstanceState, now: float) -> bool:
    weaker = state.discarded
    return weaker is not None and now < weaker.received + MAX_ADVERT_AGE * weaker.interval


# -- keepalived: events from the sync group


def on_take_over(state: InstanceState, _event: ev.TakeOver, now: float) -> None:
    """Take over with the rest of the sync group: all members install their addresses first."""
    if state.installed:
        _become_master(state, now)
    else:
        state.begin_takeover(now)


def on_stand_back(state: InstanceState, _event: ev.StandBack, _now: float) -> None:
    """Stop a take-over because another member of the sync group does not take part."""
    state.cancel_takeover()
    state.deadline = inf


# -- lvskeeper: events that move the master-down timer


def on_master_lost(state: InstanceState, event: ev.MasterLost, now: float) -> None:
    """Wait for a short skew only, because BFD has found the master dead."""
    master, suspicion = state.master, state.bfd_suspicion
    if state.spec.fast_failover is None or master is None or master.address != event.address:
        return
    is_alive, is_distrusted = master.received > event.at, now < suspicion.paused_until
    if state.is_taking_over or is_alive or is_distrusted:
        return
    # After a stall, BFD may have missed packets like VRRP: the master gets time for one advert.
    deadline = max(now, state.stalled_at + state.advert_interval) + state.fast_skew
    if deadline < state.deadline:
        state.deadline, state.cause = deadline, Cause.NO_BFD
        state.bfd_suspicion = suspicion.suspect(master, deadline, state.advert_interval)


def on_addresses_elsewhere(state: InstanceState, event: ev.AddressesElsewhere, now: float) -> None:
    """If it knows no master, wait for the other virtual router that holds its addresses."""
    if state.master is None and not state.is_taking_over:
        state.deadline = max(now, event.until) + state.skew


def on_postponed(state: InstanceState, event: ev.Postponed, _now: float) -> None:
    """Wait longer, and read the sockets again after that."""
    if not state.is_taking_over:
        state.deadline, state.sockets_reread = max(state.deadline, event.until), False


def on_advanced(state: InstanceState, event: ev.Advanced, now: float) -> None:
    """Take over when the original adverts have been missing for the master-down time."""
    if not state.is_taking_over:
        state.deadline = min(state.deadline, max(now, event.at))
        state.plain_deadline, state.discarded = inf, None


def on_stalled(state: InstanceState, event: ev.LoopStalled, now: float) -> None:
    """Wait once more if adverts may have been lost while the event loop was blocked."""
    state.stalled_at = now
    if state.deadline != inf and _extend_after_stall(state, event.by, now):
        state.effects.append(fx.Late(state.key, state.current, event.by))


def _extend_after_stall(state: InstanceState, late: float, now: float) -> bool:
    """Extend the wait for the master once if the timer was *late*; return whether it was extended.

    If the whole machine was suspended, its sockets received nothing, so an empty socket proves
    nothing.
    """
    until = now + state.advert_interval + state.skew
    if late <= state.advert_interval / 2 or until <= state.deadline:
        return False
    if state.wait_extended or state.cause is not Cause.SILENCE:
        return False
    state.wait_extended = True
    state.deadline = until
    state.effects.append(fx.Extended(state.key, state.deadline))
    return True
