"""The KEEPALIVED-MIB's tables of virtual servers, their groups and their real servers."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple, final

from msgspec.structs import astuple

from lvskeeper.core.ipvs.kernel_info import Counters, DestinationStats, ServiceStats
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol, ServiceFlag, ServiceKey
from lvskeeper.core.snmp.tables import Column, Columns, Filled, Table, numbered
from lvskeeper.core.snmp.values import (
    Oid,
    Value,
    counter,
    counter64,
    gauge,
    integer,
    octets,
    text,
    truth,
)
from lvskeeper.daemon.snmp.common import KEEPALIVED, NO, address_type, command
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.daemon.specs.snmp import Member, SnmpSpec, VirtualSettings, Written
from lvskeeper.observe.views.director import IpvsProcessView, ServerView, VirtualView

CHECK: Final = (*KEEPALIVED, 3)
FWMARK, ADDRESS, GROUP = 1, 2, 3
_SCHEDULERS: Final = (
    "rr", "wrr", "lc", "wlc", "lblc", "lblcr", "dh", "sh", "sed", "nq", "fo", "ovf", "mh", "twos",
)  # fmt: skip
_METHODS: Final = {Forward.NAT: 1, Forward.FULLNAT: 1, Forward.DR: 2, Forward.TUN: 3}
_PROTOCOLS: Final = {Protocol.TCP: 1, Protocol.UDP: 2, Protocol.SCTP: 3}
_TUNNELS: Final = ("ipip", "gue", "gre")
_CHECKSUMS: Final = ("nocsum", "csum", "remcsum")
_MICRO: Final = 1_000_000

type Traffic = Mapping[ServiceKey, ServiceStats]


@final
class Virtual(NamedTuple):
    """A virtual server."""

    spec: VirtualServerSpec
    settings: VirtualSettings
    view: VirtualView
    counters: Counters
    up: int
    """Number of its real servers that are up."""
    quorum: bool

    @property
    def kind(self) -> int:
        """Its virtualServerType."""
        if self.settings.group:
            return GROUP
        return FWMARK if self.spec.keys[0].fwmark else ADDRESS


@final
class Real(NamedTuple):
    """A real server; the sorry server has no view."""

    spec: RealServerSpec
    written: Written
    view: ServerView | None
    up: bool
    counters: Counters = Counters()
    connections: tuple[int, ...] = (0, 0, 0)
    """Active, inactive and persistent connections."""


_RATES: Final = {
    "Cps": "connection_rate", "InPPS": "packet_rate_in", "OutPPS": "packet_rate_out",
    "InBPS": "byte_rate_in", "OutBPS": "byte_rate_out",
}  # fmt: skip


def _traffic[Counted: Virtual | Real](
    _row: type[Counted], conns: int, totals: int, wide: int
) -> Columns[Counted]:
    """Return the columns of the kernel's counters; each argument numbers the first of a run."""

    def cell(kind: Callable[[int], Value | None], name: str) -> Callable[[Counted], Value | None]:
        read = attrgetter(f"counters.{name}")
        return lambda row: kind(read(row))

    def low(number: int) -> Value | None:
        return gauge(number % 2**32)

    def high(number: int) -> Value | None:
        return gauge(number >> 32)

    first: list[Column[Counted]] = [
        ("StatsInPkts", cell(counter, "packets_in")),
        ("StatsOutPkts", cell(counter, "packets_out")),
        ("StatsInBytes", cell(counter64, "bytes_in")),
        ("StatsOutBytes", cell(counter64, "bytes_out")),
        *((f"Rate{label}", cell(gauge, name)) for label, name in _RATES.items()),
    ]
    second: list[Column[Counted]] = [
        ("StatsConns64", cell(counter64, "connections")),
        ("StatsInPkts64", cell(counter64, "packets_in")),
        ("StatsOutPkts64", cell(counter64, "packets_out")),
        *(
            (f"Rate{label}{half}", cell(kind, name))
            for label, name in _RATES.items()
            for half, kind in (("Low", low), ("High", high))
        ),
    ]
    runs = (*enumerate(first, totals), *enumerate(second, wide))
    return {conns: ("StatsConns", cell(low, "connections")), **dict(runs)}


