"""Compare what a daemon serves before and after a reload."""

from collections.abc import Iterator, Sequence
from math import inf
from shlex import quote
from typing import Final, final

import msgspec

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import LeavingView, OrderView
from lvskeeper.observe.views.router import InstanceView, RouterView, TrackView
from lvskeeper.observe.views.snapshot import ServedChange
from lvskeeper.units import format_duration

EXTRA_ELECTION_DELAY: Final = 1.5
"""Seconds that an election may take in addition to its timer."""


@final
class Served(msgspec.Struct, frozen=True):
    """A VRRP instance or a virtual server."""

    name: str
    state: str
    provides: tuple[str, ...]
    """Its virtual addresses, or its services in the kernel's IPVS table."""
    here: bool
    """Whether this director serves it."""
    available: bool
    """Whether clients are served, by this director or by a peer that is master."""
    why: str
    """Why this director does not serve it, or serves only a part."""
    decided: bool
    """Whether its state is final, as far as known."""
    limit: float
    """Seconds after a reload, or after a later change of its state, until that is final."""
    priority: int = 0
    """Priority of an instance."""
    age: float | None = None
    """Seconds that an instance has been in its state."""
    servers: tuple[DestKey, ...] = ()
    """Real servers of a virtual server."""
    unchecked: tuple[DestKey, ...] = ()
    """Real servers with a check that has no result yet."""
    failing: tuple[tuple[DestKey, str], ...] = ()
    """Real servers that a check keeps down, each with the result of that check."""
    changed_rules: dict[str, int] = {}
    """As in ``InstanceView``."""


@final
class ServedView(msgspec.Struct, frozen=True):
    """What a role serves, and which of its changes the kernel refuses."""

    served: tuple[Served, ...] = ()
    refused: tuple[str, ...] = ()
    """Refused changes of the IPVS table."""
    refusals: tuple[Problem, ...] = ()
    leaving: tuple[LeavingView, ...] = ()
    orders: tuple[OrderView, ...] = ()


def served_instances(view: RouterView) -> list[Served]:
    """Return the VRRP instances of *view*."""
    return [
        Served(
            name=instance.name,
            state=instance.role,
            provides=instance.addresses,
            here=instance.state == "MASTER",
            available=instance.state == "MASTER"
            or (instance.state == "BACKUP" and bool(instance.master))
            or (instance.primary_only and bool(instance.advertising)),
            why=_why_not_master(instance),
            decided=_is_decided(instance),
            # The first result of a script can take much longer than an election
            limit=inf if instance.pending else instance.master_down + EXTRA_ELECTION_DELAY,
            priority=instance.priority,
            age=instance.for_seconds,
            changed_rules=instance.changed_rules,
        )
        for instance in view.instances
    ]


def _is_decided(instance: InstanceView) -> bool:
    if instance.pending or any(map(_becomes_replica, instance.tracks)):
        return False
    if instance.primary_only and instance.state == "BACKUP":
        return False  # it is about to take over, or a second primary
    if instance.state == "BACKUP":
        takes_over = (
            instance.preempt
            and instance.preempt_left is None
            and instance.priority > instance.master_priority
        )
        return bool(instance.restrained) or (bool(instance.master) and not takes_over)
    if instance.primary_only and instance.state == "FAULT":
        return bool(instance.advertising) or instance.masterless_for is not None
    return instance.state in {"MASTER", "FAULT"}


def _becomes_replica(track: TrackView) -> bool:
    """Return whether the last answer came before a reload added ``primary_only``."""
    says_no = track.diagnosis is not None and track.diagnosis.cause == Cause.OTHER_ANSWER
    return track.primary_only and track.well is False and says_no and not track.is_replica


def _why_not_master(instance: InstanceView) -> str:
    if instance.state == "MASTER":
        return ", ".join(instance.impairments)
    if instance.faults:
        return ", ".join(instance.faults)
    if instance.pending:
        return f"waits for the first result of {', '.join(instance.pending)}"
    if instance.master:
        return f"{instance.master} is master with priority {instance.master_priority}"
    return "no master advertises"


def time_to_decide(before: Sequence[Served], after: Sequence[Served], waited: float) -> float:
    """Return how long after a reload all states are final; *after* is *waited* seconds past it."""
    was = {served.name: served for served in before}
    longest = 0.0
    for served in after:
        old = was.get(served.name)
        # An instance whose priority has dropped may now lose an election.
        contested = old is not None and old.here and served.here and served.priority < old.priority
        undecided = not served.decided and (old is None or old.decided or old.state != served.state)
        if contested or undecided:
            began = 0.0 if served.age is None else max(0.0, waited - served.age)
            longest = max(longest, began + served.limit)
    return longest


def changed_rules(before: Sequence[Served], after: Sequence[Served]) -> list[str]:
    """Return the keywords that a reload has changed, and that must be the same on the peers."""
    was = {served.name: served.changed_rules for served in before}
    return sorted({
        keyword
        for served in after
        for keyword, changes in served.changed_rules.items()
        if changes > was.get(served.name, served.changed_rules).get(keyword, 0)
    })  # fmt: skip


def served_changes(
    before: Sequence[Served], after: Sequence[Served], took: float
) -> Iterator[ServedChange]:
    """Yield what changed for each instance and virtual server in the last *took* seconds.

    Unchanged ones are omitted, unless no director serves them.
    """
    was = {served.name: served for served in before}
    provided = {item for served in before if served.here for item in served.provides}
    configured = {item for served in after for item in served.provides}
    for new in after:
        old = was.pop(new.name, None)
        gone = () if new.available else tuple(item for item in new.provides if item in provided)
        lost = not new.available and (bool(gone) or (old is not None and old.here))
        why = new.why
        if old is not None and old.here:
            gone += tuple(item for item in old.provides if item not in configured)
            if new.here and new.age is not None and new.age < took:
                why = "it was down during the reload"
        state = "" if old is None else old.state
        if state != new.state or gone or not new.available or (new.here and why):
            yield ServedChange(new.name, state, new.state, why, gone, lost=lost)
    for old in was.values():
        gone = tuple(item for item in old.provides if old.here and item not in configured)
        yield ServedChange(old.name, old.state, "", "", gone)


def server_changes(before: ServedView, after: ServedView) -> Iterator[ServedChange]:
    """Yield the servers that a reload drains, and those that have returned to an old order."""
    known = {(leaving.virtual_server, leaving.real_server) for leaving in before.leaving}
    for leaving in after.leaving:
        if (leaving.virtual_server, leaving.real_server) not in known:
            name = f"real server {leaving.real_server} of {leaving.virtual_server}"
            yield ServedChange(name, "up", "", str(leaving))
    waited = {
        (order.virtual_server, order.real_server) for order in before.orders if order.orphaned
    }
    for order in after.orders:
        name, server, given = order.virtual_server, order.real_server, order.override
        if (name, server) in waited and not order.orphaned:
            end = f"undrain {quote(server)} --vs" if server else "enable"
            why = (
                f"the order `{given.kind}` of {format_duration(given.age)} ago holds again; "
                f"`lvskeeper {end} {quote(name)}` ends it"
            )
            yield ServedChange(
                f"real server {server} of {name}" if server else name, "", "ordered", why
            )
