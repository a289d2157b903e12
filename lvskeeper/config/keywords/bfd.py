"""Keywords of BFD."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import bfd as bfd_values
from lvskeeper.config.values import readers
from lvskeeper.config.values import vrrp as vrrp_values

_INTERVAL: Final = bfd_values.milliseconds(1, 4_294_967)
_TTL: Final = readers.integer(1, 255)
_RTTIME: Final = define.value(
    "bfd_rlimit_rttime",
    "MICROSECONDS",
    "Limit of uninterrupted real-time CPU time.",
    readers.integer(1, 2**31 - 1, "us"),
    default="none; in keepalived 10000",
)

ROOT_BLOCK: Final = define.block(
    "bfd_instance",
    "NAME",
    "A BFD session to a neighbour, for `track_bfd` and `BFD_CHECK`.",
    read=bfd_values.name,
    min_words=2,
    max_words=2,
    key="bfd_instances",
)

PROCESS: Final = (
    define.value(
        "bfd_priority",
        "N",
        "Nice value of the BFD process.",
        vrrp_values.signed(-20, 19),
        default="0",
    ),
    define.bare("bfd_no_swap", "Lock the memory of the BFD process."),
    define.value(
        "bfd_rt_priority",
        "N",
        "Real-time priority of the BFD process (SCHED_RR).",
        readers.integer(1, 99),
        default="50 with fast_failover, otherwise off",
    ),
    Keyword(
        "bfd_cpu_affinity",
        "CPU ...",
        "CPUs for the BFD process.",
        vrrp_values.cpus,
        min_words=2,
        max_words=99,
        default="all",
    ),
    _RTTIME,
    define.old(_RTTIME, "bfd_rlimit_rtime"),
)

TRACK: Final = Keyword(
    "track_bfd",
    "",
    "BFD sessions to track; `NAME [weight N|impaired [reverse|noreverse]]` per line.",
    max_words=1,
    block=True,
    entries=vrrp_values.track(vrrp_values.MAX_WEIGHT),
)

FAST_FAILOVER: Final = Keyword(
    "fast_failover",
    "[BOOL | MILLISECONDS [MULTIPLIER]]",
    "Watch the master by BFD, and take over soon after MULTIPLIER packets are missing. "
    "MILLISECONDS is the interval between packets. Set it on all routers of the VRID.",
    bfd_values.fast_failover,
    max_words=3,
    default="off; 20 3 without a value",
)

CHECK: Final = (
    define.value("name", "NAME", "Name of the `bfd_instance`; required.", readers.name),
    define.flag("alpha", "Treat the server as down until the session is up."),
)

_INSTANCE: Final = (
    define.value("neighbor_ip", "ADDRESS", "Address of the neighbour; required.", readers.address),
    Keyword(
        "neighbour_ip",
        "ADDRESS",
        "The same as `neighbor_ip`.",
        readers.address,
        min_words=2,
        key="neighbor_ip",
    ),
    define.value(
        "source_ip",
        "ADDRESS",
        "Source address of packets.",
        readers.address,
        default="the kernel chooses it",
    ),
    define.value(
        "min_rx",
        "MILLISECONDS",
        "Shortest interval between packets from the neighbour.",
        _INTERVAL,
        default="10",
    ),
    define.value(
        "min_tx",
        "MILLISECONDS",
        "Interval between packets to the neighbour.",
        _INTERVAL,
        default="10",
    ),
    define.value(
        "idle_tx",
        "MILLISECONDS",
        "Interval between packets while the session is down.",
        bfd_values.milliseconds(1000, 4_294_967),
        default="1000",
    ),
    define.value(
        "multiplier",
        "N",
        "Number of missing packets after which the neighbour takes the session down.",
        readers.integer(1, 255),
        default="5",
    ),
    define.bare("passive", "Wait for the first packet of the neighbour."),
    define.value(
        "ttl",
        "N",
        "TTL or hop limit of keepalived's packets; lvskeeper sends 255 and accepts both.",
        _TTL,
        default="255; 64 for IPv6",
    ),
    Keyword("hoplimit", "N", "The same as `ttl`.", _TTL, min_words=2, key="ttl"),
    define.value(
        "max_hops",
        "N",
        "Maximum number of routers that received packets may have passed; -1: any.",
        vrrp_values.signed(-1, 255),
        default="0; -1 with `multihop`",
    ),
    define.flag("multihop", "The neighbour is behind routers: use UDP port 4784 instead of 3784."),
    Keyword(
        "weight",
        "N|impaired [reverse]",
        f"Change of the priority, -253 to 253. {vrrp_values.IMPAIRS}",
        vrrp_values.weight(vrrp_values.MAX_WEIGHT),
        min_words=2,
        max_words=3,
        default="0: a failure causes FAULT",
    ),
    define.bare("vrrp", "Only VRRP instances use the session, unless `checker` is set too."),
    define.bare("checker", "Only checks use the session, unless `vrrp` is set too."),
)

TABLE: Final = (("bfd_instance", _INSTANCE),)
"""The keywords of ``bfd_instance``."""
