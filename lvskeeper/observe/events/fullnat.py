"""The events of FULLNAT and SYNPROXY: address pools, rulesets, SYN floods, connection tracking.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level


@final
class RulesetRepaired(Event, frozen=True):
    """Another program changed or flushed lvskeeper's nftables table; lvskeeper restored it."""

    NAME: ClassVar = "ruleset_repaired"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Change firewall scripts to delete only their own tables instead of `flush ruleset`."
    )
    difference: Annotated[str, "what differed"]
    by: Annotated[str, "name[id] of the processes that changed nftables, or unknown"]
    took: Annotated[str, "time from detection to repair"]


@final
class FirewallBlocks(Event, frozen=True):
    """A firewall on this machine stops all clients of some services."""

    NAME: ClassVar = "firewall_blocks"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Run the command in `cure`, which is that of the firewall's own program."
    rule: Annotated[str, "the rule, its chain and program, and what it does to which services"]
    cure: Annotated[str, "the command that lets the clients pass"]


@final
class FirewallPasses(Event, frozen=True):
    """A firewall rule that stopped services is gone, or now lets their clients pass."""

    NAME: ClassVar = "firewall_passes"
    LEVEL: ClassVar = Level.NOTICE
    rule: Annotated[str, "the rule that was reported"]


@final
class FullnatApplied(Event, frozen=True):
    """The nftables ruleset (local IPs, SYN cookies, filters) was replaced in one transaction."""

    NAME: ClassVar = "fullnat_applied"
    services: Annotated[int, "virtual services with FULLNAT"]
    pools: Annotated[int, "local-address groups in use"]
    proxied: Annotated[int, "virtual services with SYNPROXY"]


@final
class ToaAttached(Event, frozen=True):
    """The director now sends clients' addresses to real servers as a TCP option (``toa``)."""

    NAME: ClassVar = "toa_attached"
    services: Annotated[int, "virtual services with toa"]
    devices: Annotated[int, "devices that lead to their real servers"]


@final
class ToaUnavailable(Event, frozen=True):
    """``toa`` does not work, so the real servers see local addresses instead of their clients.

    Everything else works. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "toa_unavailable"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolUnavailable(Event, frozen=True):
    """``proxy_protocol`` does not work, so its real servers refuse all clients.

    lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "proxy_protocol_unavailable"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolMismatch(Event, frozen=True):
    """A real server does not expect the PROXY header that it gets, or misses one."""

    NAME: ClassVar = "proxy_protocol_mismatch"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Follow the instruction in `hint`."
    real_server: Annotated[str, "address and port"]
    reason: Annotated[str, "how it reacts"]
    hint: Annotated[str, "what to do"]


@final
class FastPathAttached(Event, frozen=True):
    """The programs of ``fast_path`` are now at the devices that have addresses."""

    NAME: ClassVar = "fast_path_attached"
    devices: Annotated[int, "devices with the programs"]


