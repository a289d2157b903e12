"""Handle the events of a master (RFC 5798 6.4.3): it sends adverts, and yields to a stronger one.

The table in ``instance.py`` refers to these handlers, and explains the marks in the comments.
"""

from typing import Final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import precedence
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL, InstanceState, offer_time
from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER, master_down_time
from lvskeeper.core.vrrp.states import HANDOVER, Cause, Occasion, State

MAX_OWNER_ADVERTS: Final = 2
MAX_OWNER_INTERVALS: Final = 1.2
"""How long an owner tolerates another owner before it lowers its priority to 254 (keepalived)."""

# -- an advert is received


def on_advert(state: InstanceState, event: ev.AdvertHeard, now: float) -> None:
    """Handle the advert of another master."""
    if state.spec.owner and state.spec.owner_ignore_adverts and not state.impaired:
        return  # keepalived: `owner_ignore_adverts`
    claim = Claim(event.source, event.advert.priority, event.advert.interval, now)
    if claim.priority == 0:  # RFC (705)
        _on_resignation(state, claim, now)
        return
    advertised = state.advertised
    state.check_bfd_false_alarm(claim.address, now)
    if claim.strength == state.strength:
        # keepalived: two routers have one address, so nothing can decide between them.
        if state.should_report(claim.address):
            state.effects.append(fx.OwnAddressReceived(state.key))
        return
    if state.spec.owner and claim.priority == OWNER:
        _on_second_owner(state, claim, now)
    _resolve_conflict(state, claim, advertised, now)


def _resolve_conflict(state: InstanceState, claim: Claim, advertised: int, now: float) -> None:
    """Yield to a stronger master, or make a weaker one yield; this router had sent *advertised*."""
    is_ignored = precedence.ignores(state, claim)
    has_stepped_back = is_ignored or (claim.priority == LOWEST and state.standing is not None)
    if has_stepped_back and state.is_last_advert(claim.address, now):
        # lvskeeper: its sender has yielded already, so it must not beat a successor of priority 1.
        state.effects.append(fx.Announce(state.key, Occasion.LOWER_PRIORITY))
    elif is_ignored:
        # lvskeeper: its links have failed. It would answer an advert with its own, so only the
        # neighbours get a reply.
        state.note_claim(claim, state.own_claim())
        state.effects.append(fx.Announce(state.key, Occasion.CONTENTION))
    elif claim.strength > state.strength:  # RFC (725) to (735)
        _become_backup(state, claim, now)
    elif state.offering or precedence.steps_back_for(state, claim):
        # lvskeeper: this router has invited another one, which may have priority 1 too.
        _become_backup(state, claim, now)
    elif claim.strength > (min(advertised, state.priority), state.source):
        # lvskeeper: the master that BFD found dead is alive, and keeps its role.
        _become_backup(state, claim, now, Cause.FALSE_ALARM)
    else:  # RFC (775)
        _stay_master(state, claim, now)


def _on_resignation(state: InstanceState, claim: Claim, now: float) -> None:
    state.effects.append(fx.PeerResigned(state.key, claim.address, obeyed=False))
    state.end_contention(now, gone=claim.address)
    if state.offering and claim.address > state.source:
        # lvskeeper: both are impaired and offer their role, so the addresses decide.
        _become_backup(state, claim, now)
        return
    state.offer_ends = min(state.offer_ends, now)
    _advertise_at_once(state, now)  # RFC (710), (715)
    if state.impaired:
        # lvskeeper: the other router may yield to this router's offer without a last advert.
        state.effects.append(fx.Announce(state.key, Occasion.LOWER_PRIORITY))


def _on_second_owner(state: InstanceState, claim: Claim, now: float) -> None:
    # keepalived: the owner with the lower address should yield. If it does not do so in time, this
    # one lowers its priority.
    if state.owner_conflict is None:
        state.owner_conflict = (now, 0)
        return
    began, sent = state.owner_conflict
    longest = MAX_OWNER_INTERVALS * max(claim.interval, state.spec.interval)
    if sent >= MAX_OWNER_ADVERTS and now - began > longest:
        state.owner_demoted = True
        state.effects.append(fx.OwnerConflict(state.key, claim.address))


def _become_backup(
    state: InstanceState, master: Claim, now: float, cause: Cause | None = None
) -> None:
    state.release_addresses(resign=False)
    # keepalived: `higher_prio_send_advert` makes the other master announce its addresses again.
    # lvskeeper: so does a handover, in which both had the addresses for a moment.
    sends_last_advert = state.spec.higher_prio_send_advert or HANDOVER in state.faults
    if sends_last_advert and master.strength > state.strength:
        # Only after the release: otherwise this kernel would answer for the addresses, and switches
        # would send frames for a virtual MAC to this port.
        state.effects.append(fx.SendAdvert(state.key, state.priority))
    if cause is None:
        cause = Cause.HIGHER_PRIORITY if master.priority > state.priority else Cause.HIGHER_ADDRESS
    state.enter(State.BACKUP, cause, now, peer=master.address, peer_priority=master.priority)
    state.master = master
    state.highest_priority = master.address, master.priority
    state.learn_interval(master.interval)  # RFC (745)
    state.deadline = now + state.master_down  # RFC (750) to (760)


