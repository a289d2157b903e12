"""Keywords of BFD."""

from typing import Final

from lvskeeper.config.keywords import keyword as k
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import bfd as b
from lvskeeper.config.values import readers as v
from lvskeeper.config.values import vrrp as w

_INTERVAL: Final = b.milliseconds(1, 4_294_967)
_TTL: Final = v.integer(1, 255)
_RTTIME: Final = k.value(
    "bfd_rlimit_rttime", "MICROSECONDS", "Limit of uninterrupted real-time CPU time.",
    v.integer(1, 2**31 - 1, "us"), default="none; in keepalived 10000",
)  # fmt: skip

ROOT_BLOCK: Final = k.block(
    "bfd_instance", "NAME", "A BFD session to a neighbour, for `track_bfd` and `BFD_CHECK`.",
    read=b.name, min_words=2, max_words=2, key="bfd_instances",
)  # fmt: skip

PROCESS: Final = (
    k.value("bfd_priority", "N", "Nice value of the BFD process.", w.signed(-20, 19), default="0"),
    k.bare("bfd_no_swap", "Lock the memory of the BFD process."),
    k.value("bfd_rt_priority", "N", "Real-time priority of the BFD process (SCHED_RR).",
            v.integer(1, 99), default="50 with fast_failover, otherwise off"),
    Keyword("bfd_cpu_affinity", "CPU ...", "CPUs for the BFD process.", "K", w.cpus,
            min_words=2, max_words=99, default="all"),
    _RTTIME,
    k.old(_RTTIME, "bfd_rlimit_rtime"),
)  # fmt: skip

TRACK: Final = Keyword(
    "track_bfd", "",
    "BFD sessions to track; `NAME [weight N|impaired [reverse|noreverse]]` per line.", "K",
    max_words=1, block=True, entries=w.track(w.MAX_WEIGHT),
)  # fmt: skip

FAST_FAILOVER: Final = Keyword(
    "fast_failover", "[BOOL | MILLISECONDS [MULTIPLIER]]",
    "Watch the master by BFD, and take over soon after MULTIPLIER packets are missing. "
    "MILLISECONDS is the interval between packets. Set it on all routers of the VRID.",
    "L", b.fast_failover, max_words=3, default="off; 20 3 without a value",
)  # fmt: skip

CHECK: Final = (
    k.value("name", "NAME", "Name of the `bfd_instance`; required.", v.name),
    k.flag("alpha", "Treat the server as down until the session is up."),
)

_INSTANCE: Final = (
    k.value("neighbor_ip", "ADDRESS", "Address of the neighbour; required.", v.address),
    Keyword("neighbour_ip", "ADDRESS", "The same as `neighbor_ip`.", "K", v.address, min_words=2,
            key="neighbor_ip"),
    k.value("source_ip", "ADDRESS", "Source address of packets.", v.address,
            default="the kernel chooses it"),
    k.value("min_rx", "MILLISECONDS", "Shortest interval between packets from the neighbour.",
            _INTERVAL, default="10"),
    k.value("min_tx", "MILLISECONDS", "Interval between packets to the neighbour.",
            _INTERVAL, default="10"),
    k.value("idle_tx", "MILLISECONDS", "Interval between packets while the session is down.",
            b.milliseconds(1000, 4_294_967), default="1000"),
    k.value("multiplier", "N", "Number of missing packets after which the neighbour takes the "
            "session down.", v.integer(1, 255), default="5"),
    k.bare("passive", "Wait for the first packet of the neighbour."),
    k.value("ttl", "N", "TTL or hop limit of keepalived's packets; lvskeeper sends 255 and accepts "
            "both.", _TTL, default="255; 64 for IPv6"),
    Keyword("hoplimit", "N", "The same as `ttl`.", "K", _TTL, min_words=2, key="ttl"),
    k.value("max_hops", "N", "Maximum number of routers that received packets may have passed; -1: "
            "any.", w.signed(-1, 255), default="0; -1 with `multihop`"),
    k.flag("multihop", "The neighbour is behind routers: use UDP port 4784 instead of 3784."),
    Keyword("weight", "N|impaired [reverse]", f"Change of the priority, -253 to 253. {w.IMPAIRS}",
            "K", w.weight(w.MAX_WEIGHT), min_words=2, max_words=3,
            default="0: a failure causes FAULT"),
    k.bare("vrrp", "Only VRRP instances use the session, unless `checker` is set too."),
    k.bare("checker", "Only checks use the session, unless `vrrp` is set too."),
)  # fmt: skip

TABLE: Final = (("bfd_instance", _INSTANCE),)
"""The keywords of ``bfd_instance``."""
