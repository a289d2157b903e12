"""Render a snapshot as text for ``lvskeeper status``.

Each table shows the age of its values. If a role did not respond, its values are shown as unknown
with the reason, not as they were before.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from lvskeeper.observe.status.explain_vrrp import priority_text
from lvskeeper.observe.status.handover_text import handover_lines, order_text
from lvskeeper.observe.status.kernel_state import missing_addresses
from lvskeeper.observe.status.notes import note_lines
from lvskeeper.observe.status.override_text import silence_in_words, state_of
from lvskeeper.observe.status.peers import peer_lines
from lvskeeper.observe.status.problem_text import problem_lines, verdict
from lvskeeper.observe.status.state_age import server_age, virtual_age
from lvskeeper.observe.status.text_access import denial_table, refused_table
from lvskeeper.observe.status.text_bfd import bfd_section
from lvskeeper.observe.status.text_nodes import difference_lines, director_lines
from lvskeeper.observe.status.text_resources import resource_section
from lvskeeper.observe.status.text_table import (
    Rows,
    Section,
    StateText,
    count,
    format_age,
    in_words,
)
from lvskeeper.observe.status.virtual_names import names_of
from lvskeeper.observe.views.director import (
    CheckView,
    IpvsProcessView,
    OverrideView,
    RedispatchView,
    ServerView,
    TrafficView,
    VirtualView,
)
from lvskeeper.observe.views.role_title import role_label
from lvskeeper.observe.views.router import REPLICA, InstanceView, RouterView, TrackView
from lvskeeper.observe.views.snapshot import DaemonView, Snapshot

MAX_DENIED: Final = 20
"""Highest number of denied clients that the overview lists."""


def render_status(
    snapshot: Snapshot, now: float, *, wide: bool = False, notes: Iterable[str] = ()
) -> str:
    """Return the overview of the daemon, with *notes*, its VRRP instances and virtual servers."""
    parts = [render_head(snapshot, now, wide=wide) + "".join(f"{note}\n" for note in notes)]
    router, director = snapshot.router, snapshot.director
    if router is not None or snapshot.problem_of("router") is not None:
        parts.append(str(vrrp_section(snapshot, now, wide=wide)))
    if (resources := resource_section(snapshot, now)).rows:
        parts.append(str(resources))
    if snapshot.bfd is not None or snapshot.problem_of("bfd") is not None:
        parts.append(str(bfd_section(snapshot, now, wide=wide)))
    if director is None or director.virtual_servers or router is None:
        parts.append(str(virtual_section(snapshot, now, wide=wide)))
    if director is not None and any(map(_has_override, director.virtual_servers)):
        parts.append(str(override_section(snapshot, now, wide=wide)))
    access = (
        access_section(snapshot, now, wide=wide),
        denial_section(snapshot, now, limit=MAX_DENIED),
    )
    parts += (str(section) for section in access if section.rows)
    if director is not None and director.pools:
        parts.append(str(pool_section(snapshot, now, wide=wide)))
    parts += map(str, program_sections(snapshot, now))
    if director is not None and director.state_sync is not None:
        parts.append(str(state_sync_section(snapshot, now, wide=wide)))
    return "\n".join(parts)


def _has_override(virtual: VirtualView) -> bool:
    return next(_overrides(virtual), None) is not None


def render_head(snapshot: Snapshot, now: float, *, wide: bool = False) -> str:
    """Return the first lines: the verdict, the problems, and what operators have ordered."""
    daemon, problems = snapshot.daemon, snapshot.problems
    delay = max(0.0, now - daemon.taken)
    lines = [f"{daemon.host or 'lvskeeper'}: {verdict(snapshot, problems)}"]
    lines += problem_lines(problems, delay)
    lines += (*peer_lines(snapshot), *daemon.warnings, *note_lines(snapshot))
    if daemon.dry_run:
        lines.append("this is a dry run that changes nothing")
    if daemon.applied_age is None:
        lines.append(f"{daemon.file} is not applied yet")
    if daemon.unconfirmed is not None:
        left = format_age(max(0.0, daemon.unconfirmed - delay))
        lines.append(f"the last reload is rolled back in {left} unless confirmed")
    if snapshot.director is not None and (order := snapshot.director.handover) is not None:
        given = order_text(order, max(0.0, now - snapshot.director.taken))
        lines.append(f"{given}: announces no address")
    if (router := snapshot.router) is not None:
        lines += handover_lines(router.instances, max(0.0, now - router.taken))
    lines += difference_lines(snapshot.cluster) if snapshot.cluster else ()
    if wide:
        lines += _daemon_lines(daemon, delay)
        lines += director_lines(snapshot.cluster) if snapshot.cluster else ()
    return "\n".join(lines) + "\n"


def _daemon_lines(daemon: DaemonView, delay: float) -> Iterator[str]:
    yield f"lvskeeper {daemon.version}, pid {daemon.pid}, up {format_age(daemon.age + delay)}"
    if daemon.applied_age is not None:
        ago = format_age(daemon.applied_age + delay)
        yield f"configuration {daemon.file}, generation {daemon.generation}, applied {ago} ago"
    if daemon.reload_age is not None:
        yield f"last reload {format_age(daemon.reload_age + delay)} ago: {daemon.last_reload}"
    for role in daemon.roles:
        label = role_label(role.name)
        if role.pid is None:
            yield f"{label}: not {'running' if role.needed else 'needed'}"
        else:
            beat = format_age(role.beat_age + delay) if role.beat_age is not None else "never"
            up = format_age((role.age or 0.0) + delay)
            yield f"{label}: pid {role.pid}, up {up}, last heartbeat {beat} ago"


def _age(view: IpvsProcessView | RouterView | None, now: float) -> float | None:
    return None if view is None else max(0.0, now - view.taken)


def vrrp_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of VRRP instances."""
    router = snapshot.router
    age = _age(router, now)
    head: tuple[str, ...] = (
        "INSTANCE",
        "STATE",
        "FOR",
        "PRIORITY",
        "MASTER",
        "ADVERT",
        "ADDRESSES",
    )
    head += ("DEVICE",)
    if wide:
        head += ("KEY", "GROUP", "SENT", "RECEIVED", "REJECTED", "LATE", "WHY")
    if router is None and snapshot.problem_of("router") is None:
        return Section("VRRP", head, [], 0.0, "the configuration has no VRRP instance")
    instances = router.instances if router else ()
    rows = [_instance_row(instance, age or 0.0, wide=wide) for instance in instances]
    return Section("VRRP", head, rows, age)