@final
class FastPathUnavailable(Event, frozen=True):
    """``fast_path`` does not work, so all packets take the kernel's path.

    Clients are served. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "fast_path_unavailable"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class SynProxyMismatch(Event, frozen=True):
    """SYN cookies promise clients a TCP option value that some real servers do not support."""

    NAME: ClassVar = "syn_proxy_mismatch"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Give all real servers the same MTU and tcp_rmem; leave syn_proxy_mss and syn_proxy_wscale "
        "at auto, or set them to what the servers offer."
    )
    virtual_server: Annotated[str, "the virtual server"]
    option: Annotated[str, "mss or wscale"]
    promised: Annotated[int, "value promised to clients"]
    offered: Annotated[str, "values that the real servers support"]
    consequence: Annotated[str, "effect on the connections"]


@final
class SynProxyChanged(Event, frozen=True):
    """Services stopped or resumed using SYN cookies.

    SYN cookies need a real server that is up.
    """

    NAME: ClassVar = "syn_proxy_changed"
    services: Annotated[str, "the virtual services"]
    change: Annotated[str, "left (stopped) or returned (resumed)"]


@final
class SynCookiesOn(Event, frozen=True):
    """A service gets more SYNs than ``syn_proxy above`` allows, so it answers with cookies."""

    NAME: ClassVar = "syn_cookies_on"
    LEVEL: ClassVar = Level.NOTICE
    service: Annotated[str, "the virtual service"]
    above: Annotated[int, "its limit of SYNs per second"]


@final
class SynCookiesOff(Event, frozen=True):
    """The connections of a service with ``syn_proxy above`` are ordinary again."""

    NAME: ClassVar = "syn_cookies_off"
    LEVEL: ClassVar = Level.NOTICE
    service: Annotated[str, "the virtual service"]
    lasted: Annotated[str, "how long it has sent cookies"]


@final
class XdpChanged(Event, frozen=True):
    """XDP began or ceased to answer the SYNs of a flood at a device."""

    NAME: ClassVar = "xdp_changed"
    device: Annotated[str, "the device"]
    change: Annotated[str, "attached or detached"]


@final
class XdpUnavailable(Event, frozen=True):
    """XDP cannot answer the SYNs of a flood. nftables answers them, with more CPU time."""

    NAME: ClassVar = "xdp_unavailable"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "It needs Linux 6.0, libbpf, and a device without another XDP program."
    reason: Annotated[str, "why"]


@final
class TimestampKept(Event, frozen=True):
    """The kernel or nft cannot remove TCP timestamps from the handshake with real servers.

    With real servers on Linux 6.15 or newer, protocols in which the server sends first are delayed
    by a second.
    """

    NAME: ClassVar = "timestamp_kept"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Use Linux 5.18 or newer and nft 1.0.2 or newer, which support `reset tcp option`."
    )
    reason: Annotated[str, "the error of nft"]


@final
class GuardMissing(Event, frozen=True):
    """The nftables table that protects connections from `flush ruleset` could not be installed.

    If another program runs `flush ruleset`, connections will stall until lvskeeper restores its
    rules.
    """

    NAME: ClassVar = "guard_missing"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Install libnftables (package libnftables1)."
    reason: Annotated[str, "why the installation failed"]


@final
class SynFloodStarted(Event, frozen=True):
    """A SYN flood has started: for seconds, clients send SYNs without completing the handshake.

    SYN cookies keep these SYNs away from the real servers.
    """

    NAME: ClassVar = "syn_flood_started"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Nothing, unless the link is full; `syn_flood_ended` reports the end."
    syns: Annotated[int, "SYNs since the flood started"]
    handshakes: Annotated[int, "handshakes that clients completed since then"]
    rate: Annotated[int, "highest number of SYNs per second without a handshake so far"]


@final
class SynFloodEnded(Event, frozen=True):
    """A SYN flood has ended."""

    NAME: ClassVar = "syn_flood_ended"
    LEVEL: ClassVar = Level.NOTICE
    syns: Annotated[int, "SYNs during the flood"]
    handshakes: Annotated[int, "handshakes that clients completed during the flood"]
    peak: Annotated[int, "highest number of SYNs per second without a handshake"]
    duration: Annotated[str, "duration of the flood"]


@final
class SynCounters(Event, frozen=True):
    """Counters of SYN cookies, logged on request (SIGUSR1)."""

    NAME: ClassVar = "syn_counters"
    LEVEL: ClassVar = Level.NOTICE
    syns: Annotated[int, "SYNs answered with a cookie"]
    handshakes: Annotated[int, "ACKs with a valid cookie"]
    forged: Annotated[int, "ACKs with an invalid or expired cookie"]
    flood: Annotated[str, "yes during a flood, otherwise no"]
    rates: Annotated[str, "increase per second of each growing counter, by the kernel's name"]
    others: Annotated[str, "other counters of the kernel that are not 0"]


@final
class SysctlUnknown(Event, frozen=True):
    """The kernel does not have a sysctl that `ipvs_sysctls` sets, so lvskeeper skips it."""

    NAME: ClassVar = "sysctl_unknown"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "Remove the setting, or use a kernel that supports it."
    sysctl: Annotated[str, "its name"]


@final
class SysctlPolicy(Event, frozen=True):
    """A sysctl has a value that works, but has a disadvantage."""

    NAME: ClassVar = "sysctl_policy"
    CURE: ClassVar = (
        "If `consequence` matters to you, set the other value (0 or 1) in `ipvs_sysctls`."
    )
    sysctl: Annotated[str, "its name"]
    value: Annotated[str, "its value"]
    consequence: Annotated[str, "the disadvantage"]


@final
class LocalAddressGap(Event, frozen=True):
    """Clients of a FULLNAT service are refused: some or all CPUs have no local IP (LIP).

    The kernel logs `no port available`, the same message as for an exhausted pool. Some
    kernels that are patched for FULLNAT assign each LIP to one CPU by its last byte. The CPU that
    receives a client's packets serves this client, with its own LIPs.
    """

    NAME: ClassVar = "local_address_gap"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Add consecutive LIPs, at least one for each CPU that receives packets."
    service: Annotated[str, "the virtual service"]
    missing: Annotated[str, "the CPUs without a LIP, or the whole service"]


@final
class OptionsPassedOver(Event, frozen=True):
    """The FULLNAT kernel does not support an option for a single virtual server.

    It uses its global settings instead.
    """

    NAME: ClassVar = "options_passed_over"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Set the value for all virtual servers in `ipvs_sysctls`."
    option: Annotated[str, "the option"]
    virtual_servers: Annotated[str, "the virtual servers with this option; the first five by name"]
    settings: Annotated[str, "the settings of `ipvs_sysctls` that replace the option"]


@final
class LocalAddressChanged(Event, frozen=True):
    """A local IP (LIP) was added to its device or removed from it."""

    NAME: ClassVar = "local_address_changed"
    address: Annotated[str, "the LIP"]
    device: Annotated[str, "its device"]
    change: Annotated[str, "added or removed"]


@final
class LocalAddressFailed(Event, frozen=True):
    """A local IP (LIP) could not be added to its device or removed from it."""

    NAME: ClassVar = "local_address_failed"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Check with `ip link` that the device exists and its name is correct."
    address: Annotated[str, "the LIP"]
    device: Annotated[str, "its device"]
    reason: Annotated[str, "why"]


@final
class LocalAddressLeaving(Event, frozen=True):
    """A local IP (LIP) left its pool.

    It takes no new connections, and stays on its device until its last connection has ended or the
    limit has passed.
    """

    NAME: ClassVar = "local_address_leaving"
    LEVEL: ClassVar = Level.NOTICE
    address: Annotated[str, "the LIP"]
    device: Annotated[str, "its device"]
    connections: Annotated[str, "its open connections; unknown if they cannot be counted"]
    limit: Annotated[str, "longest time until lvskeeper removes it"]


@final
class LocalAddressCut(Event, frozen=True):
    """A local IP (LIP) that had left its pool was removed after the time limit.

    Its remaining connections were cut.
    """

    NAME: ClassVar = "local_address_cut"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "To keep such connections, configure the LIP on its device outside lvskeeper."
    address: Annotated[str, "the LIP"]
    device: Annotated[str, "its device"]


@final
class PoolNearlyFull(Event, frozen=True):
    """The local IPs (LIPs) of a pool have few free ports left toward a real server.

    A hash distributes the connections unevenly, so the share is an estimate for the fullest LIP.
    """

    NAME: ClassVar = "pool_nearly_full"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Add LIPs to the pool or widen its port range, then reload."
    pool: Annotated[str, "local-address group"]
    server: Annotated[str, "the real server with the fewest free ports"]
    connections: Annotated[int, "connections to this server"]
    capacity: Annotated[int, "highest number of connections from the pool to this server"]
    share: Annotated[str, "share of used ports of the fullest LIP"]


@final
class PoolExhausted(Event, frozen=True):
    """New connections are dropped: the local IPs (LIPs) of a pool have no free port.

    Ports are counted for each real server.
    """

    NAME: ClassVar = "pool_exhausted"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Add LIPs to the pool or widen its port range, then reload."
    pool: Annotated[str, "local-address group"]
    server: Annotated[str, "the real server with the fewest free ports"]
    connections: Annotated[int, "connections to this server"]
    capacity: Annotated[int, "highest number of connections from the pool to this server"]
    share: Annotated[str, "share of used ports of the fullest LIP"]
    failures: Annotated[int, "packets dropped for lack of a port in the last seconds"]


@final
class PoolRelieved(Event, frozen=True):
    """A pool that was exhausted or nearly full has enough free ports again."""

    NAME: ClassVar = "pool_relieved"
    LEVEL: ClassVar = Level.NOTICE
    pool: Annotated[str, "local-address group"]
    was: Annotated[str, "exhausted or nearly full"]
    server: Annotated[str, "the real server with the fewest free ports"]
    connections: Annotated[int, "connections to this server"]
    capacity: Annotated[int, "highest number of connections from the pool to this server"]
    share: Annotated[str, "share of used ports of the fullest LIP"]
    failures: Annotated[int, "packets dropped for lack of a port during that time"]


@final
class ConntrackLost(Event, frozen=True):
    """Connection tracking lost connections that IPVS still has, for example after a flush.

    If nf_conntrack_tcp_loose is 1, a connection continues with the same LIP and port when its
    client sends the next packet. Connections through SYN cookies end.
    """

    NAME: ClassVar = "conntrack_lost"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Find the program that runs `conntrack -F` or `-D`, or a firewall that does so on reload."
    )
    entries: Annotated[int, "connections in the table of connection tracking"]
    connections: Annotated[int, "TCP connections of FULLNAT services in the table of IPVS"]


@final
class ConntrackNearlyFull(Event, frozen=True):
    """The connection-tracking table, which FULLNAT needs, is nearly full."""

    NAME: ClassVar = "conntrack_nearly_full"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Raise net.netfilter.nf_conntrack_max; `lvskeeper plan` shows what the pools need."
    )
    entries: Annotated[int, "connections in the table"]
    limit: Annotated[int, "nf_conntrack_max"]


@final
class ConntrackFull(Event, frozen=True):
    """The connection-tracking table is full.

    The kernel drops new connections or removes others from the table.
    """

    NAME: ClassVar = "conntrack_full"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = (
        "Raise net.netfilter.nf_conntrack_max; `lvskeeper plan` shows what the pools need."
    )
    entries: Annotated[int, "connections in the table"]
    limit: Annotated[int, "nf_conntrack_max"]
    failures: Annotated[int, "dropped packets and removed connections since the last check"]


@final
class ConntrackRelieved(Event, frozen=True):
    """The connection-tracking table has enough free space again."""

    NAME: ClassVar = "conntrack_relieved"
    LEVEL: ClassVar = Level.NOTICE
    was: Annotated[str, "full or nearly full"]
    entries: Annotated[int, "connections in the table"]
    limit: Annotated[int, "nf_conntrack_max"]
    failures: Annotated[int, "dropped packets and removed connections during that time"]


@final
class StateSyncStarted(Event, frozen=True):
    """conntrackd runs and copies connections to the peer director."""

    NAME: ClassVar = "state_sync_started"
    LEVEL: ClassVar = Level.NOTICE
    how: Annotated[str, "started, adopted (it ran already) or external"]
    link: Annotated[str, "interface and addresses, or the control socket of an external conntrackd"]


@final
class StateSyncStopped(Event, frozen=True):
    """lvskeeper stopped conntrackd, because of a new configuration or its own stop."""

    NAME: ClassVar = "state_sync_stopped"
    LEVEL: ClassVar = Level.NOTICE


@final
class StateSyncLost(Event, frozen=True):
    """conntrackd does not run: a fail-over now would cut connections; all else works."""

    NAME: ClassVar = "state_sync_lost"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = (
        "Install the package conntrackd and run `systemctl disable --now conntrackd`, because its "
        "own service is not needed, or correct what `reason` names."
    )
    reason: Annotated[str, "why it does not run"]
    again: Annotated[str, "time until lvskeeper tries to start it again"]


@final
class StateSyncPeerLost(Event, frozen=True):
    """The peer's conntrackd sends nothing.

    After a fail-over, the peer would not know this director's connections.
    """

    NAME: ClassVar = "state_sync_peer_lost"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "Check that conntrackd runs on the peer and that the link passes UDP in both directions."
    )
    silence: Annotated[str, "time since its last message"]
    own: Annotated[int, "connections that the peer does not receive"]


@final
class StateSyncPeerFound(Event, frozen=True):
    """The peer's conntrackd responds again; both directors send all their connections."""

    NAME: ClassVar = "state_sync_peer_found"
    LEVEL: ClassVar = Level.NOTICE
    own: Annotated[int, "connections that this director sends"]