def _flag(flag: ServiceFlag) -> Callable[[Virtual], Value | None]:
    return lambda row: truth(row.spec.flags & flag)


def _scheduler(row: Virtual) -> int:
    name = row.spec.scheduler
    return _SCHEDULERS.index(name) + 1 if name in _SCHEDULERS else 99


def _netmask(row: Virtual) -> bytes | None:
    if row.spec.keys[0].family is Family.INET6:
        return None
    return ((1 << 32) - (1 << (32 - min(row.spec.prefix, 32)))).to_bytes(4)


def _tunnel(forward: Forward, kind: int, port: int, checksum: int) -> Sequence[Value | None]:
    """Return type, port and checksum, as far as this *kind* of tunnel has them."""
    if forward is not Forward.TUN:
        return None, None, None
    port_value = gauge(port) if _TUNNELS[kind] == "gue" else None
    return integer(kind + 1), port_value, integer(checksum + 1) if kind else None


def _virtual_tunnel(row: Virtual) -> Sequence[Value | None]:
    kind, port, checksum = row.settings.tunnel
    return _tunnel(row.settings.forward, _TUNNELS.index(kind), port, _CHECKSUMS.index(checksum))


def _real_tunnel(row: Real) -> Sequence[Value | None]:
    tunnel = row.spec.tunnel
    return _tunnel(row.spec.forward, tunnel.kind, tunnel.port, tunnel.flags)


def _weight(view: ServerView) -> int | None:
    return view.override.weight if view.override else view.effective


def _is_range(member: Member) -> bool:
    return member.first != member.last


def _member_type(member: Member) -> int:
    """Return its virtualServerGroupMemberType: fwmark(1), ip(2) or iprange(3)."""
    if member.fwmark:
        return 1
    return 3 if _is_range(member) else 2