def _instance_row(instance: InstanceView, delay: float, *, wide: bool) -> list[str]:
    master = instance.master and f"{instance.master} ({instance.master_priority})"
    if instance.role in {"BACKUP", REPLICA} and not master:
        master = ", ".join(f"{peer.address} ({peer.priority})" for peer in instance.advertising)
    advert = "" if instance.master_age is None else f"{format_age(instance.master_age + delay)} ago"
    row = [
        instance.name,
        instance.role,
        format_age(_plus(instance.for_seconds, delay)),
        f"{instance.priority}, impaired" if instance.impairments else str(instance.priority),
        "itself" if instance.held else master,
        advert + " (a copy)" if advert and instance.lacks_adverts else advert,
        in_words(instance.addresses, shown=4 if wide else 1),
        devices_of(instance),
    ]
    if wide:
        counters = instance.counters
        rejected = sum((counters.rejected or {}).values())
        row += [instance.key, instance.group]
        row += map(str, (counters.sent, counters.received, rejected, counters.late))
        row.append(why_instance(instance))
    return row


def devices_of(view: InstanceView | VirtualView) -> str:
    """Return the interfaces on which the kernel has the addresses of *view*."""
    if not view.addresses:
        return ""
    if view.devices is None:
        return "unknown"
    names = ", ".join(sorted(set(view.devices.values()))) or "none"
    missing = len(missing_addresses(view))
    return f"{names}, {missing} missing" if view.devices and missing else names


