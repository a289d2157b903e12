"""Reports what a reload did to VRRP instances, virtual servers and new real servers."""

import asyncio
import contextlib
import time
from collections.abc import Iterator, Sequence
from typing import Final, final

import msgspec

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.ipc.requests import GetServed, GetSnapshot, RequestError
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleSlot
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.served import (
    Served,
    ServedView,
    changed_rules,
    served_changes,
    served_instances,
    server_changes,
    time_to_decide,
)
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.router import RouterView
from lvskeeper.observe.views.snapshot import MAX_LINES, ReloadView, ServedChange

REPORT_TIMEOUT: Final = 30.0
"""Seconds. The result of a reload is reported no later than this."""
ROLE_TIMEOUT: Final = 10.0
"""Seconds that a role may need until it answers again: the reload may have restarted it."""
POLL_INTERVAL: Final = 0.2
SHOWN: Final = 3
"""Lost services that the message names."""

type State = dict[RoleName, ServedView]
"""What each role serves. A role that did not answer is missing."""


@final
class ReloadReporter:
    """Compares what the roles serve before and after a reload."""

    def __init__(self, request_handler: RequestHandler, slots: Sequence[RoleSlot]) -> None:
        self._request_handler = request_handler
        self._slots = slots
        self._hurry = asyncio.Event()

    def hurry(self) -> None:
        """Make :meth:`report` return at once, because another reload is about to begin."""
        self._hurry.set()

    async def read_state(self) -> State:
        """Return what the roles serve now."""
        found = await asyncio.gather(*map(self._served, self._slots))
        return {
            slot.name: served
            for slot, served in zip(self._slots, found, strict=True)
            if served is not None
        }

    async def report(self, before: State, began: float, view: ReloadView) -> ReloadView:
        """Return *view* with what has changed since the state *before*, taken at *began*.

        It waits until elections and first checks have decided, but no longer than these may take.
        """
        self._hurry.clear()
        applied = time.monotonic()
        while True:
            after = await self.read_state()
            now = time.monotonic()
            waited = now - applied
            if self._hurry.is_set() or waited >= _time_to_decide(before, after, waited):
                break
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL):
                    await self._hurry.wait()
        # Long lists are truncated, so put losses first, then changes with another problem.
        changes = sorted(
            _changes(before, after, now - began),
            key=lambda change: (not change.lost, not change.why),
        )
        message = view.message
        if lost := [change.name for change in changes if change.lost]:
            message = f"applied, but no longer served: {', '.join(lost[:SHOWN])}"
            message += f" and {len(lost) - SHOWN} more" if len(lost) > SHOWN else ""
        refusals = [
            problem.text if problem.has_usual_remedy else f"{problem.text} ({problem.remedy})"
            for state in after.values()
            for problem in state.refusals
            if problem.kind is ProblemKind.KERNEL_REFUSES
        ]
        view = msgspec.structs.replace(
            view,
            message=message,
            refusals=tuple(refusal for state in after.values() for refusal in state.refused),
            served=tuple(changes[:MAX_LINES]),
        ).with_refusals(refusals)
        routers = (state.get(RoleName.ROUTER, ServedView()).served for state in (before, after))
        return view.with_changed_rules(changed_rules(*routers))

    async def _served(self, slot: RoleSlot) -> ServedView | None:
        try:
            if slot.name is RoleName.DIRECTOR:
                answer = await self._request_handler.query_role(slot, GetServed())
                return msgspec.json.decode(answer.body, type=ServedView)
            answer = await self._request_handler.query_role(slot, GetSnapshot())
            router = msgspec.json.decode(answer.body, type=RouterView)
            return ServedView(tuple(served_instances(router)), refusals=router.refusals)
        except RequestError as error:
            return ServedView() if error.problem.code == "not_found" else None


def _time_to_decide(before: State, after: State, waited: float) -> float:
    times = [
        time_to_decide(state.served, after[role].served, waited) if role in after else ROLE_TIMEOUT
        for role, state in before.items()
    ]
    times += [
        virtual.limit
        for virtual, known in _with_known_servers(before, after)
        if not known.issuperset(virtual.unchecked)
    ]
    return min(REPORT_TIMEOUT, max(times, default=0.0))


def _changes(before: State, after: State, took: float) -> Iterator[ServedChange]:
    for role, state in before.items():
        if role in after:
            yield from served_changes(state.served, after[role].served, took)
        else:
            why = "what it serves is unknown"
            yield ServedChange(f"the {role_title(role)}", "running", "silent", why)
    if RoleName.DIRECTOR in before.keys() & after.keys():
        yield from server_changes(before[RoleName.DIRECTOR], after[RoleName.DIRECTOR])
    for virtual, known in _with_known_servers(before, after):
        for key, why in dict(virtual.failing).items():
            if key not in known:
                yield ServedChange(f"real server {key} of {virtual.name}", "", "down", why)


def _with_known_servers(before: State, after: State) -> Iterator[tuple[Served, set[DestKey]]]:
    """Yield virtual servers with unchecked or failing real servers, and their servers *before*."""
    if RoleName.DIRECTOR not in before or RoleName.DIRECTOR not in after:
        return
    known = {served.name: served.servers for served in before[RoleName.DIRECTOR].served}
    for virtual in after[RoleName.DIRECTOR].served:
        if virtual.unchecked or virtual.failing:
            yield virtual, set(known.get(virtual.name, ()))
