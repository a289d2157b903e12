"""The IPVS process's state as values: virtual servers, real servers, checks."""

import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from math import isfinite
from typing import Final

import msgspec

from lvskeeper.core.health.causes import Diagnosis
from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool, Serving, Share
from lvskeeper.core.health.slow_start import STEPS
from lvskeeper.core.health.spec import CheckKind
from lvskeeper.core.health.tally import ProbeTally
from lvskeeper.core.ipvs.types import DestKey, Protocol, ServiceFlag
from lvskeeper.core.redispatch.weights import Doubt
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.overrides import Overrides
from lvskeeper.daemon.director.services.virtual_servers import VirtualServerState
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import RealServerSpec
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, read_number
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.status.served import Served, ServedView
from lvskeeper.observe.views.director import (
    CheckView,
    IpvsProcessView,
    ProbesView,
    RedispatchView,
    ServerView,
    VirtualView,
    virtual_state,
)
from lvskeeper.observe.views.nodes import DirectorHealth, ServiceHealth
from lvskeeper.units import format_address

FIRST_RESULTS_TIMEOUT: Final = 10.0
"""Seconds that new checks have for their first results; most need one or two."""


async def view_director(
    virtual_servers: Iterable[VirtualServerState],
    now: float,
    *,
    table: IpvsTable | None = None,
    tally: ProbeTally | None = None,
    overrides: Overrides | None = None,
    is_brief: bool = False,
) -> IpvsProcessView:
    """Return the state of *virtual_servers* at the time *now*, without blocking the event loop.

    If it *is_brief*, it lacks the checks of the servers that pass them all.
    """
    time_slice = TimeSlice()
    views = []
    keeps_flows = read_number(EXPIRE_NODEST) == 0
    for virtual in list(virtual_servers):
        views.append(
            view_virtual(virtual, now, table, overrides, keeps_flows=keeps_flows, is_brief=is_brief)
        )
        await time_slice.yield_if_used()
    return IpvsProcessView(
        taken=now,
        dialect=table.traits.dialect.value if table else "",
        virtual_servers=tuple(views),
        repairs=table.repairs if table else 0,
        refusal_checks=tally.after_refusals if tally else 0,
        probes=tuple(_view_probes(tally)) if tally else (),
    )


async def served_services(
    virtual_servers: Iterable[VirtualServerState],
    table: IpvsTable | None,
    problems: tuple[Problem, ...],
) -> ServedView:
    """Return whether each virtual server serves, without blocking the event loop."""
    time_slice = TimeSlice()
    found = []
    refused: list[str] = []
    addresses = {problem.subject: problem.text for problem in problems}
    for virtual in list(virtual_servers):
        found.append(_served(virtual, table, addresses))
        refused += table.refused(virtual.spec.keys) if table else ()
        await time_slice.yield_if_used()
    return ServedView(tuple(found), tuple(refused), problems)


def _accepted(
    virtual: VirtualServerState, absent: Collection[DestKey], now: float | None = None
) -> Serving[DestKey]:
    """Return which servers serve, without those that the kernel refuses.

    With *now*, their weights include the reduction by ``slow_start`` at that time.
    """
    wanted = virtual.pool.serving() if now is None else virtual.serving(now)
    if not absent:
        return wanted
    sorry = virtual.spec.sorry_server
    return Serving(
        tuple(
            Share(share.key, False, 0) if share.key in absent else share for share in wanted.servers
        ),
        wanted.sorry and sorry is not None and server_key(sorry) not in absent,
    )


def _state(virtual: VirtualServerState, table: IpvsTable | None) -> tuple[str, list[DestKey]]:
    """Return the state of *virtual*, and its real servers that accept new connections."""
    absent = table.absent(virtual.spec) if table else {}
    shares = _accepted(virtual, absent)
    serving = [share.key for share in shares.servers if share.live and share.weight > 0]
    quorum = _has_quorum(virtual, absent)
    serves = bool(serving) and not virtual.why_blocked(table)
    return virtual_state(sorry=shares.sorry, serving=serves, quorum=quorum), serving


def _live_weight(pool: Pool[DestKey], absent: Iterable[DestKey]) -> int:
    servers = [pool.servers[key] for key in absent if key in pool.servers]
    absent_weight = sum(server.weight for server in servers if server.up and not server.backup)
    return pool.live_weight - absent_weight


def _has_quorum(virtual: VirtualServerState, absent: Collection[DestKey]) -> bool:
    pool = virtual.pool
    return pool.has_quorum and (not absent or _live_weight(pool, absent) >= pool.lose_below)