def why_instance(instance: InstanceView) -> str:
    """Return a short reason for the state of *instance*."""
    if instance.faults or instance.pending or instance.impairments:
        waits = [f"waits for {name}" for name in instance.pending]
        impaired = [f"impaired: {impairment}" for impairment in instance.impairments]
        return "; ".join([*instance.faults, *impaired, *waits])
    if instance.contention:
        return f"contention: {instance.contention}"
    if instance.moving or instance.handover or instance.restrained:
        restraint = f"does not take over: {instance.restrained}"
        return instance.moving or ("handed over" if instance.handover else restraint)
    if instance.fast is False:
        return "BFD does not watch the master: fail-over relies on adverts"
    if instance.waits:
        return f"waits for the rest of sync group {instance.group}"
    usual = "healthy, and no other router is master" if instance.held else instance.cause
    counted = {term.name for term in instance.terms}
    failed = ", ".join(name for name in instance.lowered_by if name not in counted)
    priority = f"priority {priority_text(instance)}"
    if failed:
        priority += f", because {failed} has failed"
    return priority if instance.terms or failed else usual


def virtual_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of virtual servers."""
    head: tuple[str, ...] = ("VIRTUAL SERVER", "STATE", "FOR", "UP", "WEIGHT", "SCHEDULER")
    head += ("DEVICE",)
    if wide:
        head += ("QUORUM AT", "LOST BELOW", "SORRY SERVER", "POOL", "COOKIES", "SERVICES")
    age = _age(snapshot.director, now)
    rows = [_virtual_row(virtual, age or 0.0, wide=wide) for virtual in _virtuals(snapshot)]
    return Section("Virtual servers", head, rows, age)


def _virtual_row(virtual: VirtualView, delay: float, *, wide: bool) -> list[str]:
    up = sum(server.up for server in virtual.servers)
    row = [
        virtual.name,
        virtual_state_text(virtual),
        format_age(_plus(virtual_age(virtual), delay)),
        f"{up}/{len(virtual.servers)}",
        str(virtual.live),
        virtual.scheduler,
        devices_of(virtual),
    ]
    if wide:
        row += [str(virtual.gain_at), str(virtual.lose_below), virtual.sorry, virtual.pool]
        row += [_cookies_of(virtual, delay), in_words(virtual.services)]
    return row


def _cookies_of(virtual: VirtualView, delay: float) -> str:
    if (cookies := virtual.cookies) is None:
        return "yes" if virtual.syn_proxy else ""
    since = format_age(cookies.for_seconds + delay)
    rate = f", limit {cookies.above}/s" if cookies.above else ""
    return f"{'yes' if cookies.on else 'no'} for {since}, {cookies.answered} SYNs{rate}"


def virtual_state_text(virtual: VirtualView) -> str:
    """Return the state of *virtual* for a table."""
    state = virtual.state.upper() if virtual.state != "up" else "up"
    if virtual.silent and virtual.state != "down":
        state = "SILENT"
    order = state_of(virtual.override) if virtual.override else ""
    return StateText.of(state, "FLOOD" if virtual.flooded else "", order)


def server_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of real servers."""
    head: tuple[str, ...] = ("REAL SERVER", "VIRTUAL SERVER", "STATE", "FOR", "WEIGHT", "METHOD")
    if wide:
        head += ("CONFIGURED", "CHECKS")
    head += ("ACTIVE", "INACTIVE", "CONNS/S")
    if wide:
        head += ("CONNS", "PKTS IN", "PKTS OUT", "BYTES IN", "BYTES OUT")
        head += ("PKTS/S IN", "PKTS/S OUT", "BYTES/S IN", "BYTES/S OUT")
    age = _age(snapshot.director, now)
    rows: Rows = [
        _server_row(server, virtual, age or 0.0, wide=wide)
        for virtual in _virtuals(snapshot)
        for server in virtual.servers
    ]
    return Section("Real servers", (*head, "WHY"), rows, age)


