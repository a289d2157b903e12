"""The VRRP-MIB of RFC 2787 and the VRRPV3-MIB of RFC 6527, indexed as keepalived indexes them."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from lvskeeper.core.snmp.tables import Filled, Table
from lvskeeper.core.snmp.values import (
    Oid,
    Value,
    counter,
    counter64,
    gauge,
    integer,
    ip_address,
    octets,
    ticks,
    truth,
)
from lvskeeper.core.vrrp.states import Cause
from lvskeeper.core.vrrp.wire.packet_verdict import RejectKind
from lvskeeper.daemon.snmp.common import YES
from lvskeeper.daemon.snmp.vrrp_rows import Instance
from lvskeeper.observe.status.keepalived_counters import stats_of

RFC_2787: Final = (1, 3, 6, 1, 2, 1, 68)
RFC_6527: Final = (1, 3, 6, 1, 2, 1, 207)
_STATES: Final = {"BACKUP": 2, "MASTER": 3}
PREEMPTION: Final = Cause.PREEMPTION.value
_REASONS: Final = {
    PREEMPTION: 1, Cause.PRIORITY_ZERO.value: 1, Cause.SILENCE.value: 3, Cause.NO_BFD.value: 3,
}  # fmt: skip
"""The reasons priority (1) and masterNoResponse (3), as in keepalived; any other cause is 2."""

type _Kind = Callable[[int], Value]
type _All = Sequence[Instance]


def _stat(kind: _Kind, name: str) -> Callable[[Instance], Value]:
    return lambda row: kind(stats_of(row.view)[name])


def _rejected(kind: _Kind, why: RejectKind) -> Callable[[_All], Value]:
    return lambda rows: kind(
        sum((instance.view.counters.rejected or {}).get(why, 0) for instance in rows)
    )


def _state(row: Instance) -> Value | None:
    return integer(_STATES.get(row.view.state, 1))


def _mac(row: Instance) -> Value | None:
    return octets(row.links.macs.get(row.device))


def _up_since(row: Instance) -> Value:
    """Return a TimeStamp; it is 0 for a time before the start of snmpd (RFC 2579)."""
    up = row.view.up_seconds
    return ticks(0 if up is None else max(0.0, row.taken - up))


def _reason(row: Instance) -> Value | None:
    cause = row.won or (row.view.cause if row.view.state == "MASTER" else "")
    return integer(_REASONS.get(cause, 2) if cause else 0)


# fmt: off
NODE: Final = Table[bool]("vrrp", (*RFC_2787, 1), {
    1: ("NodeVersion", lambda _: integer(2)),
    2: ("NotificationCntl", truth),
})
OPERATIONS_2: Final = Table[Instance]("vrrpOper", (*RFC_2787, 1, 3, 1), {
    2: ("VirtualMacAddr", _mac),
    3: ("State", _state),
    4: ("AdminState", lambda _: YES),
    5: ("Priority", lambda row: integer(row.view.base)),
    6: ("IpAddrCount", lambda row: integer(len(row.config.spec.addresses))),
    7: ("MasterIpAddr", lambda row: ip_address(row.master)),
    8: ("PrimaryIpAddr", lambda row: ip_address(row.source)),
    9: ("AuthType", lambda row: integer(row.config.rules.auth.kind + 1)),
    11: ("AdvertisementInterval", lambda row: integer(int(row.config.spec.interval))),
    12: ("PreemptMode", lambda row: truth(row.view.preempt)),
    13: ("VirtualRouterUpTime", _up_since),
    14: ("Protocol", lambda _: integer(1)),
    15: ("RowStatus", lambda _: YES),
})
ADDRESSES_2: Final = Table[bool]("vrrpAssoIpAddr", (*RFC_2787, 1, 4, 1), {2: ("RowStatus", truth)})
ERRORS_2: Final = Table[_All]("vrrpRouter", (*RFC_2787, 2), {
    1: ("ChecksumErrors", _rejected(counter, RejectKind.CHECKSUM)),
    2: ("VersionErrors", _rejected(counter, RejectKind.VERSION)),
    3: ("VrIdErrors", _rejected(counter, RejectKind.VRID)),
})
STATISTICS_2: Final = Table[Instance]("vrrpStats", (*RFC_2787, 2, 4, 1), {
    1: ("BecomeMaster", _stat(counter, "become_master")),
    2: ("AdvertiseRcvd", _stat(counter, "advert_rcvd")),
    3: ("AdvertiseIntervalErrors", _stat(counter, "advert_interval_err")),
    4: ("AuthFailures", _stat(counter, "auth_failure")),
    5: ("IpTtlErrors", _stat(counter, "ip_ttl_err")),
    6: ("PriorityZeroPktsRcvd", _stat(counter, "pri_zero_rcvd")),
    7: ("PriorityZeroPktsSent", _stat(counter, "pri_zero_sent")),
    8: ("InvalidTypePktsRcvd", _stat(counter, "invalid_type_rcvd")),
    9: ("AddressListErrors", _stat(counter, "addr_list_err")),
    10: ("InvalidAuthType", _stat(counter, "invalid_authtype")),
    11: ("AuthTypeMismatch", _stat(counter, "authtype_mismatch")),
    12: ("PacketLengthErrors", _stat(counter, "packet_len_err")),
})
OPERATIONS_3: Final = Table[Instance]("vrrpv3Operations", (*RFC_6527, 1, 1, 1, 1), {
    3: ("MasterIpAddr", lambda row: octets(row.master)),
    4: ("PrimaryIpAddr", lambda row: octets(row.source)),
    5: ("VirtualMacAddr", _mac),
    6: ("Status", _state),
    7: ("Priority", lambda row: gauge(row.view.base)),
    8: ("AddrCount", lambda row: integer(len(row.config.spec.addresses))),
    9: ("AdvInterval", lambda row: integer(round(row.config.spec.interval * 100))),
    10: ("PreemptMode", lambda row: truth(row.view.preempt)),
    11: ("AcceptMode", lambda row: truth(row.config.accept)),
    12: ("UpTime", lambda row: ticks(row.view.up_seconds or 0)),
    13: ("RowStatus", lambda _: YES),
})
ADDRESSES_3: Final = Table[bool]("vrrpv3AssociatedIpAddr", (*RFC_6527, 1, 1, 2, 1), {
    2: ("RowStatus", truth),
})
ERRORS_3: Final = Table[_All]("vrrpv3", (*RFC_6527, 1, 2), {
    1: ("RouterChecksumErrors", _rejected(counter64, RejectKind.CHECKSUM)),
    2: ("RouterVersionErrors", _rejected(counter64, RejectKind.VERSION)),
    3: ("RouterVrIdErrors", _rejected(counter64, RejectKind.VRID)),
    4: ("GlobalStatisticsDiscontinuityTime", lambda _: ticks(0)),
})
STATISTICS_3: Final = Table[Instance]("vrrpv3Statistics", (*RFC_6527, 1, 2, 5, 1), {
    1: ("MasterTransitions", _stat(counter, "become_master")),
    2: ("NewMasterReason", _reason),
    3: ("RcvdAdvertisements", _stat(counter64, "advert_rcvd")),
    4: ("AdvIntervalErrors", _stat(counter64, "advert_interval_err")),
    5: ("IpTtlErrors", _stat(counter64, "ip_ttl_err")),
    6: ("ProtoErrReason", lambda _: integer(0)),
    7: ("RcvdPriZeroPackets", _stat(counter64, "pri_zero_rcvd")),
    8: ("SentPriZeroPackets", _stat(counter64, "pri_zero_sent")),
    9: ("RcvdInvalidTypePackets", _stat(counter64, "invalid_type_rcvd")),
    10: ("AddressListErrors", _stat(counter64, "addr_list_err")),
    11: ("PacketLengthErrors", _stat(counter64, "packet_len_err")),
    12: ("RowDiscontinuityTime", lambda _: ticks(0)),
    13: ("RefreshRate", lambda row: gauge(round(row.config.spec.interval * 1000))),
})
# fmt: on


def rows_2(instances: _All) -> dict[Oid, Instance]:
    """Return the instances of version 2 by interface and VRID."""
    return {index[:2]: row for index, row in rows_3(instances).items() if row.view.version == 2}


def rows_3(instances: _All) -> dict[Oid, Instance]:
    """Return the instances of both versions by interface, VRID and address type."""
    return {
        (index, row.view.vrid, 2 if row.view.family == 6 else 1): row
        for row in instances
        if (index := row.links.indexes.get(row.view.interface))
    }


def tables_2(instances: _All, *, traps: bool) -> Iterator[Filled]:
    """Yield the tables of RFC 2787 with their rows."""
    rows = rows_2(instances)
    yield NODE.filled({(0,): traps})
    yield OPERATIONS_2.filled(rows)
    yield ADDRESSES_2.filled(_addresses(rows))
    yield ERRORS_2.filled({(0,): list(rows.values())})
    yield STATISTICS_2.filled(rows)


def tables_3(instances: _All) -> Iterator[Filled]:
    """Yield the tables of RFC 6527 with their rows."""
    rows = rows_3(instances)
    yield OPERATIONS_3.filled(rows)
    yield ADDRESSES_3.filled(_addresses(rows))
    yield ERRORS_3.filled({(0,): instances})
    yield STATISTICS_3.filled(rows)


def _addresses(rows: Mapping[Oid, Instance]) -> dict[Oid, bool]:
    return {
        (*index, *address): True
        for index, row in rows.items()
        for address in row.config.spec.addresses
    }
