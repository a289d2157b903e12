"""The settings in ``/proc/sys/net/ipv4/vs``: their values, and which kernels have them.

Each setting is optional: versions differ, and network namespaces other than the host's may lack
some. Ranges are those in the kernel's code, or in its documentation if the code accepts any number.
The sources are ``Documentation/networking/ipvs-sysctl.rst`` and ``ip_vs_ctl.c`` of mainline and of
the fork.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.dialect import Dialect

MAX_INT: Final = 2**31 - 1
MAX_SECONDS: Final = MAX_INT // 1000
"""The kernel stores seconds as ticks in an ``int``, with at most 1,000 ticks per second."""

_STOCK: Final = frozenset({Dialect.MAINLINE})
_FORK: Final = frozenset({Dialect.FORK_V2, Dialect.FORK_V3})
_V3: Final = frozenset({Dialect.FORK_V3})
_ALL: Final = frozenset(Dialect)


@final
class Sysctl(Struct, frozen=True):
    """A setting whose value is one number."""

    name: str
    low: int
    high: int
    default: str
    """The kernel's initial value."""
    meaning: str
    kernels: frozenset[Dialect]


def _switches(kernels: frozenset[Dialect], **meanings: tuple[int, str]) -> tuple[Sysctl, ...]:
    return tuple(
        Sysctl(name, 0, 1, str(default), meaning, kernels)
        for name, (default, meaning) in meanings.items()
    )


def _modes(**meanings: str) -> tuple[Sysctl, ...]:
    how = "0 never, 1 and 2 if memory is low, 3 always"
    return tuple(
        Sysctl(name, 0, 3, "0", f"{meaning}: {how}.", _ALL) for name, meaning in meanings.items()
    )


def _timeouts(**defaults: str) -> tuple[Sysctl, ...]:
    return tuple(
        Sysctl(name, 1, MAX_SECONDS, default, "Seconds of a connection in this state.", _FORK)
        for name, default in defaults.items()
    )


_SHARED: Final = (
    Sysctl("amemthresh", 1, MAX_INT, "1024", "Free pages below which memory is low.", _ALL),
    Sysctl(
        "am_droprate", 0, MAX_INT, "10", "`drop_packet 3` drops one packet out of this many.", _ALL
    ),
    *_modes(
        drop_entry="Drop half-open connections",
        drop_packet="Drop a part of all packets",
        secure_tcp="Use stricter TCP states, with their own timeouts",
    ),
    *_switches(
        _ALL,
        cache_bypass=(0, "Packets without a usable cache server go to their original destination."),
        expire_nodest_conn=(0, "Connections of a removed real server end at their next packet."),
        expire_quiescent_template=(0, "Persistence does not lead to a server with weight 0."),
        nat_icmp_send=(0, "Report missing connections to real servers by ICMP."),
    ),
    Sysctl("debug_level", 0, 12, "0", "How much IPVS writes to the kernel log.", _ALL),
    Sysctl(
        "lblc_expiration",
        0,
        MAX_SECONDS,
        "86400",
        "Seconds until an entry of `lblc` expires.",
        _ALL,
    ),
    Sysctl(
        "lblcr_expiration",
        0,
        MAX_SECONDS,
        "86400",
        "Seconds until an entry of `lblcr` expires.",
        _ALL,
    ),
)

_MAINLINE: Final = (
    *_switches(
        _STOCK,
        backup_only=(0, "A backup of the sync daemon forwards nothing."),
        conntrack=(0, "Track connections. FNAT, `syn_proxy` and other features need 1."),
        ignore_tunneled=(0, "Leave packets of unknown protocols alone."),
        pmtu_disc=(1, "Reply with an ICMP error to packets that exceed the path's MTU."),
        run_estimation=(1, "Compute rates."),
        schedule_icmp=(0, "ICMP packets may start connections."),
        sloppy_sctp=(0, "Any SCTP packet may start a connection."),
        sloppy_tcp=(0, "Any TCP segment may start a connection."),
        snat_reroute=(1, "Route replies of real servers like the director's own packets."),
        sync_persist_mode=(0, "Sync only the persistence of persistent services."),
        sync_version=(1, "Version of the sync protocol for sending."),
    ),
    Sysctl(
        "conn_reuse_mode", 0, 3, "1",
        "A client reuses a port: 0 keeps its server, 1 may schedule it again, 2 also in "
        "FIN_WAIT.", _STOCK,
    ),
    Sysctl("conn_max", 0, 2**30, "2^30", "Most connections of this network namespace; since Linux "
           "7.2.", _STOCK),
    Sysctl("conn_lfactor", -8, 8, "-4", "Size of the connection table: 2^-N buckets a connection; "
           "since Linux 7.1.", _STOCK),
    Sysctl("svc_lfactor", -8, 8, "-3", "Size of the service table: 2^-N buckets a service; since "
           "Linux 7.1.", _STOCK),
    Sysctl("est_nice", -20, 19, "0", "Nice value of the threads that compute rates.", _STOCK),
    Sysctl("sync_ports", 1, 8, "1", "Threads and UDP ports for sync; a power of two.", _STOCK),
    Sysctl("sync_qlen_max", 1, MAX_INT, "1/32 of the memory pages", "Longest sync queue.",
           _STOCK),
    Sysctl("sync_refresh_period", 0, MAX_SECONDS, "0", "Seconds between two syncs of an unchanged "
           "connection.", _STOCK),
    Sysctl("sync_retries", 0, 3, "0", "Repetitions of a sync.", _STOCK),
    Sysctl("sync_sock_size", 0, MAX_INT, "0: the system's", "Bytes of the sync buffer.", _STOCK),
)  # fmt: skip