def override_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of overrides: drains, changed weights and disabled virtual servers."""
    head: tuple[str, ...] = ("REAL SERVER", "VIRTUAL SERVER", "STATE", "LEFT", "BY", "SINCE")
    head += ("ENDS IN", "DEADLINE IN", "REASON", "NOTE") if wide else ("REASON",)
    age = _age(snapshot.director, now)
    rows: Rows = [
        _override_row(server, virtual, override, age or 0.0, wide=wide)
        for virtual in _virtuals(snapshot)
        for server, override in _overrides(virtual)
    ]
    return Section("Overrides", head, rows, age)


def _overrides(virtual: VirtualView) -> Iterator[tuple[str, OverrideView]]:
    if virtual.override is not None:
        yield "all", virtual.override
    for server in virtual.servers:
        if server.override is not None and server.override.kind != "disable":
            yield server.name, server.override


def _override_row(
    server: str, virtual: VirtualView, override: OverrideView, delay: float, *, wide: bool
) -> list[str]:
    row = [
        server,
        virtual.name,
        state_of(override),
        ""
        if override.connections is None
        else f"{override.connections}{silence_in_words(override.silent_for or 0)}",
        override.by,
        f"{format_age(override.age + delay)} ago",
    ]
    if wide:
        row += [
            "" if left is None else format_age(max(0.0, left - delay))
            for left in (override.expires_in, override.deadline_in)
        ]
        return [*row, override.reason, override.note]
    return [*row, override.reason]


def server_state(server: ServerView) -> str:
    """Return the state of *server* for a table."""
    if server.override is not None:
        order = state_of(server.override)
        return order if server.up else StateText.of("DOWN", order)
    if server.suspect:
        return "SUSPECT"
    if server.silent:
        return "SILENT"
    if not server.up:
        return "DOWN"
    return "up" if server.serving else "idle"


def _server_row(server: ServerView, virtual: VirtualView, delay: float, *, wide: bool) -> list[str]:
    row = [
        server.name,
        virtual.name,
        server_state(server),
        format_age(_plus(server_age(server), delay)),
        str(server.weight),
        server.forward,
    ]
    if wide:
        well = sum(check.up for check in server.checks)
        row += [str(server.configured), f"{well}/{len(server.checks)}"]
    return [*row, *_traffic_cells(server.traffic, wide=wide), server_notes(server, virtual, delay)]


def server_notes(server: ServerView, virtual: VirtualView, delay: float) -> str:
    """Return why *server* is down, or gets fewer or more clients than usual."""
    notes = [why_down(server), *_redispatch_notes(server.redispatch)]
    if server.waits:
        notes.append("waits for its first check")
    if server.starting < 100:
        notes.append(f"slow start: {server.starting}%")
    if server.backup:
        notes.append("backup server")
    elif virtual.backups_serve and server.up:
        notes.append("the backup servers serve")
    if server.reset_after is not None and not server.up and not server.refused:
        left = server.reset_after - server.for_seconds - delay
        notes.append(f"clients are reset in {format_age(left)}" if left > 0 else "clients reset")
    return "; ".join(filter(None, notes))


def _redispatch_notes(view: RedispatchView | None) -> list[str]:
    if view is None:
        return []
    unprobed = f"redispatch cannot probe it: {view.unprobed}" if view.unprobed else ""
    return [view.failure, unprobed, f"{count(view.moved, 'client')} moved" if view.moved else ""]


def _traffic_cells(traffic: TrafficView | None, *, wide: bool) -> list[str]:
    if traffic is None:
        return [""] * (12 if wide else 3)
    rates = traffic
    numbers = [rates.active, rates.inactive, rates.connection_rate]
    if wide:
        numbers += [
            rates.connections,
            rates.packets_in,
            rates.packets_out,
            rates.bytes_in,
            rates.bytes_out,
        ]
        numbers += [
            rates.packet_rate_in,
            rates.packet_rate_out,
            rates.byte_rate_in,
            rates.byte_rate_out,
        ]
    return list(map(str, numbers))


def why_down(server: ServerView) -> str:
    """Return the checks that keep *server* out of service, or why the kernel refuses it."""
    if server.refused:
        return f"the kernel refuses: {server.refused}"
    if server.silent:
        return server.silent
    return "; ".join(
        ". ".join(
            filter(
                None, (f"{check.name}: {check.cause or check.detail or 'no result'}", check.remedy)
            )
        )
        for check in server.failing
    )


def check_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of checks."""
    head: tuple[str, ...] = ("CHECK", "REAL SERVER", "STATE", "FOR", "PROBED", "TOOK", "NEXT")
    head += ("VIRTUAL SERVER", "EVERY", "LAST RESULT") if wide else ("LAST RESULT",)
    age = _age(snapshot.director, now)
    rows: Rows = [
        _check_row(check, server, virtual, age or 0.0, wide=wide)
        for virtual in _virtuals(snapshot)
        for server in virtual.servers
        for check in server.checks
    ]
    instances = snapshot.router.instances if snapshot.router else ()
    tracks = {track.name: track for found in instances for track in found.tracks if track.is_check}
    delay = _age(snapshot.router, now) or 0.0
    rows = [*rows, *(_vrrp_check_row(track, delay, wide=wide) for track in tracks.values())]
    return Section("Checks", head, rows, age)


