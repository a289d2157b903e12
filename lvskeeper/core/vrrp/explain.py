"""Explain in one line why an instance is in its state, for ``status``."""

from collections.abc import Iterable, Iterator
from math import inf
from typing import assert_never

from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.order import outranks
from lvskeeper.core.vrrp.states import Fault, State
from lvskeeper.units import format_address, format_duration


def explain(instance: Instance, now: float) -> str:
    """Return the state of *instance*, the reasons, and what happens next if nothing changes."""
    match instance.state:
        case State.INIT:
            return f"INIT: {_waiting(instance) or 'not started'}"
        case State.FAULT:
            return f"FAULT: {_listed(instance.blocking) or _waiting(instance)}"
        case State.MASTER:
            return f"MASTER: {_master(instance, now)}{_impaired(instance)}"
        case State.BACKUP:
            return f"BACKUP: {_backup(instance, now)}{_impaired(instance)}"
        case _ as never:
            assert_never(never)


def order_notes(instance: Instance) -> Iterator[str]:
    """Yield where the order of the directors comes before their priorities."""
    if (standing := instance.standing) is None:
        return
    for peer in standing.peers:
        name = format_address(peer.source) if len(peer.source) in {4, 16} else "the peer"
        if (criterion := outranks(peer, standing.own)) is not None:
            yield f"{name} goes first, because this director {criterion.value}"
        elif (criterion := outranks(standing.own, peer)) is not None:
            yield f"this director goes first, because {name} {criterion.value}"
        elif standing.own.is_kept_back and peer.loss > standing.own.loss:
            yield f"{name} has lost priority, so the priorities decide"


def _listed(faults: Iterable[Fault]) -> str:
    return ", ".join(sorted(map(str, faults)))


def _impaired(instance: Instance) -> str:
    if not instance.impairments:
        return ""
    return f"; serves only while no healthy router does: {_listed(instance.impairments)}"


def _waiting(instance: Instance) -> str:
    pending = sorted(str(track) for track in instance.tracking.waiting)
    return f"waits for the first result of {', '.join(pending)}" if pending else ""


def _master(instance: Instance, now: float) -> str:
    priority = f"priority {instance.priority_sum}"
    contention = instance.contention
    if contention is None:
        return f"{priority}; no other master advertises"
    lasts = format_duration(now - contention.since)
    return f"{priority}; contention for {lasts} between {contention}"


def _backup(instance: Instance, now: float) -> str:
    priority = f"our priority is {instance.priority_sum}"
    if instance.waits_for_group:
        return f"{priority}, no master advertises; waits for the other members of its sync group"
    soon = format_duration(max(0.0, instance.deadline() - now))
    master = instance.master
    if master is None:
        return f"{priority}, no master advertises; takes over in {soon}"
    ago = format_duration(now - master.received)
    who = f"{format_address(master.address)} is master with priority {master.priority}"
    then = f"takes over in {soon} unless it advertises"
    return (
        f"{who}, heard {ago} ago; {priority}{_why_not(instance, now)}; {then}{_bfd(instance, now)}"
    )


def _bfd(instance: Instance, now: float) -> str:
    if instance.spec.fast_failover is None:
        return ""
    left = instance.distrusts_bfd_until - now
    if left > 0:
        return f"; after a false alarm, BFD is ignored for {format_duration(left)}"
    return "; earlier if its BFD packets stop"


def _why_not(instance: Instance, now: float) -> str:
    master = instance.master
    if master is None or master.priority >= instance.priority:
        return ""
    if not instance.spec.preempts:
        keyword = "primary_only" if instance.spec.primary_only else "nopreempt"
        return f", higher, but {keyword} lets it be"
    if instance.plain_deadline != inf:
        return ", higher, but the master outranks it"
    if instance.tracking.waiting:
        return f", higher, but it {_waiting(instance)}"
    if now < instance.preempt_at:
        left = format_duration(instance.preempt_at - now)
        return f", higher, but preempt_delay lets it be for {left}"
    return ", higher"
