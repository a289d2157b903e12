"""Keywords of keepalived and its forks that lvskeeper does not support.

Harmless ones have no effect and cause a note. The others cause an error that says what to do
instead, because ignoring them would change the services.
"""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword, noted, refuse
from lvskeeper.config.keywords.unsupported_dpvs import PROXY
from lvskeeper.config.keywords.unsupported_dpvs import ROOT as _DPVS_ROOT
from lvskeeper.config.keywords.unsupported_dpvs import TABLES as _DPVS_TABLES
from lvskeeper.config.keywords.unsupported_dpvs import VIRTUAL as _DPVS_VIRTUAL
from lvskeeper.config.values import readers
from lvskeeper.config.values import unsupported as unsupported_values
from lvskeeper.config.values import vrrp as vrrp_values

_ANY: Final = readers.integer(0, 2**32 - 1)
_BYTES: Final = readers.integer(0, 2**32 - 1, "bytes")
_NICE: Final = vrrp_values.signed(-20, 19)
_REAL_TIME: Final = readers.integer(1, 99)
_MICROSECONDS: Final = readers.integer(1, 2**31 - 1, "us")

_COUNTERS: Final = "lvskeeper reads the counters when a monitor asks"
_NO_DBUS: Final = "lvskeeper does not support D-Bus; use the control socket"
_PROCESSES: Final = "lvskeeper names its processes after their roles"
_BUFFERS: Final = (
    "lvskeeper sets the size of its buffers itself, and reads the state again after an overflow"
)
_TABLES: Final = "lvskeeper uses its own nftables tables"
_LINKS: Final = "the kernel reports link changes, so polling is not needed"
_RELOAD: Final = "each reload checks the whole file first"
_TIMED: Final = "use a systemd timer with `systemctl reload lvskeeper`"
_COPY: Final = "lvskeeper writes no copy of the configuration"
_UNIT: Final = "set it in the systemd unit, for example with Nice=, CPUAffinity= or LimitRTTIME="


def _link(name: str) -> Keyword:
    return define.bare(name, "Poll links with MII or ethtool.")


def _several(name: str, args: str, doc: str, read: readers.Reader) -> Keyword:
    return Keyword(name, args, doc, read, min_words=2, max_words=99)


_ROOT: Final = (
    noted(define.bare("namespace_with_ipsets", "Also use ipsets in a network namespace."), _TABLES),
    noted(
        define.value(
            "child_wait_time",
            "SECONDS",
            "Time limit for processes to end.",
            readers.integer(0, 86_400, "s"),
            default="5",
        ),
        "lvskeeper has a fixed time limit for each process",
    ),
    noted(_link("linkbeat_use_polling"), _LINKS),
    noted(
        Keyword(
            "linkbeat_interfaces",
            "",
            "Links to poll; `INTERFACE [MII|ETHTOOL|IOCTL]` per line.",
            max_words=1,
            block=True,
            entries=unsupported_values.polled_link,
        ),
        _LINKS,
    ),
    *_DPVS_ROOT,
)

_NAMED: Final = (
    noted(define.bare("process_names", "Name each process after its job."), _PROCESSES),
    *(
        noted(
            define.value(f"{role}process_name", "NAME", f"Name of {whose}.", readers.text),
            _PROCESSES,
        )
        for role, whose in (
            ("", "the first process"),
            ("vrrp_", "the VRRP process"),
            ("checker_", "the process of checks"),
            ("bfd_", "the BFD process"),
        )
    ),
    noted(
        define.old(
            define.value("checker_process_name", "NAME", "", readers.text), "lvs_process_name"
        ),
        _PROCESSES,
    ),
)

_PRIORITIES: Final = (
    noted(
        Keyword(
            "max_auto_priority",
            "[PRIORITY]",
            "Highest automatic real-time priority.",
            unsupported_values.optional(vrrp_values.signed(-1, 99)),
            default="0: none",
        ),
        "lvskeeper does not raise its priority automatically; use vrrp_rt_priority",
    ),
    noted(
        define.value(
            "min_auto_priority_delay",
            "MICROSECONDS",
            "Delay that raises the priority.",
            readers.integer(1, 10_000_000, "us"),
            default="1000000",
        ),
        "lvskeeper does not raise its priority automatically; use vrrp_rt_priority",
    ),
    *(
        noted(keyword, _UNIT)
        for keyword in (
            define.value(
                "checker_priority", "N", "Nice value of the process of checks.", _NICE, default="0"
            ),
            define.bare("checker_no_swap", "Lock the memory of the process of checks."),
            define.value(
                "checker_rt_priority",
                "N",
                "Real-time priority of the process of checks.",
                _REAL_TIME,
            ),
            Keyword(
                "checker_cpu_affinity",
                "CPU ...",
                "CPUs for the process of checks.",
                vrrp_values.cpus,
                min_words=2,
                max_words=99,
            ),
            define.value(
                "checker_rlimit_rttime",
                "MICROSECONDS",
                "Limit of uninterrupted real-time CPU time.",
                _MICROSECONDS,
                default="10000",
            ),
            define.old(
                define.value("checker_rlimit_rttime", "MICROSECONDS", "", _MICROSECONDS),
                "checker_rlimit_rtime",
            ),
        )
    ),
)

