"""The metrics of virtual servers, real servers, checks, local addresses and connection sync."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from lvskeeper.observe.metrics.metric import Facts, Histogram, Kind, Metric, Sample, single
from lvskeeper.observe.status.kernel_state import placed_addresses
from lvskeeper.observe.views.director import (
    CheckView,
    CookiesView,
    PoolView,
    RedispatchView,
    ServerView,
    StateSyncView,
    TrafficView,
    VirtualView,
)

VIRTUAL_STATES: Final = ("up", "weak", "sorry", "down")


def _virtuals(facts: Facts) -> tuple[VirtualView, ...]:
    return facts.snapshot.director.virtual_servers if facts.snapshot.director else ()


def _virtual(name: str, text: str, value: Callable[[VirtualView], float]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        return (((virtual.name,), float(value(virtual))) for virtual in _virtuals(facts))

    return Metric(f"lvskeeper_virtual_server_{name}", text, ("virtual_server",), read)


def _of_cookies(
    name: str, text: str, value: Callable[[CookiesView], float], kind: Kind = Kind.GAUGE
) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        return (
            ((virtual.name,), float(value(virtual.cookies)))
            for virtual in _virtuals(facts)
            if virtual.cookies
        )

    return Metric(f"lvskeeper_virtual_server_{name}", text, ("virtual_server",), read, kind)


def _server(name: str, text: str, value: Callable[[ServerView], float]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        for virtual in _virtuals(facts):
            for server in virtual.servers:
                yield (virtual.name, server.name), float(value(server))

    labels = ("virtual_server", "real_server")
    return Metric(f"lvskeeper_real_server_{name}", text, labels, read)


def _of_redispatch(
    name: str, text: str, value: Callable[[RedispatchView], float], kind: Kind = Kind.GAUGE
) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        for virtual in _virtuals(facts):
            for server in virtual.servers:
                if server.redispatch is not None:
                    yield (virtual.name, server.name), float(value(server.redispatch))

    labels = ("virtual_server", "real_server")
    return Metric(f"lvskeeper_real_server_{name}", text, labels, read, kind)


def _traffic(name: str, text: str, values: Mapping[str, Callable[[TrafficView], int]]) -> Metric:
    """Return a counter of the traffic to real servers (``in``) and from them (``out``)."""

    def read(facts: Facts) -> Iterable[Sample]:
        for virtual in _virtuals(facts):
            for server in virtual.servers:
                if server.traffic is None:
                    continue
                names = virtual.name, server.name
                for direction, value in values.items():
                    yield (*names, direction) if direction else names, float(value(server.traffic))

    labels = ("virtual_server", "real_server", *(("direction",) if "" not in values else ()))
    return Metric(f"lvskeeper_real_server_{name}_total", text, labels, read, Kind.COUNTER)


def _failing(facts: Facts) -> Iterable[Sample]:
    for virtual in _virtuals(facts):
        for server in virtual.servers:
            for check in server.failing:
                # Only the failed step: with the full error text, each different error would be a
                # new series.
                phase = check.phase if check.ok is False else "no result"
                yield (virtual.name, server.name, check.name, phase), 1.0


def _orders(facts: Facts) -> Iterable[Sample]:
    for virtual in _virtuals(facts):
        for server in virtual.servers:
            if (order := server.override) is not None:
                yield (virtual.name, server.name, order.kind, str(order.weight)), order.age


def _addresses(facts: Facts) -> Iterable[Sample]:
    for virtual in _virtuals(facts):
        for address, device in placed_addresses(virtual):
            yield (virtual.name, address, device), float(bool(device))


def _check(name: str, text: str, value: Callable[[CheckView], float | None]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        for virtual in _virtuals(facts):
            for server in virtual.servers:
                for check in server.checks:
                    if (found := value(check)) is not None:
                        yield (virtual.name, server.name, check.name), float(found)

    labels = ("virtual_server", "real_server", "check")
    return Metric(f"lvskeeper_check_{name}", text, labels, read)


def _pool(name: str, text: str, value: Callable[[PoolView], float]) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        director = facts.snapshot.director
        pools = director.pools if director else ()
        return (((pool.name,), float(value(pool))) for pool in pools)

    return Metric(f"lvskeeper_local_addresses_{name}", text, ("group",), read)


def _sync(
    name: str,
    text: str,
    value: Callable[[StateSyncView], float | None],
    kind: Kind = Kind.GAUGE,
) -> Metric:
    def read(facts: Facts) -> Iterable[Sample]:
        director = facts.snapshot.director
        sync = director.state_sync if director else None
        return single(value(sync)) if sync else ()

    return Metric(f"lvskeeper_state_sync_{name}", text, (), read, kind)


def _states(facts: Facts) -> Iterable[Sample]:
    for virtual in _virtuals(facts):
        for state in VIRTUAL_STATES:
            yield (virtual.name, state), float(virtual.state == state)


def _refused(facts: Facts) -> Iterable[Sample]:
    return (((virtual.name,), float(len(virtual.refused))) for virtual in _virtuals(facts))


def _connections(facts: Facts) -> Iterable[Sample]:
    names = {service: virtual.name for virtual in _virtuals(facts) for service in virtual.services}
    if facts.traffic:
        for backend in facts.traffic.backends:
            service = (
                f"fwmark {int(backend.mark, 16)}"
                if backend.mark
                else _endpoint(backend.address, backend.port)
            )
            labels = (
                backend.protocol.lower(),
                service,
                _endpoint(backend.server, backend.server_port),
            )
            of_mark = f"{service} inet6" if ":" in backend.server else service
            name = names.get(of_mark if backend.mark else f"{labels[0]} {service}", "")
            yield (*labels, "active", name), float(backend.active)
            yield (*labels, "inactive", name), float(backend.inactive)


def _endpoint(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def _probes(facts: Facts) -> Iterable[Sample]:
    if facts.snapshot.director:
        for probes in facts.snapshot.director.probes:
            yield (probes.kind, "good"), float(probes.good)
            yield (probes.kind, "bad"), float(probes.bad)
            yield (probes.kind, "broken"), float(probes.broken)
            if probes.silent:
                yield (probes.kind, "silent"), float(probes.silent)


def _lengths(facts: Facts) -> Iterable[Sample]:
    if facts.snapshot.director:
        for probes in facts.snapshot.director.probes:
            yield (probes.kind,), Histogram(probes.lengths, probes.seconds)


def _counters(field: str, facts: Facts) -> Iterable[Sample]:
    """Yield the counters in one *field* of the IPVS process's view."""
    director = facts.snapshot.director
    for name, value in ((director and getattr(director, field)) or {}).items():
        yield (name,), float(value)


