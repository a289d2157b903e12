"""Handle the events of a master: it sends adverts, and resolves conflicts with other masters.

The table in ``instance.py`` refers to these handlers; each takes the record, its event and the
time.
"""

from typing import Final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import precedence
from lvskeeper.core.vrrp.machine.contention import Claim
from lvskeeper.core.vrrp.machine.instance_state import OFFER_INTERVAL, InstanceState
from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER, master_down_time
from lvskeeper.core.vrrp.states import HANDOVER, Cause, Occasion, State
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.units import Address

MAX_OWNER_ADVERTS: Final = 2
MAX_OWNER_INTERVALS: Final = 1.2
"""How long an owner tolerates another owner before it lowers its priority to 254 (keepalived)."""


def on_advert(r: InstanceState, event: ev.AdvertHeard, now: float) -> None:
    """Yield to a stronger master; make a weaker master yield."""
    advert, source = event.advert, event.source
    if r.spec.owner and r.spec.owner_ignore_adverts and not r.impaired:
        return
    if advert.priority == 0:
        _on_resignation(r, advert, source, now)
        return
    advertised = r.advertised
    r.acquit(source, now)
    if advert.priority == r.priority and source == r.source:
        if r.complains(source):
            r.out.append(fx.OwnAddressReceived(r.key))
        return
    if r.spec.owner and advert.priority == OWNER:
        _bear_owner(r, advert, source, now)
    claim = Claim(source, advert.priority, advert.interval, now)
    is_ignored = precedence.ignores(r, claim)
    is_weak = is_ignored or (advert.priority == LOWEST and r.standing is not None)
    if is_weak and r.is_last_advert(source, now):
        # Its sender has yielded already, so it must not beat a successor with priority 1.
        r.out.append(fx.Announce(r.key, Occasion.LOWER_PRIORITY))
    elif is_ignored:
        # It would answer an advert with its own, so only the neighbours get a reply.
        r.note_claim(advert, source, r.own_claim(), now)
        r.out.append(fx.Announce(r.key, Occasion.CONTENTION))
    elif (
        claim.strength > (r.priority, r.source) or r.offering or precedence.steps_back_for(r, claim)
    ):
        _yield(r, advert, source, now)
    elif (advert.priority, source) > (min(advertised, r.priority), r.source):
        _yield(r, advert, source, now, Cause.FALSE_ALARM)
    else:
        _insist(r, advert, source, now)


def _on_resignation(r: InstanceState, advert: Advert, source: Address, now: float) -> None:
    r.out.append(fx.PeerResigned(r.key, source, obeyed=False))
    r.report_end(r.watch.end(now, gone=source), now)
    if r.offering and source > r.source:
        # Both are impaired and offer their role
        _yield(r, advert, source, now)
        return
    r.offer_ends = min(r.offer_ends, now)
    _answer(r, now)
    if r.impaired:
        # The other router may yield to this router's offer without an advert, so announce now.
        r.out.append(fx.Announce(r.key, Occasion.LOWER_PRIORITY))


def _bear_owner(r: InstanceState, advert: Advert, source: Address, now: float) -> None:
    """Lower the priority if another owner, with a lower address, does not yield in time.

    Normally the owner with the higher address stays master.
    """
    if r.owner_since is None:
        r.owner_since = (now, 0)
        return
    first, sent = r.owner_since
    longest = MAX_OWNER_INTERVALS * max(advert.interval, r.spec.interval)
    if sent >= MAX_OWNER_ADVERTS and now - first > longest:
        r.demoted = True
        r.out.append(fx.OwnerConflict(r.key, source))


def _yield(
    r: InstanceState, advert: Advert, source: Address, now: float, cause: Cause | None = None
) -> None:
    r.give_up(resign=False)
    weaker = (advert.priority, source) > (r.priority, r.source)
    if weaker and (r.spec.higher_prio_send_advert or HANDOVER in r.faults):
        # This advert makes the other master announce its addresses again. Send it after the
        # addresses are released: otherwise this kernel would answer for them, and switches would
        # send frames for a virtual MAC to this port.
        r.out.append(fx.SendAdvert(r.key, r.priority))
    higher = advert.priority > r.priority
    r.change(
        State.BACKUP,
        cause or (Cause.HIGHER_PRIORITY if higher else Cause.HIGHER_ADDRESS),
        now,
        peer=source,
        peer_priority=advert.priority,
    )
    r.master = Claim(source, advert.priority, advert.interval, now)
    r.usual = source, advert.priority
    r.deadline = now + r.learn(advert.interval)