def _vrrp_check_state(track: TrackView) -> str:
    if track.is_replica:
        return "replica"
    if track.well is None:
        return "unknown"
    state = "up" if track.well else "DOWN"
    return f"unknown (counts as {state.lower()})" if track.cannot_run else state


def _vrrp_check_row(track: TrackView, delay: float, *, wide: bool) -> list[str]:
    state = _vrrp_check_state(track)
    probed = "not yet" if track.age is None else f"{format_age(track.age + delay)} ago"
    row = [f"vrrp_{track.name}", "", state, "", probed, "", ""]
    if wide:
        row += ["", ""]
    return [*row, track.failure or track.result]


def _check_row(
    check: CheckView, server: ServerView, virtual: VirtualView, delay: float, *, wide: bool
) -> list[str]:
    unknown = f"unknown (counts as {'up' if check.up else 'down'})"
    state = {"up": "up", "down": "DOWN"}.get(check.state, unknown)
    probed = f"{format_age(check.age + delay)} ago" if check.age is not None else "not yet"
    row = [
        (wide and check.command) or check.name,
        server.name,
        state,
        format_age(_plus(check.for_seconds, delay)),
        probed,
        f"{check.took * 1000:.1f} ms" if check.age is not None else "",
        "now" if check.due is None else f"in {format_age(max(0.0, check.due - delay))}",
    ]
    failed = f" ({check.failed} of {check.attempts} failures)" if check.failed else ""
    if wide:
        row += [virtual.name, format_age(check.every)]
    return [*row, check.detail + failed]