_FULLNAT: Final = (
    *_switches(
        _FORK,
        fullnat_timestamp_remove_entry=(1, "Remove the timestamp from a client's SYN."),
        fullnat_mss_adjust_entry=(1, "Lower the MSS by the size of TOA."),
        fullnat_conn_reused_entry=(1, "A SYN for an old connection restarts it."),
        fullnat_toa_entry=(
            1,
            "Send the client's address not only in the SYN.",
        ),
    ),
    Sysctl("fullnat_lport_min", 1025, 65_535, "5000", "First port on the LIPs.", _FORK),
    Sysctl("fullnat_lport_max", 1025, 65_535, "65535", "Last port on the LIPs.", _FORK),
    Sysctl("fullnat_lport_tries", 10, 60_000, "10000", "Most ports tried for a connection.", _FORK),
    *_switches(
        _FORK,
        defence_tcp_drop=(1, "Drop TCP to a VIP without a service or a connection."),
        defence_udp_drop=(1, "Drop UDP to addresses that have a TCP service."),
        defence_frag_drop=(1, "Drop IPv4 fragments."),
        conn_expire_tcp_rst=(1, "Reset both ends of a connection that expires."),
        fast_response_xmit=(1, "Send replies to the MAC address of the request."),
    ),
)

_SYNPROXY: Final = (
    Sysctl("synproxy_init_mss", 0, 65_535, "1452", "Largest MSS offered to clients.", _FORK),
    Sysctl("synproxy_wscale", 0, 14, "0: none", "Window scale offered to clients.", _FORK),
    Sysctl("synproxy_synack_ttl", 1, 255, "63", "TTL of replies to SYNs.", _FORK),
    Sysctl("synproxy_ack_skb_store_thresh", 0, 5, "3", "Most segments that wait for a real server.",
           _FORK),
    Sysctl("synproxy_ack_storm_thresh", 0, 65_535, "10",
           "Equal ACKs after which further ones are dropped; 0 means never.", _FORK),
    Sysctl("synproxy_syn_retry", 0, 6, "3", "SYNs sent to a silent real server.", _FORK),
    *_switches(
        _FORK,
        synproxy_sack=(1, "Clients may use SACK."),
        synproxy_timestamp=(0, "Clients may use timestamps."),
        synproxy_defer=(0, "Wait for the client's data before connecting to a real server."),
        synproxy_conn_reuse=(1, "A valid cookie restarts an old connection, in some states."),
        synproxy_conn_reuse_close=(1, "`synproxy_conn_reuse` in CLOSE."),
        synproxy_conn_reuse_time_wait=(1, "`synproxy_conn_reuse` in TIME_WAIT."),
        synproxy_conn_reuse_fin_wait=(0, "`synproxy_conn_reuse` in FIN_WAIT."),
        synproxy_conn_reuse_close_wait=(0, "`synproxy_conn_reuse` in CLOSE_WAIT."),
        synproxy_conn_reuse_last_ack=(0, "`synproxy_conn_reuse` in LAST_ACK."),
    ),
)  # fmt: skip

_FORK_V3: Final = (
    *_switches(
        _V3,
        fast_response_xmit_inside=(1, "The same toward real servers."),
        csum_offload=(1, "Leave TCP checksums to the network card; breaks IPv6 on some."),
    ),
    Sysctl("reserve_core", 0, 6, "0", "First CPUs that forward nothing.", _V3),
    Sysctl("conn_max_num", 0, MAX_INT, "by memory", "Most connections; 0 means no limit.", _V3),
)

SYSCTLS: Final = {
    sysctl.name: sysctl
    for sysctl in (
        *_SHARED,
        *_MAINLINE,
        *_FULLNAT,
        *_SYNPROXY,
        *_timeouts(
            timeout_established="90", timeout_synsent="3", timeout_synrecv="30",
            timeout_finwait="3, v3 7", timeout_timewait="3, v3 7", timeout_close="3",
            timeout_closewait="3, v3 7", timeout_lastack="3, v3 7", timeout_listen="120",
            timeout_synack="30",
        ),
        *_FORK_V3,
    )
}  # fmt: skip
"""By name."""

OTHER_FORM: Final = {
    "sync_threshold": "two numbers",
    "est_cpulist": "a list of CPUs",
}
"""Settings whose value is not a single number, with its form."""