_FIREWALL: Final = (
    noted(
        Keyword(
            "vrrp_iptables",
            "[IN [OUT]]",
            "Chains of iptables for `no_accept`.",
            unsupported_values.names,
            min_words=1,
            max_words=3,
        ),
        _TABLES,
    ),
    noted(
        Keyword(
            "vrrp_ipsets",
            "[NAME ...]",
            "Names of ipsets for `no_accept`.",
            unsupported_values.names,
            max_words=99,
        ),
        _TABLES,
    ),
    noted(
        define.value(
            "nftables_priority",
            "N",
            "Priority of the chains of VRRP.",
            vrrp_values.signed(-400, 400),
            default="-1",
        ),
        _TABLES,
    ),
    noted(define.bare("nftables_ifindex", "Identify interfaces by number in rules."), _TABLES),
    noted(define.bare("nftables_counters", "Add packet counters to rules."), _TABLES),
    noted(
        Keyword(
            "nftables_ipvs",
            "[NAME]",
            "Table of nftables for groups by mark.",
            unsupported_values.name,
        ),
        _TABLES,
    ),
    noted(
        define.value(
            "nftables_ipvs_priority",
            "N",
            "Priority of its chains.",
            vrrp_values.signed(-400, 400),
            default="-1",
        ),
        _TABLES,
    ),
    noted(
        define.value(
            "nftables_ipvs_start_fwmark",
            "N",
            "First fwmark for groups.",
            readers.integer(1, 2**32 - 1),
            default="1000",
        ),
        _TABLES,
    ),
)

_SNMP: Final = tuple(
    noted(keyword, _COUNTERS)
    for keyword in (
        define.value(
            "snmp_vs_stats_update_interval",
            "SECONDS",
            "Age of counters of virtual servers.",
            vrrp_values.seconds(0.001, 30),
            default="5",
        ),
        define.value(
            "snmp_rs_stats_update_interval",
            "SECONDS",
            "Age of counters of real servers.",
            vrrp_values.seconds(0.001, 30),
            default="snmp_vs_stats_update_interval",
        ),
    )
)

_BUFFER_SIZES: Final = tuple(
    noted(keyword, _BUFFERS)
    for what in (
        "vrrp_netlink_cmd",
        "vrrp_netlink_monitor",
        "lvs_netlink_cmd",
        "lvs_netlink_monitor",
        "process_monitor",
    )
    for keyword in (
        define.value(f"{what}_rcv_bufs", "BYTES", "Size of a receive buffer.", _BYTES, default="0"),
        define.flag(f"{what}_rcv_bufs_force", "Allow more than the system's limit."),
    )
)

_RELOADS: Final = (
    noted(
        Keyword(
            "reload_check_config",
            "[LOG]",
            "Check a new file before loading it.",
            unsupported_values.name,
        ),
        _RELOAD,
    ),
    noted(
        define.value(
            "reload_time_file",
            "PATH",
            "File with the time of the next reload.",
            vrrp_values.file_path,
        ),
        _TIMED,
    ),
    noted(define.bare("reload_repeat", "Reload every day at that time."), _TIMED),
    noted(
        Keyword(
            "reload_file",
            "[PATH]",
            "File that exists while the configuration is read.",
            unsupported_values.name,
        ),
        "`lvskeeper status` shows the active configuration",
    ),
    noted(
        define.value(
            "config_save_dir",
            "FOLDER",
            "Folder for copies of the configuration.",
            vrrp_values.file_path,
        ),
        _COPY,
    ),
    noted(
        define.value(
            "tmp_config_directory",
            "FOLDER",
            "Folder for the merged configuration.",
            vrrp_values.file_path,
        ),
        _COPY,
    ),
)

_FILES: Final = (
    noted(
        define.value(
            "json_version", "1|2", "Format of the JSON dump.", readers.choice("1", "2"), default="1"
        ),
        "lvskeeper always writes version 1",
    ),
    noted(
        Keyword(
            "umask",
            "MASK|BIT ...",
            "The umask of scripts, and of the files that the daemon creates.",
            unsupported_values.umask,
            min_words=2,
            max_words=99,
            default="0177",
            as_keepalived=True,
        ),
        "it counts only under the name keepalived",
    ),
    noted(
        define.value(
            "iproute_usr_dir", "FOLDER", "Folder with the names of iproute2.", vrrp_values.file_path
        ),
        "lvskeeper accepts the kernel's names and numbers",
    ),
    noted(
        define.value(
            "iproute_etc_dir",
            "FOLDER",
            "Second folder with the names of iproute2.",
            vrrp_values.file_path,
        ),
        "lvskeeper accepts the kernel's names and numbers",
    ),
)