@final
class StateSyncTroubled(Event, frozen=True):
    """Some connections were not copied between the directors; a fail-over now may cut them."""

    NAME: ClassVar = "state_sync_troubled"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = (
        "If `overruns` grows, use a faster CPU. If `refused` grows, set the same nf_conntrack_max"
        " on both directors."
    )
    refused: Annotated[int, "connections of the peer that this kernel refused since the last event"]
    overruns: Annotated[
        int,
        "times that this kernel's events came too fast for conntrackd since then",
    ]
    errors: Annotated[int, "send and receive errors since then"]


@final
class StateSyncTookOver(Event, frozen=True):
    """This director took over, with the connections that it had received from the peer."""

    NAME: ClassVar = "state_sync_took_over"
    LEVEL: ClassVar = Level.NOTICE
    known: Annotated[int, "connections received from the peer, approximately"]
    own: Annotated[int, "connections of this director itself"]
    ipvs: Annotated[str, "mode of the IPVS sync daemon before: backup, both or none"]
    hold: Annotated[str, "how long packets without a known connection are dropped; or off"]
    doubts: Annotated[str, "why connections may be cut nevertheless; empty if there is no reason"]


@final
class StateSyncHoldEnded(Event, frozen=True):
    """After a take-over, packets without a known connection are processed normally again.

    Until now they were dropped, so that no reset ended a connection that was still being copied.
    """

    NAME: ClassVar = "state_sync_hold_ended"
    LEVEL: ClassVar = Level.NOTICE
    servers: Annotated[int, "packets from real servers to LIPs that were dropped"]
    clients: Annotated[int, "packets from clients to VIPs that were dropped"]
    took: Annotated[str, "duration"]