def _number(field: str, facts: Facts) -> Iterable[Sample]:
    """Yield the number in one *field* of the IPVS process's view."""
    director = facts.snapshot.director
    return single(getattr(director, field) if director else None)


def _starting(facts: Facts) -> Iterable[Sample]:
    for virtual in _virtuals(facts):
        for server in virtual.servers:
            if server.starting < 100:
                yield (virtual.name, server.name), server.starting / 100


SERVICE_METRICS: Final = (
    Metric(
        "lvskeeper_virtual_server_state",
        "1 for the current state of the virtual server, 0 for the others. The states are up, weak "
        "(no quorum and no sorry server), sorry (only the sorry server serves) and down.",
        ("virtual_server", "state"),
        _states,
    ),
    _virtual(
        "silent",
        "1 if no client gets a reply, although packets of clients are forwarded; otherwise 0.",
        lambda virtual: virtual.silent,
    ),
    _virtual("quorum", "1 if the quorum is reached, otherwise 0.", lambda virtual: virtual.quorum),
    _virtual(
        "backups_serve", "1 if its backup servers serve.", lambda virtual: virtual.backups_serve
    ),
    _virtual(
        "live_weight", "Total weight of the real servers that are up.", lambda virtual: virtual.live
    ),
    _virtual(
        "quorum_gained_at",
        "Live weight at which the quorum is reached.",
        lambda virtual: virtual.gain_at,
    ),
    _virtual(
        "quorum_lost_below",
        "Live weight below which the quorum is lost.",
        lambda virtual: virtual.lose_below,
    ),
    _virtual("real_servers", "Configured real servers.", lambda virtual: len(virtual.servers)),
    _virtual(
        "real_servers_up",
        "Real servers that are up.",
        lambda virtual: sum(s.up for s in virtual.servers),
    ),
    Metric(
        "lvskeeper_virtual_server_refused",
        "Changes of its services and real servers that the kernel currently refuses.",
        ("virtual_server",),
        _refused,
    ),
    Metric(
        "lvskeeper_virtual_server_address",
        "1 if the address is on the device, 0 if it is not on this machine.",
        ("virtual_server", "address", "device"),
        _addresses,
    ),
    _server(
        "up",
        "1 if the real server passes all its checks and the kernel accepts it, otherwise 0.",
        lambda server: server.up,
    ),
    _server(
        "serving",
        "1 if the real server receives new connections, otherwise 0.",
        lambda server: server.serving,
    ),
    Metric(
        "lvskeeper_real_server_order_age_seconds",
        "Seconds since an operator's `drain`, `disable` or `weight`; absent without an order. "
        "`weight` is 0 if the order keeps new clients away.",
        ("virtual_server", "real_server", "order", "weight"),
        _orders,
    ),
    _server(
        "silent",
        "1 if clients of the real server get no reply although it is up, otherwise 0.",
        lambda server: bool(server.silent),
    ),
    _of_redispatch(
        "suspect",
        "1 if the real server has weight 0 because it fails its probes. Otherwise 0, or absent "
        "unless `redispatch` is written.",
        lambda view: view.suspect,
    ),
    _of_redispatch(
        "moved_clients_total",
        "New connections that `redispatch` has moved from the real server to another one.",
        lambda view: view.moved,
        Kind.COUNTER,
    ),
    _server("weight", "Weight in the kernel's IPVS table.", lambda server: server.weight),
    Metric(
        "lvskeeper_real_server_slow_start_ratio",
        "Part of its share that the real server gets (0 to 1); only during its `slow_start`.",
        ("virtual_server", "real_server"),
        _starting,
    ),
    _server(
        "state_age_seconds",
        "Seconds since the real server went up or down.",
        lambda server: server.for_seconds,
    ),
    Metric(
        "lvskeeper_real_server_connections",
        "Open connections of each real server, from the kernel's table; a virtual server with a "
        "group has several services there. Incomplete if several network namespaces have services.",
        ("protocol", "service", "real_server", "state", "virtual_server"),
        _connections,
    ),
    _traffic(
        "new_connections",
        "Connections that the kernel forwarded to the real server.",
        {"": lambda traffic: traffic.connections},
    ),
    _traffic(
        "packets",
        "Packets to the real server (in) and from it (out). With DR and TUN, out is always 0.",
        {"in": lambda traffic: traffic.packets_in, "out": lambda traffic: traffic.packets_out},
    ),
    _traffic(
        "bytes",
        "Bytes to the real server (in) and from it (out). With DR and TUN, out is always 0.",
        {"in": lambda traffic: traffic.bytes_in, "out": lambda traffic: traffic.bytes_out},
    ),
    Metric(
        "lvskeeper_check_failing",
        "1 for each failing check that keeps its real server out of service; `phase` is the failed"
        " step.",
        ("virtual_server", "real_server", "check", "phase"),
        _failing,
    ),
    _check("up", "1 if the check considers its server up, otherwise 0.", lambda check: check.up),
    _check("age_seconds", "Seconds since the last probe ended.", lambda check: check.age),
    _check(
        "duration_seconds",
        "Duration of the last probe in seconds.",
        lambda check: check.took if check.age is not None else None,
    ),
    Metric(
        "lvskeeper_probes_total",
        "Probes by type of check and result. broken: the director could not send the probe. "
        "silent: neither a response nor an error arrived.",
        ("kind", "result"),
        _probes,
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_probe_duration_seconds",
        "Duration of the probes in seconds, by type of check.",
        ("kind",),
        _lengths,
        Kind.HISTOGRAM,
    ),
    Metric(
        "lvskeeper_refusal_checks_total",
        "How often a real server was probed at once because it had refused a client.",
        (),
        partial(_number, "refusal_checks"),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_reset_clients_total",
        "Connections that lvskeeper has ended, because their real server had failed or left.",
        (),
        partial(_number, "reset_clients"),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_repairs_total",
        "Repairs of the kernel's IPVS table after another program had changed it.",
        (),
        partial(_number, "repairs"),
        Kind.COUNTER,
    ),
    _pool(
        "connections",
        "Open connections through the local-address group.",
        lambda pool: pool.connections,
    ),
    _pool(
        "used_ratio",
        "Highest share of used ports of a local address toward one real server (0 to 1).",
        lambda pool: pool.share,
    ),
    Metric(
        "lvskeeper_conntrack_entries",
        "Connections in the connection-tracking table.",
        (),
        partial(_number, "conntrack_entries"),
    ),
    Metric(
        "lvskeeper_conntrack_limit",
        "Size limit of the connection-tracking table.",
        (),
        partial(_number, "conntrack_limit"),
    ),
    _of_cookies(
        "syn_cookies",
        "1 if its clients get SYN cookies now, otherwise 0.",
        lambda cookies: cookies.on,
    ),
    _of_cookies(
        "syn_cookies_age_seconds",
        "Seconds since its SYN cookies were switched on or off.",
        lambda cookies: cookies.for_seconds,
    ),
    _of_cookies(
        "syns_answered_total",
        "SYNs that got a cookie.",
        lambda cookies: cookies.answered,
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_syn_cookies_total",
        "The kernel's counters of SYN cookies, by the kernel's names.",
        ("counter",),
        partial(_counters, "syn_cookies"),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_toa_packets_total",
        "Packets to real servers with `toa`, while a connection opens: with the client's address "
        "(`inserted`), without it by reason, and with an address that a client forged.",
        ("result",),
        partial(_counters, "toa"),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_proxy_headers_total",
        "Headers of `proxy_protocol`: `sent` for a connection, `repeated` after a loss, and "
        "`missing` for a connection that connection tracking does not know.",
        ("result",),
        partial(_counters, "proxy_headers"),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_fast_path_packets_total",
        "Packets that `fast_path` has `forwarded`, those from which it has `learnt` a flow, and "
        "samples of those that it leaves to the kernel, by reason.",
        ("result",),
        partial(_counters, "fast_path"),
        Kind.COUNTER,
    ),
    _sync("keeps", "1 if a fail-over now would keep connections.", lambda sync: sync.keeps),
    _sync("peer_up", "1 if the peer's conntrackd responds.", lambda sync: sync.peer),
    _sync("running", "1 if the local conntrackd responds.", lambda sync: sync.running),
    _sync("behind", "Sent messages that the peer has not acknowledged.", lambda sync: sync.behind),
    _sync("own_connections", "Connections sent to the peer.", lambda sync: sync.own),
    _sync("peer_connections", "Connections received from the peer.", lambda sync: sync.from_peer),
    _sync(
        "refused_total",
        "Received connections that the kernel refused.",
        lambda sync: sync.refused,
        Kind.COUNTER,
    ),
    _sync("errors_total", "Send and receive errors.", lambda sync: sync.errors, Kind.COUNTER),
    _sync(
        "overruns_total",
        "Times that the kernel's events came too fast for conntrackd.",
        lambda sync: sync.overruns,
        Kind.COUNTER,
    ),
)
