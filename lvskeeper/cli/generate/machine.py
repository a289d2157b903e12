"""The list of all that the daemon changes on a machine, and its page in the manual."""

from typing import Final, NamedTuple

from lvskeeper.core.access import rules as access
from lvskeeper.core.fullnat import client_resets, handshakes, nft_parts, timeouts
from lvskeeper.core.ipvs import forward_filter
from lvskeeper.core.redispatch import rules as redispatch
from lvskeeper.core.sync import copy_delay, direct_hold, peer_filter
from lvskeeper.core.sync.bypass import reused_ports
from lvskeeper.daemon.director.base.conntrack_size import BUCKETS
from lvskeeper.daemon.director.base.ping_range import PING_RANGE
from lvskeeper.kernel.bpf.objects import OBJECTS
from lvskeeper.kernel.conntrack.table_size import LIMIT
from lvskeeper.kernel.nft import guard_table, own_flows, reject_filter, vip_firewall
from lvskeeper.kernel.system import sysctls
from lvskeeper.sysctl_command import dotted


class Change(NamedTuple):
    """A row of the table. A name may have `*`."""

    kind: str
    names: tuple[str, ...]
    why: str
    affects: str
    undone: str = "at a stop"


def _sysctl(*names: str, why: str, affects: str, undone: str = "at a stop") -> Change:
    return Change("sysctl", tuple(map(dotted, names)), why, affects, undone)


def _names(*requirements: sysctls.Requirement) -> tuple[str, ...]:
    return tuple(dict.fromkeys(requirement.name for requirement in requirements))


def _table(*names: str, why: str, affects: str = "nothing") -> Change:
    return Change("nftables table", tuple(name.strip() for name in names), why, affects)


_DEVICE: Final = "net/ipv4/conf/*"
_TRACKED: Final = "all connections that conntrack tracks"