def pool_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of local-address groups and their used ports."""
    head: tuple[str, ...] = (
        "GROUP",
        "STATE",
        "CONNECTIONS",
        "BUSIEST SERVER",
        "PORTS USED",
        "PORTS",
    )
    if wide:
        head += ("SHARE OF FULLEST LIP",)
    director = snapshot.director
    rows: list[list[str]] = []
    if director:
        for pool in director.pools:
            state = "ok" if pool.state == "roomy" else pool.state
            row = [pool.name, state, str(pool.connections), pool.place, str(pool.used)]
            row.append(str(pool.capacity))
            rows.append([*row, f"{pool.share:.1%}"] if wide else row)
    empty = "no virtual server uses local addresses, or they have not been measured yet"
    return Section("Local addresses", head, rows, _age(director, now), empty)


def program_sections(snapshot: Snapshot, now: float) -> Iterator[Section]:
    """Yield the counters of the eBPF programs that are in use."""
    director = snapshot.director
    if director is None:
        return
    programs = {
        "Client addresses (TOA), packets": director.toa,
        "PROXY headers": director.proxy_headers,
        "Fast path, packets": director.fast_path,
    }
    for title, counters in programs.items():
        if counters is not None:
            head = tuple(name.replace("_", " ").upper() for name in counters)
            yield Section(title, head, [list(map(str, counters.values()))], _age(director, now))


def state_sync_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return whether a fail-over now would keep connections, with counters of both sides."""
    head: tuple[str, ...] = (
        "KEEPS", "PEER", "OWN", "FROM PEER", "BEHIND", "REFUSED", "ERRORS", "DR, TUN",
    )  # fmt: skip
    director = snapshot.director
    sync = director.state_sync if director else None
    if sync is not None and sync.copy_after:
        head += ("TOO YOUNG",)
    if wide:
        head += ("LINK", "SERVES", "SENT", "RECEIVED", "LOST", "OVERRUNS", "IPVS")
    rows: list[list[str]] = []
    if sync is not None:
        numbers = (
            sync.own, sync.from_peer, sync.behind, sync.refused, sync.errors,
            _connections_past_director(snapshot),
        )  # fmt: skip
        peer = _whether(sync.peer, "up", "silent") if sync.needs_conntrackd or sync.peer else "-"
        row = [_whether(sync.keeps), peer, *map(str, numbers)]
        if sync.copy_after:
            row.append(f"{sync.too_young} below {sync.copy_after:g} s")
        if wide:
            counts = map(str, (sync.sent, sync.received, sync.lost, sync.overruns))
            row += [sync.link, _whether(sync.active), *counts, sync.ipvs]
        rows.append([*row, "; ".join(sync.doubts)])
    return Section("State sync", (*head, "WHY NOT"), rows, _age(director, now), "not configured")


def _connections_past_director(snapshot: Snapshot) -> int:
    """Return the number of connections whose replies do not pass this machine.

    IPVS's table has them, and its sync daemon sends them to the peer.
    """
    return sum(
        server.traffic.active + server.traffic.inactive
        for virtual in _virtuals(snapshot)
        for server in virtual.servers
        if server.traffic is not None and server.forward in {"DR", "TUN"}
    )


def _whether(known: bool | None, yes: str = "yes", no: str = "no") -> str:
    if known is None:
        return "unknown"
    return yes if known else no


def _virtuals(snapshot: Snapshot) -> Iterable[VirtualView]:
    return snapshot.director.virtual_servers if snapshot.director else ()


def _plus(seconds: float | None, delay: float) -> float | None:
    return None if seconds is None else seconds + delay


def access_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of the virtual servers with access rules."""
    director = snapshot.director
    return refused_table(director.access if director else None, _age(director, now), wide=wide)


def denial_section(
    snapshot: Snapshot, now: float, *, wide: bool = False, limit: int | None = None
) -> Section:
    """Return the table of the orders of ``lvskeeper deny``; unless *wide*, *limit* of them."""
    director = snapshot.director
    view = director.access if director else None
    return denial_table(view, _age(director, now), None if wide else limit)


SECTIONS: Final[dict[str, Callable[..., Section]]] = {
    "vs": virtual_section,
    "rs": server_section,
    "vrrp": vrrp_section,
    "resources": resource_section,
    "bfd": bfd_section,
    "checks": check_section,
    "overrides": override_section,
    "access": access_section,
    "denials": denial_section,
    "lips": pool_section,
    "sync": state_sync_section,
}
"""The tables by their argument of ``lvskeeper status``."""


def is_master(snapshot: Snapshot, name: str) -> bool | None:
    """Return whether the instance or sync group *name* is MASTER; ``None`` if there is none."""
    router = snapshot.router
    if router is None:
        return None
    states = [instance.state for instance in router.instances if instance.name == name]
    states += [group.state for group in router.groups if group.name == name]
    return all(state == "MASTER" for state in states) if states else None


def is_serving(snapshot: Snapshot, name: str) -> bool | None:
    """Return whether *name* serves, even if only by its sorry server; ``None`` if unknown."""
    found = [
        virtual
        for virtual in _virtuals(snapshot)
        if name in names_of(virtual.name, virtual.services, virtual.addresses)
    ]
    return all(virtual.state != "down" for virtual in found) if found else None