def _served(
    virtual: VirtualServerState, table: IpvsTable | None, addresses: Mapping[str, str]
) -> Served:
    """Return whether *virtual* serves; *addresses* maps refused addresses to the reasons."""
    spec, pool = virtual.spec, virtual.pool
    state, serving = _state(virtual, table)
    own = map(format_address, spec.addresses) if addresses else ()
    lacks = [addresses[address] for address in own if address in addresses]
    available = state != "down" and not lacks
    unchecked, failing, undecided = [], [], set()
    for key, checker in pool.checkers:
        if (last := checker.last) is None:
            unchecked.append(key)
            undecided.add(key)
        elif not (last.ok or checker.up):
            failing.append((key, f"{checker.spec}: {last.phase.value}: {last.detail}"))
        elif not last.ok and last.agent is None:
            undecided.add(key)  # the check will retry
    if available:
        why = ""
    elif lacks:
        why = lacks[0]
    else:
        why = _why_down(virtual, table)
    return Served(
        name=spec.name,
        state=state,
        provides=tuple(map(str, spec.keys)),
        here=available,
        available=available,
        why=why,
        # One healthy server proves that it serves; proving that all have failed needs a result from
        # each.
        decided=not (undecided.issuperset(serving) if serving else undecided),
        limit=FIRST_RESULTS_TIMEOUT,
        servers=tuple(pool.servers),
        unchecked=tuple(unchecked),
        failing=tuple(failing),
    )


def _why_down(virtual: VirtualServerState, table: IpvsTable | None) -> str:
    """Return the first reason why no real server accepts new connections."""
    if table is not None and (refused := table.refused(virtual.spec.keys)):
        return f"the kernel refuses: {refused[0]}"
    if blocked := virtual.why_blocked(table):
        return blocked
    for key, checker in virtual.pool.checkers:
        if not checker.up:
            last = checker.last
            result = f"{last.phase.value}: {last.detail}" if last else "no result yet"
            return f"{key} {checker.spec}: {result}"
    return "no real server has a weight" if virtual.pool.servers else "it has no real server"


async def view_health(
    virtual_servers: Iterable[VirtualServerState],
    announced: tuple[str, ...],
    table: IpvsTable | None = None,
) -> DirectorHealth:
    """Return the health that nodes compare with each other, without blocking the event loop."""
    time_slice = TimeSlice()
    found = {}
    for virtual in list(virtual_servers):
        state, _ = _state(virtual, table)
        absent = table.absent(virtual.spec) if table else {}
        servers = {
            str(key): server.up and key not in absent
            for key, server in virtual.pool.servers.items()
        }
        found[virtual.spec.name] = ServiceHealth(state, servers)
        await time_slice.yield_if_used()
    return DirectorHealth(found, announced)


async def encode_view(view: IpvsProcessView) -> msgspec.Raw:
    """Return *view* as JSON; encodes one virtual server at a time to keep the loop responsive."""
    time_slice = TimeSlice()
    pieces = []
    for virtual in view.virtual_servers:
        pieces.append(msgspec.Raw(msgspec.json.encode(virtual)))
        await time_slice.yield_if_used()
    whole = msgspec.structs.asdict(view)
    encoded = msgspec.Raw(msgspec.json.encode({**whole, "virtual_servers": pieces}))
    await time_slice.yield_if_used()
    return encoded


def _view_probes(tally: ProbeTally) -> Iterator[ProbesView]:
    for kind, probes in tally.kinds.items():
        yield ProbesView(
            kind.value,
            probes.good,
            probes.bad,
            probes.broken,
            probes.seconds,
            tuple(probes.lengths),
            probes.silent,
        )


def view_virtual(
    virtual: VirtualServerState,
    now: float,
    table: IpvsTable | None = None,
    overrides: Overrides | None = None,
    *,
    keeps_flows: bool = False,
    is_brief: bool = False,
) -> VirtualView:
    """Return the state of one virtual server; *table* has what the kernel refuses.

    *keeps_flows* means that the kernel keeps UDP flows on a server that has left its table.
    """
    spec, pool = virtual.spec, virtual.pool
    absent = table.absent(spec) if table else {}
    replies = table.replies if table else None
    silent = replies.silent(spec) if replies else {}
    serving = _accepted(virtual, absent, now)
    steps = virtual.steps(now)
    suspects = frozenset[DestKey]().union(*virtual.suspects(now).values())
    return VirtualView(
        name=spec.name,
        services=tuple(map(str, spec.keys)),
        addresses=tuple(
            dict.fromkeys(format_address(key.address) for key in spec.keys if key.address)
        ),
        is_udp=all(key.protocol == Protocol.UDP for key in spec.keys),
        scheduler=spec.scheduler,
        quorum=_has_quorum(virtual, absent),
        for_seconds=max(0.0, now - pool.quorum_since),
        live=_live_weight(pool, absent),
        gain_at=pool.gain_at,
        lose_below=pool.lose_below,
        sorry=str(server_key(spec.sorry_server)) if spec.sorry_server else "",
        sorry_serves=serving.sorry,
        backups_serve=pool.backups_serve,
        pool=spec.pool,
        syn_proxy=spec.syn_proxy is not None,
        servers=tuple(
            _view_server(
                server,
                share,
                virtual,
                now,
                overrides,
                refused=absent.get(share.key, ""),
                silent=silent.get(share.key, ""),
                filtered_on=replies.filtered_on(server.address) if replies and silent else "",
                starting=10 * steps.get(share.key, STEPS),
                suspect=share.key in suspects,
                is_brief=is_brief,
            )
            for server, share in zip(spec.real_servers, serving.servers, strict=True)
        ),
        refused=table.refused(spec.keys) if table else (),
        override=overrides.view_of(spec, now) if overrides else None,
        blocked=virtual.why_blocked(table),
        suspends=spec.suspends,
        announce=bool(spec.vip_device),
        silent=replies is not None and replies.is_silent(spec.name),
        sticks=keeps_flows
        and ServiceFlag.ONE_PACKET not in spec.flags
        and all(key.protocol is Protocol.UDP for key in spec.keys)
        and any(server.reset_after is None for server in spec.real_servers),
    )