CHANGES: Final = (
    _sysctl(
        *sysctls.FORWARDING.values(),
        why="replies with NAT and FULLNAT. The value 2 means that lvskeeper has set it",
        affects="[only the real servers' traffic passes](../security.md#forwarding). The machine "
        "ignores ICMP redirects, and switches LRO off",
    ),
    _sysctl(
        "net/ipv6/conf/*/accept_ra",
        why="where it is 1, IPv6 forwarding would end the routes from router advertisements",
        affects="nothing",
    ),
    _sysctl(
        sysctls.CONNTRACK.name,
        why="FULLNAT, `syn_proxy`, `state_sync` and `on_server_down reset` with NAT; a firewall "
        "that admits only known replies",
        affects="all services of IPVS take entries in conntrack",
    ),
    _sysctl(
        LIMIT,
        BUCKETS,
        why="[room for the connections](../guides/sizing.md#what-lvskeeper-sets)",
        affects="all network namespaces; a full table takes more memory",
        undone="at a reboot: a smaller table could drop connections",
    ),
    _sysctl(
        *_names(*sysctls.required_for_missed_packets(0), *sysctls.required_for_copies(0)),
        sysctls.EVENTS.name,
        why="with `fast_path`, `state_sync` and in a cluster, conntrack misses packets",
        affects=f"{_TRACKED}: it accepts segments outside their window, and keeps some for longer",
    ),
    _sysctl(sysctls.LOOSE, why="`syn_proxy`", affects=f"{_TRACKED}: one may begin with an ACK"),
    _sysctl(
        *_names(*sysctls.required_for_datagrams(0)),
        why="UDP with FULLNAT or `state_sync`, where flows can have no timeouts of their own",
        affects=f"{_TRACKED}: UDP flows last longer",
    ),
    _sysctl(
        *_names(sysctls.RESCHEDULES, sysctls.CHECKSUMS, *sysctls.required_for_sync()),
        why="a written `redispatch`, IPv6 on a FULLNAT kernel, and the sync daemon; likewise "
        "all of `ipvs_sysctls`",
        affects="all services of IPVS",
    ),
    _sysctl(
        sysctls.TEMPLATES.name,
        sysctls.EXPIRE_NODEST,
        why="[a server leaves](../guides/drain.md#when-a-server-leaves-the-table) that has clients",
        affects="all services of IPVS",
        undone="when those clients have left",
    ),
    _sysctl(PING_RANGE, why="`PING_CHECK`, `UDP_CHECK`", affects="the daemon's group may ping"),
    _sysctl(
        *(f"{_DEVICE}/{name}" for name in ("arp_ignore", "arp_filter", "arp_announce")),
        f"{_DEVICE}/rp_filter",
        why="`use_vmac`, `use_ipvlan`: ARP names the right MAC, and adverts arrive",
        affects="the interface answers ARP only for its own addresses. Each device gets the "
        "`rp_filter` of `all`, which becomes 0",
        undone="with the last such device; after a crash, at a reboot",
    ),
    _sysctl(
        f"{_DEVICE}/promote_secondaries",
        why="`promote_secondaries`",
        affects="other addresses stay when the first of their network is removed",
    ),
    Change("timeouts of IPVS", (), "`lvs_timeouts`", "all services of IPVS", "never, if written"),
    Change(
        "timeouts of IPVS",
        (),
        "[idle sessions](../guides/drain.md#idle-sessions)",
        "nothing: it needs an IPVS without other services",
    ),
    Change(
        "module",
        ("ip_vs", "ip_vs_*", "nf_conntrack", "nf_*", "nft_*"),
        "virtual servers and their rules",
        "nothing until a rule uses them",
        "never: the package loads two at each boot",
    ),
    Change("device", ("vrrp.*",), "`use_vmac`, `use_ipvlan`", "udev's rules run for it"),
    Change(
        "addresses, routes, routing rules",
        (),
        "those of the file, and LIPs",
        "programs that listen on all addresses answer there too",
        "at a stop; a VIP also when its instance is no longer master",
    ),
    _table(
        nft_parts.TABLE,
        timeouts.TABLE,
        guard_table.TABLE,
        why="FULLNAT and `syn_proxy`",
        affects="conntrack tracks all connections of the machine",
    ),
    _table(forward_filter.TABLE, why="limits forwarding", affects="all forwarded packets"),
    _table(access.TABLE, why="access lists and limits of clients"),
    _table(redispatch.TABLE, client_resets.TABLE, why="`redispatch`, and resets of clients"),
    _table(
        peer_filter.TABLE,
        why="only the peer reaches `state_sync`",
        affects="other senders to its UDP ports",
    ),
    _table(copy_delay.TABLE, direct_hold.TABLE, reused_ports.TABLE, why="`state_sync`"),
    _table(handshakes.OF_HEADERS.table, handshakes.OF_TOA.table, why="`proxy_protocol`, `toa`"),
    _table(
        vip_firewall.TABLE,
        own_flows.TABLE,
        why="`no_accept` and VMACs; the daemon's own packets pass a full conntrack",
    ),
    Change(
        "nftables table",
        (reject_filter.TABLE,),
        "no client is rejected while a scheduler changes",
        "ICMP errors of the machine",
        "after a moment",
    ),
    Change(
        "eBPF program",
        tuple(found.hook.name for found in OBJECTS if found.hook),
        "their keywords; `syn_proxy` also uses XDP in a flood",
        "the device gets the qdisc `clsact`, which stays",
    ),
    Change(
        "folder",
        ("/run/lvskeeper",),
        "the socket, and what a restart must know",
        "nothing",
        "at a reboot",
    ),
    Change(
        "folder",
        ("/var/lib/lvskeeper", "/var/log/lvskeeper"),
        "orders, events, recordings; `--log-file`",
        "nothing",
        "when the package is purged",
    ),
)

_HEAD: Final = """\
# What lvskeeper changes on the machine

<!-- Generated by `python -m lvskeeper.cli.generated`. -->

The daemon changes only what its file needs. A stop undoes that, unless it keeps the services, as
`lvskeeper restart` and `lvs_keep_on_stop` do. A sysctl stays if another program has replaced its
value, or if services that remain in IPVS may need it.

If udev or another program rewrites a sysctl of the virtual servers or of a VMAC, the daemon sets it
again within two seconds, and logs `sysctl_set`. It leaves the size of conntrack as you set it. With
`lvs_manage_sysctls no`, it only reports the sysctls of the virtual servers.

| kind | names | why | what else it affects | undone |
|---|---|---|---|---|
"""


def render() -> str:
    """Return the page."""
    rows = (
        (kind, ", ".join(f"`{name}`" for name in names), *rest) for kind, names, *rest in CHANGES
    )
    return _HEAD + "".join(f"| {' | '.join(row)} |\n" for row in rows)
