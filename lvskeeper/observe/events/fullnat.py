"""The events of FULLNAT: rulesets, firewalls, sysctls, address pools, connection tracking.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, Final, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind

_MORE_ENTRIES: Final = (
    "Raise net.netfilter.nf_conntrack_max. By itself, lvskeeper gives the table at most an eighth "
    "of the memory."
)


@final
class RulesetRepaired(Event, frozen=True):
    """Another program changed or flushed lvskeeper's nftables table; lvskeeper restored it."""

    NAME: ClassVar = "ruleset_repaired"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.DRIFT_RETURNS,)
    MOMENTARY: ClassVar = "A single repair leaves none."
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
    PROBLEMS: ClassVar = (Kind.FIREWALL,)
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
class SynProxyChanged(Event, frozen=True):
    """Services stopped or resumed using SYN cookies.

    SYN cookies need a real server that is up.
    """

    NAME: ClassVar = "syn_proxy_changed"
    services: Annotated[str, "the virtual services"]
    change: Annotated[str, "left (stopped) or returned (resumed)"]


@final
class TimestampKept(Event, frozen=True):
    """The kernel or nft cannot correct the TCP timestamps in the handshake with real servers.

    With real servers on Linux 6.15 or newer, protocols in which the server sends first are delayed
    by a second.
    """

    NAME: ClassVar = "timestamp_kept"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = (
        "It is advice about this kernel: most servers and protocols are not affected."
    )
    CURE: ClassVar = "Use Linux 5.10 or newer, and nft 1.0.3 or newer."
    reason: Annotated[str, "the error of nft"]


@final
class GuardMissing(Event, frozen=True):
    """The nftables table that protects connections from `flush ruleset` could not be installed.

    If another program runs `flush ruleset`, connections will stall until lvskeeper restores its
    rules.
    """

    NAME: ClassVar = "guard_missing"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = (
        "It is advice about this kernel: nothing fails until another program flushes the rules."
    )
    CURE: ClassVar = (
        "Use Linux 5.12 or newer, or let firewall scripts delete only their own tables."
    )
    reason: Annotated[str, "why the installation failed"]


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
    PROBLEMS: ClassVar = (Kind.SERVICE_IN_DOUBT,)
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
    MOMENTARY: ClassVar = "It is advice at each start and reload: the global settings may be right."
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
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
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
    MOMENTARY: ClassVar = "The address is gone, and new connections use the others."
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
    PROBLEMS: ClassVar = (Kind.PORTS_RUN_OUT,)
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
    PROBLEMS: ClassVar = (Kind.PORTS_RUN_OUT,)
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
    MOMENTARY: ClassVar = "It reports one loss; new connections are not affected."
    CURE: ClassVar = (
        "Find the program that runs `conntrack -F` or `-D`, or a firewall that does so on reload."
    )
    entries: Annotated[int, "connections in the table of connection tracking"]
    connections: Annotated[int, "open TCP connections of FULLNAT services in the table of IPVS"]


@final
class ConntrackSmall(Event, frozen=True):
    """The connection-tracking table is far too small, and lvskeeper may not raise it.

    lvskeeper runs in a container or a network namespace, `lvs_manage_sysctls` is off, or you have
    set the size yourself.
    """

    NAME: ClassVar = "conntrack_small"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.CONNTRACK_SMALL,)
    limit: Annotated[int, "nf_conntrack_max"]
    wanted: Annotated[int, "the size for these services and the memory of this machine"]


@final
class ConntrackNearlyFull(Event, frozen=True):
    """The connection-tracking table, which FULLNAT needs, is nearly full."""

    NAME: ClassVar = "conntrack_nearly_full"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.CONNTRACK_FULL,)
    entries: Annotated[int, "connections in the table"]
    limit: Annotated[int, "nf_conntrack_max"]


@final
class ConntrackFull(Event, frozen=True):
    """The connection-tracking table is full.

    The kernel drops new connections or removes others from the table.
    """

    NAME: ClassVar = "conntrack_full"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.CONNTRACK_FULL,)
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