_GLOBAL: Final = (
    *_NAMED,
    *_PRIORITIES,
    noted(
        define.bare("disable_local_igmp", "Do not report multicast groups on the local link."),
        "set the sysctl net.ipv4.igmp_link_local_mcast_reports to 0 instead",
    ),
    noted(
        define.flag("strict_script_exec", "A setting for how keepalived starts scripts."),
        "lvskeeper has one way to start scripts; enable_script_security checks who can change them",
    ),
    *_FIREWALL,
    *_SNMP,
    *(
        noted(keyword, _NO_DBUS)
        for keyword in (
            define.bare("enable_dbus", "Serve D-Bus."),
            define.value(
                "dbus_service_name",
                "NAME",
                "Name on the bus.",
                readers.text,
                default="org.keepalived.Vrrp1",
            ),
            define.value(
                "dbus_no_interface_name",
                "NAME",
                "Name to use if there is no interface.",
                readers.text,
                default="none",
            ),
        )
    ),
    *_BUFFER_SIZES,
    noted(
        _several(
            "vrrp_rx_bufs_policy",
            "MTU|ADVERT|N",
            "Size of receive buffers of VRRP.",
            unsupported_values.buffer_policy,
        ),
        _BUFFERS,
    ),
    noted(
        define.value(
            "vrrp_rx_bufs_multiplier",
            "N",
            "Multiplier of their size.",
            readers.integer(1, 2**31),
            default="3",
        ),
        _BUFFERS,
    ),
    noted(
        define.value("random_seed", "N", "Seed of random numbers.", _ANY),
        "lvskeeper does not need it",
    ),
    *_RELOADS,
    *_FILES,
    PROXY,
    noted(
        define.value(
            "plugin_dir", "FOLDER", "Folder of plug-ins.", vrrp_values.file_path, origin="T"
        ),
        "lvskeeper has no plug-ins, and keepalived had them only in early versions",
    ),
)

_VIRTUAL: Final = (
    noted(
        define.bare("hashed", "An internal flag of the kernel."), "the kernel sets this flag itself"
    ),
    refuse(
        define.block(
            "failover_pool",
            "N",
            "Real servers that serve while the others lack their quorum.",
            max_words=2,
        ),
        "write its real servers as backup_real_server",
    ),
    noted(define.bare("flag-3", "Third flag of the scheduler."), "no scheduler uses this flag"),
    noted(
        define.value(
            "nat_mask",
            "NETMASK",
            "Netmask of NAT in IPVS of Linux 2.2.",
            readers.granularity,
            origin="T",
        ),
        "IPVS no longer has it since Linux 2.4",
    ),
    *_DPVS_VIRTUAL,
)

_INSTANCE: Final = (
    noted(
        define.value("debug", "N", "Level of debug messages.", readers.integer(0, 4)),
        "it has no effect, as in keepalived",
    ),
    noted(_link("linkbeat_use_polling"), _LINKS),
    noted(
        define.value("kernel_rx_buf_size", "BYTES", "Size of the receive buffer.", _BYTES), _BUFFERS
    ),
    noted(
        define.value(
            "dpdk_interface", "PORT", "DPDK port of the VIPs.", vrrp_values.device, origin="D"
        ),
        "lvskeeper does not use DPDK, and adds VIPs to `interface`",
    ),
)

_GROUP: Final = (
    noted(
        define.bare("global_tracking", "Old keyword: track items for the whole group."),
        "tracked items of a group always apply to all its instances",
    ),
)

_NO_PORT: Final = "an ICMP echo request has no port"
_NO_TLS: Final = "HTTP_GET does not use TLS; use SSL_GET"

TABLES: Final[dict[str, tuple[Keyword, ...]]] = {
    "": _ROOT,
    "global_defs": _GLOBAL,
    "virtual_server": _VIRTUAL,
    "vrrp_instance": _INSTANCE,
    "vrrp_sync_group": _GROUP,
    "HTTP_GET": (
        noted(define.flag("enable_sni", "Send the server name in the TLS handshake."), _NO_TLS),
        noted(
            define.value("sni_name", "NAME", "Server name for the TLS handshake.", readers.header),
            _NO_TLS,
        ),
    ),
    "PING_CHECK": (
        noted(
            define.value("connect_port", "PORT", "Port to connect to.", readers.integer(1, 65_535)),
            _NO_PORT,
        ),
        noted(
            define.value("bind_port", "PORT", "Local port.", readers.integer(1, 65_535)), _NO_PORT
        ),
    ),
    "url": (
        noted(
            define.bare("regex_stack", "Use a separate stack for the regex."),
            "lvskeeper limits the memory of a regex itself",
        ),
    ),
    **_DPVS_TABLES,
}
"""Unsupported keywords by block, including the content of unsupported blocks."""

BLOCKS: Final = tuple(_DPVS_TABLES)
"""Blocks that are not supported at all."""