def _insist(r: InstanceState, advert: Advert, source: Address, now: float) -> None:
    if r.is_last_advert(source, now):
        r.out.append(fx.Announce(r.key, Occasion.LOWER_PRIORITY))
        return
    # After a false alarm of BFD, the backup stays master until it receives an advert.
    alarmed = r.spec.fast_failover is not None and r.watch.current is None
    r.note_claim(advert, source, r.own_claim(), now)
    r.out.append(fx.LowerReceived(r.key, source, advert.priority))
    if alarmed or not r.spec.lower_prio_no_advert:
        _answer(r, now)
    lasts = r.watch.current is not None and now - r.watch.current.since > advert.interval / 2
    r.out.append(fx.Announce(r.key, Occasion.CONTENTION if lasts else Occasion.LOWER_PRIORITY))


def on_timer(r: InstanceState, _event: ev.TimerFired, now: float) -> None:
    """Send the advert that is due."""
    if now < r.deadline or r.needs_recheck(now):
        return
    if _slept_too_long(r, now):
        r.give_up(resign=False)
        r.change(State.BACKUP, Cause.STALLED, now)
        r.deadline = now + r.master_down
        return
    if r.impaired and now >= _next_offer(r):
        _invite_takeover(r, now)
        return
    due = r.deadline
    _advertise(r, now)
    # Small delays do not add up; after a long delay the schedule starts again
    interval = r.spec.interval
    r.deadline = due + interval if now - due < interval / 2 else now + interval
    if r.watch.current:
        r.report_end(r.watch.end(now), now)


def repetition(r: InstanceState) -> fx.SendAdvert | None:
    """Return the advert just sent if later timers only need to repeat it, else ``None``."""
    if r.faults or r.impaired or r.owner_since or r.watch.current or r.spec.timer_expired_backup:
        return None
    return None if r.grouped or r.advertised != r.priority else r.own_advert


def _next_offer(r: InstanceState) -> float:
    """Return when to offer the role again; a director that has just started gets some time."""
    named = max(r.outranked_since + r.spec.interval, r.offer_ends) + r.spec.interval
    return min(r.offer_ends + OFFER_INTERVAL, named)


def _invite_takeover(r: InstanceState, now: float) -> None:
    """Offer the role to healthy routers."""
    r.out.append(fx.SendAdvert(r.key, 0))
    r.sent = now
    r.wait_for_healthy(now)


def _slept_too_long(r: InstanceState, now: float) -> bool:
    """Return whether another router must have taken over meanwhile (``timer_expired_backup``)."""
    spec = r.spec
    if not spec.timer_expired_backup or spec.preempt:
        return False
    other = master_down_time(
        spec.version, spec.timer_expired_backup, spec.interval, spec.down_timer_adverts
    )
    return now - r.sent > other


def _answer(r: InstanceState, now: float) -> None:
    """Send an advert at once, and restart the advert interval."""
    _advertise(r, now)
    r.reread_sockets = False
    r.deadline = now + r.spec.interval


def _advertise(r: InstanceState, now: float) -> None:
    """Send an advert; also announce the addresses if the last advert was too long ago."""
    r.advertise()
    if now - r.sent > 2 * r.spec.interval:
        r.out.append(fx.Announce(r.key, Occasion.STALL))
    r.sent = now
    if r.owner_since:
        first, sent = r.owner_since
        r.owner_since = (first, sent + 1)


def on_addresses_lost(r: InstanceState, _event: ev.AddressesLost, _now: float) -> None:
    """Restore addresses that another program removed; keepalived starts an election instead."""
    r.out += fx.HoldAddresses(r.key), fx.Announce(r.key, Occasion.RESTORED)


def on_announcement_due(r: InstanceState, event: ev.AnnouncementDue, _now: float) -> None:
    """Announce the addresses for a reason outside the VRRP protocol."""
    r.out.append(fx.Announce(r.key, event.occasion))


def on_stand_back(r: InstanceState, _event: ev.StandBack, now: float) -> None:
    """Become backup with the rest of the sync group."""
    r.give_up(resign=False)
    r.change(State.BACKUP, Cause.GROUP, now)
    r.deadline = now + r.master_down


def on_offered(r: InstanceState, event: ev.Offered, now: float) -> None:
    """Offer the role together with the rest of the sync group, and for as long."""
    if event.until > now:
        if not r.offering:
            _invite_takeover(r, now)
        r.deadline = event.until
    r.offer_ends = event.until
