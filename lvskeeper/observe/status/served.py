"""Compare what a daemon serves before and after a reload."""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, final

import msgspec

from lvskeeper.ipvs.types import DestKey
from lvskeeper.observe.status.router_views import InstanceView, RouterView
from lvskeeper.observe.status.snapshot import ServedChange
from lvskeeper.observe.status.views import ProblemView

MARGIN: Final = 1.5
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


@final
class ServedView(msgspec.Struct, frozen=True):
    """What a role serves, and what the kernel refuses to it."""

    served: tuple[Served, ...] = ()
    refused: tuple[str, ...] = ()
    """Refused changes of the IPVS table."""
    refusals: tuple[ProblemView, ...] = ()


def served_instances(view: RouterView) -> list[Served]:
    """Return the VRRP instances of *view*."""
    return [
        Served(
            name=it.name,
            state=it.state,
            provides=it.addresses,
            here=it.state == "MASTER",
            available=it.state == "MASTER" or (it.state == "BACKUP" and bool(it.master)),
            why=_why_not_master(it),
            decided=_is_decided(it),
            # The first result of a script can take much longer than an election
            limit=inf if it.pending else it.master_down + MARGIN,
            priority=it.priority,
            age=it.for_seconds,
        )
        for it in view.instances
    ]


def _is_decided(it: InstanceView) -> bool:
    if it.pending:
        return False
    if it.state == "BACKUP":
        takes_over = it.preempt and it.preempt_left is None and it.priority > it.master_priority
        return bool(it.restrained) or (bool(it.master) and not takes_over)
    return it.state in {"MASTER", "FAULT"}


def _why_not_master(it: InstanceView) -> str:
    if it.state == "MASTER":
        return ", ".join(it.impairments)
    if it.faults:
        return ", ".join(it.faults)
    if it.pending:
        return f"waits for the first result of {', '.join(it.pending)}"
    if it.master:
        return f"{it.master} is master with priority {it.master_priority}"
    return "no master advertises"


def time_to_decide(before: Sequence[Served], after: Sequence[Served], waited: float) -> float:
    """Return the seconds to wait after a reload, of which *waited* have passed until *after*."""
    was = {one.name: one for one in before}
    longest = 0.0
    for one in after:
        old = was.get(one.name)
        # With a lower priority than before, it may lose an election now.
        contested = old is not None and old.here and one.here and one.priority < old.priority
        undecided = not one.decided and (old is None or old.decided or old.state != one.state)
        if contested or undecided:
            began = 0.0 if one.age is None else max(0.0, waited - one.age)
            longest = max(longest, began + one.limit)
    return longest


def served_changes(
    before: Sequence[Served], after: Sequence[Served], took: float
) -> Iterator[ServedChange]:
    """Yield what changed for each instance and virtual server in the last *took* seconds.

    Unchanged ones are omitted, unless no director serves them.
    """
    was = {one.name: one for one in before}
    provided = {item for one in before if one.here for item in one.provides}
    configured = {item for one in after for item in one.provides}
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