@final
class StateSyncKeeps(Event, frozen=True):
    """A fail-over now would keep the connections."""

    NAME: ClassVar = "state_sync_keeps"
    LEVEL: ClassVar = Level.NOTICE
    own: Annotated[int, "connections of this director that the peer has"]


@final
class StateSyncCuts(Event, frozen=True):
    """A fail-over now would cut some or all connections."""

    NAME: ClassVar = "state_sync_cuts"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Remove the causes in `reasons`; `kill -USR1` logs the counters behind them."
    reasons: Annotated[str, "why connections would be cut"]


@final
class StateSyncReport(Event, frozen=True):
    """State of the connection sync, logged on request (SIGUSR1)."""

    NAME: ClassVar = "state_sync_report"
    LEVEL: ClassVar = Level.NOTICE
    keeps: Annotated[str, "whether a fail-over now would keep the connections: yes, no or unknown"]
    reasons: Annotated[str, "why it would not"]
    serves: Annotated[str, "whether this director serves clients now: yes, no or unknown"]
    peer: Annotated[str, "whether the peer's conntrackd responds: yes, no or unknown"]
    entries: Annotated[int, "connections in the connection-tracking table"]
    own: Annotated[int, "connections that this director sends to the peer"]
    injected: Annotated[int, "connections received from the peer since conntrackd started"]
    removed: Annotated[int, "received connections that have ended on the peer"]
    refused: Annotated[int, "received connections that this kernel refused"]
    unconfirmed: Annotated[int, "sent messages that the peer has not acknowledged yet"]
    lost: Annotated[int, "messages that had to be sent again"]
    overruns: Annotated[int, "times that the kernel's events came too fast for conntrackd"]
    errors: Annotated[int, "send and receive errors"]
    ipvs: Annotated[str, "mode of the IPVS sync daemon: master, backup, both or none"]