# fmt: off
GROUPS: Final = Table[str]("virtualServerGroup", (*CHECK, 1, 1), {2: ("Name", text)})
MEMBERS: Final = Table[Member]("virtualServerGroupMember", (*CHECK, 2, 1), {
    2: ("Type", lambda row: integer(_member_type(row))),
    3: ("FwMark", lambda row: gauge(row.fwmark or None)),
    4: ("AddrType", lambda row: address_type(row.first)),
    5: ("Address", lambda row: None if _is_range(row) else octets(row.first)),
    6: ("Addr1", lambda row: octets(row.first) if _is_range(row) else None),
    7: ("Addr2", lambda row: octets(row.last) if _is_range(row) else None),
    8: ("Port", lambda row: None if row.fwmark else gauge(row.port)),
})
VIRTUALS: Final = Table[Virtual]("virtualServer", (*CHECK, 3, 1), _traffic(Virtual, 27, 28, 38) | {
    2: ("Type", lambda row: integer(row.kind)),
    3: ("NameOfGroup", lambda row: text(row.settings.group)),
    4: ("FwMark", lambda row: gauge(row.spec.keys[0].fwmark) if row.kind == FWMARK else None),
    5: ("AddrType", lambda row: integer(2 if row.spec.keys[0].family is Family.INET6 else 1)),
    6: ("Address", lambda row: octets(row.spec.keys[0].address) if row.kind == ADDRESS else None),
    7: ("Port", lambda row: gauge(row.spec.keys[0].port) if row.kind == ADDRESS else None),
    8: ("Protocol",
        lambda row: None if row.kind == FWMARK else integer(_PROTOCOLS[row.spec.keys[0].protocol])),
    9: ("LoadBalancingAlgo", lambda row: integer(_scheduler(row))),
    10: ("LoadBalancingKind", lambda row: integer(_METHODS[row.settings.forward])),
    11: ("Status", lambda row: truth(not row.view.refused and not row.view.blocked)),
    12: ("VirtualHost", lambda row: text(row.settings.written.virtualhost)),
    13: ("Persist", lambda row: truth(row.spec.persistence)),
    14: ("PersistTimeout", lambda row: gauge(row.spec.persistence or None)),
    15: ("PersistGranularity", lambda row: octets(_netmask(row))),
    16: ("DelayLoop", lambda row: gauge(row.settings.written.delay_loop)),
    17: ("HaSuspend", lambda row: truth(row.spec.suspends)),
    18: ("Alpha", lambda row: truth(row.spec.alpha)),
    19: ("Omega", lambda row: truth(row.spec.omega)),
    20: ("RealServersTotal", lambda row: gauge(len(row.spec.real_servers))),
    21: ("RealServersUp", lambda row: gauge(row.up)),
    22: ("Quorum", lambda row: gauge(row.spec.quorum.quorum)),
    23: ("QuorumStatus", lambda row: truth(row.quorum)),
    24: ("QuorumUp", lambda row: command(row.spec.quorum_up)),
    25: ("QuorumDown", lambda row: command(row.spec.quorum_down)),
    26: ("Hysteresis", lambda row: gauge(row.spec.quorum.hysteresis)),
    37: ("OPS", _flag(ServiceFlag.ONE_PACKET)),
    51: ("PersistGranularity6", lambda row: None if _netmask(row) else gauge(row.spec.prefix)),
    52: ("Hashed", lambda _: NO),
    53: ("SHFallback", _flag(ServiceFlag.SCHED_1)),
    54: ("SHPort", _flag(ServiceFlag.SCHED_2)),
    55: ("Sched3", _flag(ServiceFlag.SCHED_3)),
    56: ("ActionWhenDown", lambda row: truth(not row.settings.inhibit)),
    57: ("Retry", lambda row: gauge(row.settings.written.retry)),
    58: ("DelayBeforeRetry", lambda row: gauge(row.settings.written.delay_before_retry)),
    59: ("Warmup", lambda row: gauge(row.settings.written.warmup)),
    60: ("Weight", lambda row: integer(row.settings.weight)),
    61: ("SmtpAlert", lambda row: truth(row.spec.mail)),
    62: ("MHFallback", _flag(ServiceFlag.SCHED_1)),
    63: ("MHPort", _flag(ServiceFlag.SCHED_2)),
    64: ("DelayLoopUsec", lambda row: gauge(row.settings.written.delay_loop * _MICRO)),
    65: ("DelayBeforeRetrUsec",
         lambda row: gauge(row.settings.written.delay_before_retry * _MICRO)),
    66: ("WarmupUsec", lambda row: gauge(row.settings.written.warmup * _MICRO)),
    67: ("ConnTimeoutUsec", lambda row: gauge(row.settings.written.connect_timeout * _MICRO)),
    68: ("TunnelType", lambda row: _virtual_tunnel(row)[0]),
    69: ("TunnelPort", lambda row: _virtual_tunnel(row)[1]),
    70: ("TunnelCsum", lambda row: _virtual_tunnel(row)[2]),
    71: ("Name", lambda row: text(row.settings.written.name)),
})
REALS: Final = Table[Real]("realServer", (*CHECK, 4, 1), _traffic(Real, 14, 18, 27) | {
    2: ("Type", lambda row: truth(row.view)),
    3: ("AddrType", lambda row: address_type(row.spec.address)),
    4: ("Address", lambda row: octets(row.spec.address)),
    5: ("Port", lambda row: gauge(row.spec.port)),
    6: ("Status", lambda row: truth(row.up) if row.view else None),
    7: ("Weight", lambda row: integer(_weight(row.view)) if row.view else None),
    8: ("UpperConnectionLimit", lambda row: gauge(row.spec.upper or None)),
    9: ("LowerConnectionLimit", lambda row: gauge(row.spec.lower or None)),
    10: ("ActionWhenDown",
         lambda row: truth(not row.spec.inhibit_on_failure) if row.view else None),
    11: ("NotifyUp", lambda row: command(row.spec.notify_up)),
    12: ("NotifyDown", lambda row: command(row.spec.notify_down)),
    13: ("FailedChecks", lambda row: gauge(len(list(row.view.failing))) if row.view else None),
    15: ("StatsActiveConns", lambda row: gauge(row.connections[0])),
    16: ("StatsInactiveConns", lambda row: gauge(row.connections[1])),
    17: ("StatsPersistentConns", lambda row: gauge(row.connections[2])),
    40: ("ForwardingMethod", lambda row: integer(_METHODS[row.spec.forward])),
    41: ("VirtualHost", lambda row: text(row.written.virtualhost)),
    42: ("Alpha", lambda row: truth(row.spec.alpha)),
    43: ("Retry", lambda row: gauge(row.written.retry)),
    44: ("DelayBeforeRetry", lambda row: gauge(row.written.delay_before_retry)),
    45: ("Warmup", lambda row: gauge(row.written.warmup)),
    46: ("DelayLoop", lambda row: gauge(row.written.delay_loop)),
    # keepalived's MIB file swaps these two columns, compared with what keepalived serves.
    47: ("SmtpAlert", lambda row: truth(row.spec.mail)),
    48: ("DelayBeforeRetryUsec", lambda row: gauge(row.written.delay_before_retry * _MICRO)),
    49: ("WarmupUsec", lambda row: gauge(row.written.warmup * _MICRO)),
    50: ("DelayLoopUsec", lambda row: gauge(row.written.delay_loop * _MICRO)),
    51: ("ConnTimeoutUsec", lambda row: gauge(row.written.connect_timeout * _MICRO)),
    52: ("TunnelType", lambda row: _real_tunnel(row)[0]),
    53: ("TunnelPort", lambda row: _real_tunnel(row)[1]),
    54: ("TunnelCsum", lambda row: _real_tunnel(row)[2]),
    55: ("Name", lambda row: text(row.written.name)),
})
# fmt: on