def _view_server(
    server: RealServerSpec,
    share: Share[DestKey],
    virtual: VirtualServerState,
    now: float,
    overrides: Overrides | None,
    *,
    refused: str,
    silent: str,
    filtered_on: str,
    starting: int,
    suspect: bool,
    is_brief: bool,
) -> ServerView:
    state = virtual.pool.servers[share.key]
    refused_at = virtual.redispatch.refused.get(share.key)
    return ServerView(
        name=str(share.key),
        up=state.up and not refused,
        serving=share.live and share.weight > 0,
        weight=share.weight,
        configured=server.weight,
        effective=state.weight,
        forward=server.forward.name,
        for_seconds=max(0.0, now - state.since),
        checks=()
        if is_brief and all(map(_passes, state.checkers))
        else _view_checks(state.checkers, now),
        override=overrides.view_server(virtual.spec, share.key, now) if overrides else None,
        upper=server.upper,
        refused=refused,
        silent=silent if state.up else "",
        starting=starting,
        backup=server.backup,
        reset_after=server.reset_after,
        refused_client=None if refused_at is None else max(0.0, now - refused_at),
        redispatch=_view_redispatch(virtual, share, now, suspect=suspect),
        filtered_on=filtered_on,
        waits=share.key in virtual.pool.waiting and state.weight > share.weight == 0,
    )


def _view_redispatch(
    virtual: VirtualServerState, share: Share[DestKey], now: float, *, suspect: bool
) -> RedispatchView | None:
    known, key = virtual.redispatch, share.key
    suspicion = known.unresponsive.get(key)
    if suspicion and suspicion.doubt is not Doubt.FAILS and not suspect:
        suspicion = None  # it answers its probes
    if not (virtual.spec.redispatch or suspicion or known.moved[key]):
        return None
    if not virtual.pool.servers[key].up:
        return RedispatchView(known.moved[key])
    if suspicion is None:
        return RedispatchView(known.moved[key], unprobed=known.unprobed.get(key, ""))
    lasts = max(0.0, now - suspicion.since)
    reason = suspicion.reason
    if suspect and not share.live:
        reason += "; it has left the table, so that its persistent clients go elsewhere"
    return RedispatchView(known.moved[key], suspect, reason, lasts)


def _passes(checker: Checker) -> bool:
    return checker.up and (checker.last is None or checker.last.ok)


def _view_checks(checkers: Iterable[Checker], now: float) -> tuple[CheckView, ...]:
    """Return the checks of a server; equal names get numbers, because metrics need unique ones."""
    seen: dict[str, int] = {}
    views = []
    for checker in checkers:
        name = str(checker.spec)
        seen[name] = seen.get(name, 0) + 1
        views.append(
            _view_check(checker, f"{name} ({seen[name]})" if seen[name] > 1 else name, now)
        )
    return tuple(views)


def _view_check(checker: Checker, name: str, now: float) -> CheckView:
    last, spec = checker.last, checker.spec
    words = last.agent.words if last and last.agent else ()
    detail = phase = reason = ""
    if last is not None and last.detail:
        phase, reason = last.phase.value, last.detail
        detail = f"{phase}: {reason}"
    elif last is not None:
        detail = f"ok, but {last.remark}" if last.remark else "ok"
    return CheckView(
        name=name,
        state=checker.state.value,
        up=checker.up,
        for_seconds=max(0.0, now - checker.since) if isfinite(checker.since) else None,
        ok=None if last is None else last.ok,
        detail=detail,
        age=max(0.0, now - checker.last_at) if isfinite(checker.last_at) else None,
        took=0.0 if last is None else last.elapsed,
        due=max(0.0, checker.due - now) if isfinite(checker.due) else None,
        failed=checker.failed,
        attempts=1 + spec.retry,
        every=spec.delay_loop,
        command=" ".join(spec.script.argv) if spec.script else "",
        cause=checker.cause,
        remedy=checker.remedy,
        said={word.word: max(0.0, time.time() - word.since) for word in words} if words else {},
        phase=phase,
        reason=reason,
        output=last.output if last else "",
        diagnosis=Diagnosis(last.cause.value) if last and last.cause else None,
        is_agent=spec.kind is CheckKind.AGENT,
    )
