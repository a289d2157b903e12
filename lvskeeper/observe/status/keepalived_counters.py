"""The counters of a VRRP instance as keepalived has them, for its dumps and its MIBs."""

from collections.abc import Mapping
from typing import Final

from lvskeeper.core.vrrp.wire.packet_verdict import RejectKind
from lvskeeper.observe.views.router import InstanceView

_PACKET_ERRORS: Final[Mapping[str, tuple[RejectKind, ...]]] = {
    "packet_len_err": (RejectKind.LENGTH, RejectKind.IP_LENGTH),
    "advert_interval_err": (RejectKind.INTERVAL,),
    "ip_ttl_err": (RejectKind.TTL,),
    "invalid_type_rcvd": (RejectKind.TYPE,),
    "addr_list_err": (RejectKind.OTHER_CLUSTER,),
    "invalid_authtype": (RejectKind.AUTH_TYPE,),
    "authtype_mismatch": (RejectKind.AUTH_MISMATCH,),
    "auth_failure": (RejectKind.AUTH_FAILURE, RejectKind.REPLAY),
}
"""Which rejected packets each of keepalived's error counters counts."""


def stats_of(view: InstanceView) -> dict[str, int]:
    """Return the counters of an instance under keepalived's names."""
    counters = view.counters
    rejected = counters.rejected or {}
    return {
        "advert_rcvd": counters.received,
        "advert_sent": counters.sent,
        "become_master": counters.became_master,
        "release_master": counters.released_master,
        **{
            name: sum(rejected.get(kind.value, 0) for kind in kinds)
            for name, kinds in _PACKET_ERRORS.items()
        },
        "pri_zero_rcvd": counters.zero_received,
        "pri_zero_sent": counters.zero_sent,
    }