def virtuals_of(
    snmp: SnmpSpec, spec: DirectorSpec, view: IpvsProcessView, traffic: Traffic
) -> list[Virtual]:
    """Return the virtual servers in the order of the file."""
    views = {virtual.name: virtual for virtual in view.virtual_servers}
    return [
        Virtual(
            virtual,
            settings,
            seen,
            _total([traffic[key].counters for key in virtual.keys if key in traffic]),
            sum(server.up for server in seen.servers),
            seen.quorum,
        )
        for virtual, settings in zip(spec.virtual_servers, snmp.virtual_servers, strict=True)
        if (seen := views.get(virtual.name))
    ]


def reals_of(virtual: Virtual, traffic: Traffic) -> Iterator[Real]:
    """Yield the real servers as keepalived numbers them: the sorry server comes first."""
    tables = [
        (key, {stats.key: stats for stats in traffic[key].destinations})
        for key in virtual.spec.keys
        if key in traffic
    ]

    def real(spec: RealServerSpec, written: Written, view: ServerView | None) -> Real:
        found = [stats for key, table in tables if (stats := table.get(spec.key_in(key)))]
        counters = _total([stats.counters for stats in found])
        return Real(spec, written, view, view is not None and view.up, counters, _open(found))

    if virtual.spec.sorry_server is not None:
        yield real(virtual.spec.sorry_server, Written(delay_loop=0, connect_timeout=0), None)
    views = {server.name: server for server in virtual.view.servers}
    for spec, written in zip(virtual.spec.real_servers, virtual.settings.servers, strict=True):
        if view := views.get(str(DestKey(spec.address, spec.port))):
            yield real(spec, written, view)


def lvs_tables(snmp: SnmpSpec, virtuals: Sequence[Virtual], traffic: Traffic) -> Iterator[Filled]:
    """Yield the tables with their rows."""
    yield GROUPS.filled(numbered(snmp.groups))
    members: dict[Oid, Member] = {}
    for index, group in numbered(snmp.groups.values()).items():
        members |= numbered(group, index)
    yield MEMBERS.filled(members)
    yield VIRTUALS.filled(numbered(virtuals))
    reals: dict[Oid, Real] = {}
    for index, virtual in numbered(virtuals).items():
        reals |= numbered(reals_of(virtual, traffic), index)
    yield REALS.filled(reals)


def _total(counters: Sequence[Counters]) -> Counters:
    """Return the sum for the services of a group."""
    if len(counters) == 1:
        return counters[0]
    return Counters(*map(sum, zip(*map(astuple, counters), strict=True)))


def _open(found: Sequence[DestinationStats]) -> tuple[int, ...]:
    counts = [(stats.active, stats.inactive, stats.persistent) for stats in found]
    return tuple(map(sum, zip((0, 0, 0), *counts, strict=True)))