def _stay_master(state: InstanceState, weaker: Claim, now: float) -> None:
    # keepalived: the neighbours may have learned the other master's MAC address, so this one
    # answers and announces, although the RFC only discards the advert.
    if state.is_last_advert(weaker.address, now):
        state.effects.append(fx.Announce(state.key, Occasion.LOWER_PRIORITY))
        return
    # lvskeeper: after a false alarm of BFD, the other router stays master until it gets an advert.
    may_be_alarm = state.spec.fast_failover is not None and state.contention_watch.current is None
    state.note_claim(weaker, state.own_claim())
    state.effects.append(fx.LowerReceived(state.key, weaker.address, weaker.priority))
    if may_be_alarm or not state.spec.lower_prio_no_advert:
        _advertise_at_once(state, now)
    contention = state.contention_watch.current
    lasts = contention is not None and now - contention.since > weaker.interval / 2
    occasion = Occasion.CONTENTION if lasts else Occasion.LOWER_PRIORITY
    state.effects.append(fx.Announce(state.key, occasion))


# -- the advert timer fires


def on_timer(state: InstanceState, _event: ev.TimerFired, now: float) -> None:
    """Send the advert that is due."""
    # lvskeeper: after a stall, another router may be master by now, so read its adverts first.
    if now < state.deadline or state.needs_recheck(now):
        return
    if _was_replaced_during_stall(state, now):  # keepalived: `timer_expired_backup`
        state.release_addresses(resign=False)
        state.enter(State.BACKUP, Cause.STALLED, now)
        state.deadline = now + state.master_down
        return
    if state.leaves_before_successor:
        _resign(state, Cause.HANDOVER, now)
        return
    if state.impaired and now >= _next_offer(state):
        # lvskeeper: a healthy router with `nopreempt` takes over only after priority 0.
        _offer_role(state, now)
        return
    _advertise(state, now)  # RFC: send an advert, and set the timer again
    due, interval = state.deadline, state.spec.interval
    if now - due < interval / 2:
        state.deadline = due + interval  # small delays must not add up
    else:
        state.deadline = now + interval
    if state.contention_watch.current:
        state.end_contention(now)


def repetition(state: InstanceState) -> fx.SendAdvert | None:
    """Return the advert just sent if later timers only need to repeat it, else ``None``."""
    if state.faults or state.impaired or state.owner_conflict or state.contention_watch.current:
        return None
    if state.spec.timer_expired_backup or state.grouped or state.advertised != state.priority:
        return None
    return state.own_advert


def _was_replaced_during_stall(state: InstanceState, now: float) -> bool:
    spec = state.spec
    if not spec.timer_expired_backup or spec.preempt:
        return False
    other = master_down_time(
        spec.version, spec.timer_expired_backup, spec.interval, spec.down_timer_adverts
    )
    return now - state.last_sent_at > other


def _next_offer(state: InstanceState) -> float:
    """Return when to offer the role again; a director that has just started gets some time."""
    interval = state.spec.interval
    for_known_peer = max(state.outranked_since + interval, state.offer_ends) + interval
    return min(state.offer_ends + OFFER_INTERVAL, for_known_peer)


def _resign(state: InstanceState, cause: Cause, now: float) -> None:
    # lvskeeper: the script gets the successor's skew time as its head start, as at a stop. If no
    # router has taken over by then, this one does so again.
    wait = offer_time(state.spec.version, state.spec.interval) + state.skew
    state.release_addresses(resign=True)
    state.enter(State.BACKUP, cause, now)
    state.deadline = now + wait


def _offer_role(state: InstanceState, now: float) -> None:
    """Send priority 0, but keep the addresses."""
    state.effects.append(fx.SendAdvert(state.key, 0))
    state.last_sent_at = now
    state.begin_offer(now)


def _advertise_at_once(state: InstanceState, now: float) -> None:
    """Send an advert, and restart the advert timer."""
    _advertise(state, now)
    state.sockets_reread = False
    state.deadline = now + state.spec.interval


def _advertise(state: InstanceState, now: float) -> None:
    state.advertise()
    if now - state.last_sent_at > 2 * state.spec.interval:
        # lvskeeper: a backup may have taken over and yielded meanwhile.
        state.effects.append(fx.Announce(state.key, Occasion.STALL))
    state.last_sent_at = now
    if state.owner_conflict:
        began, sent = state.owner_conflict
        state.owner_conflict = (began, sent + 1)


# -- keepalived: events from the sync group


def on_stand_back(state: InstanceState, _event: ev.StandBack, now: float) -> None:
    """Become backup with the rest of the sync group."""
    if state.hands_over_with_script:  # lvskeeper: the peer needs a resignation of each member
        _resign(state, Cause.GROUP, now)
        return
    state.release_addresses(resign=False)
    state.enter(State.BACKUP, Cause.GROUP, now)
    state.deadline = now + state.master_down


# -- lvskeeper: other events


def on_offered(state: InstanceState, event: ev.Offered, now: float) -> None:
    """Offer the role together with the rest of the sync group, and for as long."""
    if event.until > now:
        if not state.offering:
            _offer_role(state, now)
        state.deadline = event.until
    state.offer_ends = event.until


def on_addresses_lost(state: InstanceState, _event: ev.AddressesLost, _now: float) -> None:
    """Restore addresses that another program removed; keepalived starts an election instead."""
    state.effects += fx.HoldAddresses(state.key), fx.Announce(state.key, Occasion.RESTORED)


def on_announcement_due(state: InstanceState, event: ev.AnnouncementDue, _now: float) -> None:
    """Announce the addresses for a reason outside the VRRP protocol."""
    state.effects.append(fx.Announce(state.key, event.occasion))
