"""Keywords of VRRP."""

from typing import Final

from lvskeeper.config.keywords import bfd, checks
from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword, Secret
from lvskeeper.config.model.vrrp_checks import KINDS
from lvskeeper.config.values import readers, vrrp_options
from lvskeeper.config.values import vrrp as vrrp_values

_BURST: Final = readers.integer(1, 2**31 - 1)
_BURST_OR_NONE: Final = readers.integer(0, 2**31 - 1)
_TRACKED: Final = "`NAME [weight N|impaired [reverse|noreverse]]` per line"


def _entries(name: str, doc: str, read: readers.Reader, *, key: str = "") -> Keyword:
    return Keyword(name, "", doc, max_words=1, block=True, entries=read, key=key)


def _alias(name: str, args: str, of: str, read: readers.Reader, key: str) -> Keyword:
    return Keyword(
        name, args, f"Old name of `{of}`.", read, min_words=2, max_words=3, key=key, instead=of
    )


ROOT_BLOCKS: Final = (
    define.block(
        "vrrp_instance",
        "NAME",
        "A virtual router.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="instances",
    ),
    define.block(
        "vrrp_sync_group",
        "NAME",
        "VRRP instances that change their state together.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="groups",
    ),
    define.block(
        "vrrp_script",
        "NAME",
        "A command to track; exit status 0 means success.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="scripts",
    ),
    define.block(
        "vrrp_check",
        "NAME",
        "Probes of a service on this machine to track; all must pass. Without `connect_ip` they "
        "ask 127.0.0.1; if that refuses and all VIPs of the check are IPv6, then ::1. `timeout` "
        "limits their own timeouts. See docs/guides/vip-checks.md.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="checks",
    ),
    define.block(
        "vrrp_resource",
        "NAME",
        "What runs on the master only, such as a service or the claim of a cloud's address. See "
        "docs/guides/resources.md.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="resources",
    ),
    define.block(
        "vrrp_track_process",
        "NAME",
        "Track the number of processes with a given name.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="processes",
    ),
    define.block(
        "track_file",
        "NAME",
        "Track the number in a file. The number, multiplied by the weight, changes the priority.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="files",
    ),
    define.old(
        define.block(
            "track_file", "NAME", "", read=readers.name, min_words=2, max_words=2, key="files"
        ),
        "vrrp_track_file",
    ),
    bfd.ROOT_BLOCK,
    define.block(
        "track_group",
        "NAME",
        "Instances that depend on static entries with `track_group NAME`. lvskeeper restores "
        "such entries if another program removes them, without a fail-over.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="track_groups",
    ),
    define.block(
        "garp_group",
        "",
        "Minimum time between announcements on one or several interfaces.",
        key="garp_groups",
    ),
    _entries(
        "static_ipaddress",
        "Addresses that are always present; same form as `virtual_ipaddress`.",
        vrrp_values.address_entry,
    ),
    _entries(
        "static_routes",
        "Routes that are always present; same form as `virtual_routes`.",
        vrrp_values.route_entry,
    ),
    _entries(
        "static_rules",
        "Rules that are always present; same form as `virtual_rules`.",
        vrrp_values.rule_entry,
    ),
    _entries(
        "interface_up_down_delays",
        "`INTERFACE DOWN [UP]` per line, in seconds. UP is how long a link must be up before "
        "it counts as up; default: DOWN. A link that goes down takes effect immediately.",
        vrrp_values.link_delay,
        key="link_delays",
    ),
)

_GLOBAL_ANNOUNCE: Final = (
    define.value(
        "vrrp_garp_master_delay",
        "SECONDS",
        "A new master announces its VIPs to the neighbours in two bursts of gratuitous ARP, or "
        "of neighbour advertisements in IPv6. This is the time between them; 0: no second "
        "burst. See docs/troubleshooting.md.",
        vrrp_values.whole_seconds(86_400),
        default="5",
    ),
    define.value(
        "vrrp_garp_master_repeat",
        "N",
        "How often a new master announces each VIP in one burst. See docs/troubleshooting.md.",
        _BURST,
        default="5",
    ),
    define.value(
        "vrrp_garp_master_refresh",
        "SECONDS",
        "Interval at which a master announces its VIPs again, for neighbours that have missed "
        "the move. For a minute after a link came up it is 1 second. See "
        "docs/troubleshooting.md.",
        vrrp_values.whole_seconds(86_400),
        default="0: none",
    ),
    define.value(
        "vrrp_garp_master_refresh_repeat",
        "N",
        "Announcements of each address per interval.",
        _BURST,
        default="1",
    ),
    define.value(
        "vrrp_garp_lower_prio_delay",
        "SECONDS",
        "Delay of the second burst after another router has claimed the addresses.",
        vrrp_values.whole_seconds(86_400),
        default="vrrp_garp_master_delay",
    ),
    define.value(
        "vrrp_garp_lower_prio_repeat",
        "N",
        "Announcements of each address in that case.",
        _BURST_OR_NONE,
        default="vrrp_garp_master_repeat",
    ),
    define.value(
        "vrrp_garp_interval",
        "SECONDS",
        "Minimum time between two gratuitous ARPs on an interface, for switches that limit "
        "their rate. See docs/troubleshooting.md.",
        vrrp_values.interval,
        default="0",
    ),
    define.value(
        "vrrp_gna_interval",
        "SECONDS",
        "Minimum time between two unsolicited neighbour advertisements on an interface; they "
        "announce an IPv6 VIP. See docs/troubleshooting.md.",
        vrrp_values.interval,
        default="0",
    ),
    define.flag("vrrp_min_garp", "Announce each address only once."),
    Keyword(
        "vrrp_garp_extra_if",
        "[all] SECONDS",
        "Interval of announcements on the other interfaces of VMACs; 0: none.",
        vrrp_values.extra_interfaces,
        min_words=2,
        max_words=3,
        default="0",
    ),
    _alias(
        "vrrp_vmac_garp_intvl",
        "[all] SECONDS",
        "vrrp_garp_extra_if",
        vrrp_values.extra_interfaces,
        "vrrp_garp_extra_if",
    ),
)

_GLOBAL_VRRP: Final = (
    define.value(
        "vrrp_version",
        "2|3",
        "VRRP version for IPv4. IPv6 always uses version 3.",
        vrrp_values.version,
        default="2",
    ),
    define.value(
        "vrrp_mcast_group4",
        "ADDRESS",
        "Multicast group of IPv4.",
        vrrp_values.group4,
        default="224.0.0.18",
    ),
    define.value(
        "vrrp_mcast_group6",
        "ADDRESS",
        "Multicast group of IPv6.",
        vrrp_values.group6,
        default="ff02::12",
    ),
    define.value(
        "vrrp_down_timer_adverts",
        "N",
        "Number of missing adverts before a takeover.",
        readers.integer(1, 100),
        default="3",
    ),
    define.flag(
        "vrrp_lower_prio_no_advert",
        "A master does not send an advert in response to a lower priority.",
    ),
    define.flag(
        "vrrp_higher_prio_send_advert",
        "A master that yields sends one more advert, so that the new master announces its "
        "addresses again.",
        default="yes",
    ),
    define.flag(
        "vrrp_owner_ignore_adverts", "With priority 255, ignore the adverts of other routers."
    ),
    define.bare("vrrp_check_unicast_src", "Accept unicast adverts only from configured peers."),
    define.flag(
        "vrrp_skip_check_adv_addr", "Compare the addresses in adverts only for a new master."
    ),
    define.flag("vrrp_strict", "Follow the RFC strictly."),
    define.bare(
        "v3_checksum_as_v2",
        "Version 3 over IPv4: send checksums without the pseudo "
        "header (RFC 9568) until a peer uses the other form.",
    ),
    define.value(
        "vrrp_startup_delay",
        "SECONDS",
        "How long the router only listens after its start.",
        readers.seconds(zero=True),
        default="0",
    ),
    define.value(
        "vrrp_delay_after_boot",
        "SECONDS",
        "Only listen until the machine has been up for this long; a later restart does not wait.",
        readers.seconds(zero=True),
        default="0",
    ),
    define.bare("log_unknown_vrids", "Log adverts with an unknown VRID."),
    Keyword(
        "dynamic_interfaces",
        "[allow_if_changes]",
        "Allow interfaces that do not exist yet. The daemon always does; `check` then reports "
        "a warning instead of an error.",
        vrrp_values.dynamic,
        default="no",
    ),
    define.value(
        "default_interface",
        "INTERFACE",
        "Interface of static addresses without one.",
        vrrp_values.device,
        default="eth0",
    ),
    define.value(
        "vmac_prefix",
        "NAME",
        "Prefix of the names of VMACs.",
        vrrp_values.name_prefix,
        default="vrrp",
    ),
    define.value(
        "vmac_addr_prefix",
        "NAME",
        "Prefix of the names of VMACs from `use_vmac_addr`.",
        vrrp_values.name_prefix,
        default="vmac_prefix",
    ),
    define.value(
        "vrrp_fence",
        "SECONDS",
        "Lifetime of VIPs in the kernel. lvskeeper renews it regularly, so the kernel removes "
        "the VIPs if the daemon dies.",
        vrrp_values.seconds(1, 86_400),
        default="off",
    ),
    define.value(
        "vrrp_director_timeout",
        "SECONDS",
        "Let a healthy peer take over if the IPVS process does not respond for this long; "
        "0: never. Has no effect without a virtual server.",
        readers.seconds(zero=True),
        default="20",
    ),
    Keyword(
        "lvs_sync_daemon",
        "INTERFACE [INSTANCE] [id N] [maxlen N] [port N] [ttl N] [group ADDRESS]",
        "Run the kernel's IPVS sync daemon. With an instance, it sends while the instance is "
        "master and otherwise receives. Default of the id: VRID of the instance.",
        vrrp_options.sync_daemon,
        min_words=2,
        max_words=15,
        default="off",
    ),
)

_GLOBAL_PROCESS: Final = (
    define.value(
        "vrrp_priority",
        "N",
        "Nice value of the router process.",
        vrrp_values.signed(-20, 19),
        default="0",
    ),
    define.bare("vrrp_no_swap", "Lock the memory of the router process."),
    define.value(
        "vrrp_rt_priority",
        "N",
        "Real-time priority of the router process (SCHED_RR).",
        readers.integer(1, 99),
        default="off",
    ),
    Keyword(
        "vrrp_cpu_affinity",
        "CPU ...",
        "CPUs for the router process.",
        vrrp_values.cpus,
        min_words=2,
        max_words=99,
        default="all",
    ),
    define.value(
        "vrrp_rlimit_rttime",
        "MICROSECONDS",
        "Limit of uninterrupted real-time CPU time.",
        readers.integer(1, 2**31 - 1, "us"),
        default="none; in keepalived 10000",
    ),
    define.old(
        define.value("vrrp_rlimit_rttime", "MICROSECONDS", "", readers.integer(1, 2**31 - 1, "us")),
        "vrrp_rlimit_rtime",
    ),
    define.flag(
        "use_symlink_paths",
        "Under the name `keepalived`: start a script under its configured "
        "path, not under the target of its links. `lvskeeper run` always does.",
    ),
    define.flag(
        "set_supplementary_groups",
        "Under the name `keepalived`: give scripts all groups of "
        "their user. `lvskeeper run` always does.",
    ),
    define.bare(
        "enable_script_security",
        "Do not run scripts with root's user or group if another user can change them.",
    ),
)

_FIFO: Final = "Named pipe to which lvskeeper writes a line for each transition."
_GLOBAL_NOTIFY: Final = (
    Keyword(
        "notify_fifo", "PATH [USER [GROUP]]", _FIFO, vrrp_values.fifo, min_words=2, max_words=4
    ),
    Keyword(
        "vrrp_notify_fifo", "PATH [USER [GROUP]]", _FIFO, vrrp_values.fifo, min_words=2, max_words=4
    ),
    Keyword(
        "lvs_notify_fifo",
        "PATH [USER [GROUP]]",
        "Named pipe to which lvskeeper writes a line for each transition of servers.",
        vrrp_values.fifo,
        min_words=2,
        max_words=4,
    ),
    define.command(
        "notify_fifo_script", "Reader of `notify_fifo`; gets its path as the last argument."
    ),
    define.command("vrrp_notify_fifo_script", "Reader of `vrrp_notify_fifo`."),
    define.command("lvs_notify_fifo_script", "Reader of `lvs_notify_fifo`."),
    define.flag(
        "rs_init_notifies",
        "Also run `notify_up` and write to pipes for real servers that are up from the start.",
    ),
    define.flag(
        "vrrp_notify_priority_changes", "Also write changes of the effective priority to the pipes."
    ),
    define.bare(
        "fifo_write_vrrp_states_on_reload",
        "After a reload, write the states of sync groups, and of instances that are not master, "
        "to the pipes.",
    ),
    _entries(
        "notification_email",
        "Recipients of the mails that `smtp_alert` asks for; `ADDRESS` or `NAME <ADDRESS>` per "
        "line. See docs/guides/notify.md.",
        vrrp_values.mail_addresses,
    ),
    Keyword(
        "notification_email_from",
        "ADDRESS | NAME <ADDRESS>",
        "Sender of the mails that `smtp_alert` asks for. See docs/guides/notify.md.",
        vrrp_values.mail_address,
        min_words=2,
        max_words=99,
        default="lvskeeper@HOST",
        whole=True,
    ),
    Keyword(
        "smtp_server",
        "HOST [PORT]",
        "Mail server that takes the alerts by plain SMTP, without TLS or a password; usually "
        "127.0.0.1. See docs/guides/notify.md.",
        vrrp_values.mail_server,
        min_words=2,
        max_words=3,
        default="none: no mail; port 25",
    ),
    define.value(
        "smtp_helo_name",
        "NAME",
        "Host name to send in the SMTP greeting.",
        readers.header,
        default="host name",
    ),
    define.value(
        "smtp_connect_timeout",
        "SECONDS",
        "Time limit for sending a mail.",
        readers.seconds(),
        default="30",
    ),
    define.flag(
        "smtp_alert",
        "Send a mail when an instance, a sync group, a real server or a quorum changes its "
        "state. Needs `smtp_server` and `notification_email`. See docs/guides/notify.md.",
        default="no; of real servers yes",
    ),
    define.flag(
        "smtp_alert_vrrp",
        "Send a mail when an instance or a sync group changes its state, as at a fail-over. See "
        "docs/guides/notify.md.",
        default="smtp_alert",
    ),
    define.flag(
        "smtp_alert_checker",
        "Send a mail when a real server goes down or comes up, and when a virtual server loses "
        "or regains its quorum. See docs/guides/notify.md.",
        default="smtp_alert",
    ),
    define.flag(
        "no_checker_emails",
        "Has no effect: lvskeeper sends mails only for real and "
        "virtual servers, not for single checks.",
        default="yes; in keepalived no",
    ),
    define.flag(
        "checker_log_all_failures",
        "Has no effect: every failure is logged.",
        default="yes; in keepalived no",
    ),
    define.bare("no_email_faults", "Send no mail for transitions to FAULT."),
)

GLOBALS: Final = (*_GLOBAL_VRRP, *_GLOBAL_ANNOUNCE, *_GLOBAL_NOTIFY, *_GLOBAL_PROCESS, *bfd.PROCESS)
GLOBAL_KEYS: Final = frozenset(keyword.key for keyword in GLOBALS)

_TRACKS: Final = (
    _entries(
        "track_interface",
        "Interfaces to track; `INTERFACE [weight N|impaired [reverse]]` per line. Without a "
        "weight, a link that is down causes FAULT.",
        vrrp_values.track(vrrp_values.MAX_WEIGHT, link=True),
    ),
    _entries(
        "track_script", f"Scripts to track; {_TRACKED}.", vrrp_values.track(vrrp_values.MAX_WEIGHT)
    ),
    _entries(
        "track_check", f"Checks to track; {_TRACKED}.", vrrp_values.track(vrrp_values.MAX_WEIGHT)
    ),
    _entries(
        "track_file", f"Files to track; {_TRACKED}.", vrrp_values.track(vrrp_values.MAX_FILE_WEIGHT)
    ),
    _entries(
        "track_process",
        f"Processes to track; {_TRACKED}.",
        vrrp_values.track(vrrp_values.MAX_FILE_WEIGHT),
    ),
    bfd.TRACK,
    Keyword(
        "track_virtual_server",
        "",
        "Virtual servers to track; `ADDRESS [PORT]`, `fwmark N` or `group NAME` per line, then "
        "`[weight -N|impaired]`. Without a weight, a lost quorum causes FAULT. It counts only "
        "while a peer can serve more. Set it on all directors.",
        max_words=1,
        block=True,
        entries=vrrp_values.tracked_service,
    ),
)

_NOTIFIES: Final = (
    _entries(
        "resources",
        "Names of `vrrp_resource` blocks. They start in this order, and stop in the reverse one.",
        vrrp_values.names,
    ),
    define.command(
        "notify_master",
        "Command to run once when this director becomes master, as at a fail-over. A failure is "
        "reported, but neither repeats it nor moves the VIPs. See docs/guides/notify.md.",
    ),
    define.command(
        "notify_backup",
        "Command to run when this director becomes backup: at its start, after a fault, or when "
        "it gives the VIPs to another one. See docs/guides/notify.md.",
    ),
    define.command(
        "notify_fault",
        "Command to run when this director goes to FAULT, and so cannot be master, as when its "
        "link is down. See docs/guides/notify.md.",
    ),
    define.command(
        "notify_stop",
        "Command to run when the daemon stops in order; a crash or a loss of power runs "
        "nothing. See docs/guides/notify.md.",
    ),
    define.command(
        "notify",
        "Command to run at every change of the state, after the command for that state. It gets "
        "the additional arguments `INSTANCE|GROUP NAME STATE PRIORITY`. See "
        "docs/guides/notify.md.",
    ),
    define.flag(
        "smtp_alert",
        "Send a mail when it changes its state, as at a fail-over. See docs/guides/notify.md.",
        default="smtp_alert_vrrp",
    ),
    define.flag(
        "notify_priority_changes",
        "Write changes of the effective priority to the pipes.",
        default="vrrp_notify_priority_changes",
    ),
)

_ANNOUNCE: Final = (
    define.value(
        "garp_master_delay",
        "SECONDS",
        "As `vrrp_garp_master_delay` for this instance.",
        vrrp_values.whole_seconds(86_400),
        default="the global value",
    ),
    define.value(
        "garp_master_repeat",
        "N",
        "As `vrrp_garp_master_repeat` for this instance.",
        _BURST,
        default="the global value",
    ),
    define.value(
        "garp_master_refresh",
        "SECONDS",
        "As `vrrp_garp_master_refresh` for this instance.",
        vrrp_values.whole_seconds(86_400),
        default="the global value",
    ),
    define.value(
        "garp_master_refresh_repeat",
        "N",
        "As `vrrp_garp_master_refresh_repeat` for this instance.",
        _BURST,
        default="the global value",
    ),
    define.value(
        "garp_lower_prio_delay",
        "SECONDS",
        "As `vrrp_garp_lower_prio_delay` for this instance.",
        vrrp_values.whole_seconds(86_400),
        default="the global value",
    ),
    define.value(
        "garp_lower_prio_repeat",
        "N",
        "As `vrrp_garp_lower_prio_repeat` for this instance.",
        _BURST_OR_NONE,
        default="the global value",
    ),
    Keyword(
        "garp_extra_if",
        "[all] SECONDS",
        "As `vrrp_garp_extra_if` for this instance.",
        vrrp_values.extra_interfaces,
        min_words=2,
        max_words=3,
        default="the global value",
    ),
    _alias(
        "vmac_garp_intvl",
        "[all] SECONDS",
        "garp_extra_if",
        vrrp_values.extra_interfaces,
        "garp_extra_if",
    ),
)

_ELECTION: Final = (
    define.value(
        "state",
        "MASTER|BACKUP",
        "State after the start; a MASTER may take over immediately.",
        vrrp_values.state,
        default="BACKUP; MASTER with priority 255",
    ),
    define.value(
        "virtual_router_id",
        "N",
        "VRID, the number of this instance in adverts, 1 to 255; required. Directors that share "
        "the VIPs have the same number; other instances of that IP version on the network need "
        "another.",
        readers.integer(1, 255),
    ),
    define.value(
        "priority",
        "N",
        "Priority, 1 to 255. 255 is for the owner of the addresses.",
        vrrp_values.priority,
        default="100; 255 with state MASTER",
    ),
    define.value(
        "advert_int",
        "SECONDS",
        "Time between adverts. Version 2: whole seconds. Version 3: up to 40.95 in steps of 0.01.",
        vrrp_values.seconds(0.01, 255),
        default="1",
    ),
    define.value(
        "version", "2|3", "Version of VRRP.", vrrp_values.version, default="vrrp_version; IPv6 3"
    ),
    Keyword(
        "native_ipv6",
        "[BOOL]",
        "Use IPv6. Not needed if the instance has IPv6 addresses.",
        readers.flag,
        default="no",
        bare=True,
    ),
    define.bare(
        "nopreempt",
        "Do not replace a master of lower priority, so that the VIPs stay where they are when "
        "the preferred director returns.",
    ),
    Keyword(
        "preempt",
        "[BOOL]",
        "The opposite of `nopreempt`.",
        vrrp_values.off,
        default="yes",
        key="nopreempt",
        bare=True,
    ),
    define.value(
        "preempt_delay",
        "SECONDS",
        "How long to wait before replacing a master of lower priority (with `state BACKUP`).",
        readers.seconds(zero=True, high=1000),
        default="0",
    ),
    bfd.FAST_FAILOVER,
    define.value(
        "down_timer_adverts",
        "N",
        "As `vrrp_down_timer_adverts` for this instance.",
        readers.integer(1, 100),
        default="the global value",
    ),
    define.flag(
        "lower_prio_no_advert",
        "As `vrrp_lower_prio_no_advert` for this instance.",
        default="the global value",
    ),
    define.flag(
        "higher_prio_send_advert",
        "As `vrrp_higher_prio_send_advert` for this instance.",
        default="the global value",
    ),
    define.flag(
        "owner_ignore_adverts",
        "As `vrrp_owner_ignore_adverts` for this instance.",
        default="the global value",
    ),
    Keyword(
        "timer_expired_backup",
        "[PRIORITY]",
        "A master whose process was paused for too long becomes backup. PRIORITY is the "
        "highest priority of the other routers; default: 254.",
        vrrp_values.timer_expired,
        default="off",
    ),
    Keyword(
        "thread_timer_expired",
        "[PRIORITY]",
        "Old name of `timer_expired_backup`.",
        vrrp_values.timer_expired,
        key="timer_expired_backup",
        instead="timer_expired_backup",
    ),
    define.flag("strict_mode", "As `vrrp_strict` for this instance.", default="the global value"),
    Keyword(
        "accept",
        "[BOOL]",
        "Accept packets to the virtual addresses, such as ping.",
        readers.flag,
        default="yes; with vrrp_strict only for priority 255",
        bare=True,
    ),
    Keyword(
        "no_accept", "[BOOL]", "The opposite of `accept`.", vrrp_values.off, key="accept", bare=True
    ),
)

_NETWORK: Final = (
    define.value(
        "interface",
        "INTERFACE",
        "Network interface that carries the adverts, by which a master shows that it lives, and "
        "by default the VIPs; optional for unicast with a source address.",
        vrrp_values.device,
    ),
    define.value(
        "vrf",
        "INTERFACE",
        "Device of the VRF that carries the adverts, for unicast without `interface`.",
        vrrp_values.device,
        default="none",
    ),
    _entries(
        "unicast_peer",
        "Addresses of the other routers, to use unicast instead of multicast; "
        "`ADDRESS [min_ttl N] [max_ttl N]` per line.",
        vrrp_values.peer,
    ),
    define.value(
        "unicast_src_ip",
        "ADDRESS",
        "Source address of adverts.",
        vrrp_values.source,
        default="the first address of the interface",
    ),
    define.value(
        "mcast_src_ip", "ADDRESS", "Source address of multicast adverts.", vrrp_values.source
    ),
    define.value(
        "mcast_dst_ip",
        "ADDRESS",
        "Multicast group.",
        vrrp_values.multicast,
        default="vrrp_mcast_group4, vrrp_mcast_group6",
    ),
    define.bare(
        "unicast_fault_no_peer",
        "Go to FAULT instead of using multicast if there is no unicast peer.",
    ),
    define.bare("check_unicast_src", "Accept unicast adverts only from configured peers."),
    define.value(
        "unicast_ttl", "N", "TTL of unicast adverts.", readers.integer(1, 255), default="255"
    ),
    Keyword(
        "old_unicast_checksum",
        "[never]",
        "Send unicast checksums like keepalived before 1.3.7 until a peer uses another form; "
        "`never`: do not accept them either.",
        vrrp_values.old_checksum,
        default="to peers that send it",
    ),
    define.flag(
        "skip_check_adv_addr",
        "As `vrrp_skip_check_adv_addr` for this instance.",
        default="the global value",
    ),
    define.flag(
        "v3_checksum_as_v2", "As in `global_defs` for this instance.", default="the global value"
    ),
    define.bare("track_src_ip", "Has no effect: a missing source address always causes FAULT."),
    define.bare("dont_track_primary", "Ignore the state of the instance's own interface."),
    Keyword(
        "use_vmac",
        "[[name] DEVICE] [MAC]",
        "Give the VIPs a MAC address of their own, on a macvlan device (a VMAC). It moves with "
        "them, so that the neighbours' ARP entries stay right after a fail-over. See "
        "docs/troubleshooting.md.",
        vrrp_options.vmac,
        max_words=6,
        default="off; named vrrp.VRID",
    ),
    define.bare(
        "vmac_xmit_base", "Send adverts on the interface below the VMAC; always on for unicast."
    ),
    define.bare("use_vmac_addr", "Also create VMACs for addresses on other interfaces."),
    Keyword(
        "use_ipvlan",
        "[bridge|private|vepa] [[name] DEVICE] [ADDRESS[/LENGTH]]",
        "Create an ipvlan device.",
        vrrp_options.ipvlan,
        max_words=6,
        default="off",
    ),
    define.value(
        "lvs_sync_daemon_interface",
        "INTERFACE",
        "Old form of `lvs_sync_daemon` with this instance.",
        vrrp_values.device,
    ),
)

_HOLDINGS: Final = (
    _entries(
        "virtual_ipaddress",
        "The virtual addresses (VIPs); `ADDRESS[/LENGTH] [dev INTERFACE] [scope S] [brd "
        "A|+|-] [label L] [peer A[/L]] [preferred_lft N|forever] [no_track] ...` per line.",
        vrrp_values.address_entry,
    ),
    _entries(
        "virtual_ipaddress_excluded",
        "Further addresses that move with the VIPs, such as the real servers' gateway with NAT. "
        "They are not part of the adverts, and may be of any address family. See "
        "docs/guides/nat.md.",
        vrrp_values.address_entry,
    ),
    define.bare("no_virtual_ipaddress", "Allow an instance without VIPs."),
    define.bare(
        "promote_secondaries",
        "Keep secondary addresses of the interface when the primary one is removed.",
    ),
    _entries(
        "virtual_routes",
        "Routes that only the master has; same form as `ip route`.",
        vrrp_values.route_entry,
    ),
    _entries(
        "virtual_rules",
        "Routing rules that only the master has; same form as `ip rule`.",
        vrrp_values.rule_entry,
    ),
)

_INSTANCE: Final = (
    *_NETWORK[:1],
    *_ELECTION,
    *_HOLDINGS,
    *_NETWORK[1:],
    define.secret(define.block("authentication", "", "Authentication for VRRP version 2.")),
    define.secret(
        define.block(
            "auth_hmac", "", "Signed adverts for both VRRP versions (as in keepalived 2.4)."
        )
    ),
    *_TRACKS,
    *_ANNOUNCE,
    *_NOTIFIES,
    define.command(
        "notify_deleted", "Run instead of `notify_fault` when a reload removes the instance."
    ),
    define.command(
        "notify_master_rx_lower_pri", "Run when a master receives an advert with a lower priority."
    ),
)

_GROUP: Final = (
    _entries("group", "Names of the instances, one or more per line.", vrrp_values.names),
    *_TRACKS,
    define.bare("sync_group_tracking_weight", "Let the weights of single members count too."),
    *_NOTIFIES,
)

_RESOURCE: Final = (
    define.command(
        "start_command",
        "Command that starts the service or claims the address. A master runs it until it "
        "succeeds; required. See docs/guides/cloud.md.",
    ),
    define.command(
        "check_command",
        "Command that exits with 0 if the resource works here. A master runs it every "
        "`interval`; a failure restarts the resource. See docs/guides/cloud.md.",
    ),
    define.value("check", "NAME", "A `vrrp_check` in place of `check_command`.", readers.name),
    define.command("stop_command", "A director that is not master runs it until it succeeds."),
    define.value(
        "interval",
        "SECONDS",
        "Time between checks.",
        vrrp_values.seconds(0.1, 86_400),
        default="10",
    ),
    define.value(
        "timeout",
        "SECONDS",
        "Time limit of each command, and of the wait for the peer's stop.",
        vrrp_values.seconds(0.1, 3600),
        default="30",
    ),
    define.value(
        "warmup",
        "SECONDS",
        "Time after a start until a check must pass. The default is `interval` times "
        "(`attempts` + 2), and 0 without a `stop_command`.",
        vrrp_values.seconds(0, 86_400),
    ),
    define.value(
        "attempts",
        "N",
        "Failed starts in a row after which the master is impaired.",
        readers.integer(1, 1000),
        default="3",
    ),
    Keyword(
        "user",
        "USER [GROUP]",
        "User that runs the commands.",
        readers.user,
        min_words=2,
        max_words=3,
        default="script_user",
    ),
)

_SCRIPT: Final = (
    Keyword(
        "script",
        '"CMD ARGS"',
        "Command to run, without a shell; required.",
        vrrp_values.script,
        min_words=2,
        max_words=99,
        whole=True,
        secret=Secret.ARGUMENTS,
    ),
    define.value(
        "interval", "SECONDS", "Time between runs.", vrrp_values.seconds(0.001, 86_400), default="1"
    ),
    define.value(
        "timeout", "SECONDS", "Time limit of a run.", readers.seconds(), default="interval"
    ),
    Keyword(
        "weight",
        "N|impaired [reverse]",
        f"Change of the priority, -253 to 253. {vrrp_values.IMPAIRS}",
        vrrp_values.weight(vrrp_values.MAX_WEIGHT),
        min_words=2,
        max_words=3,
        default="0: a failure causes FAULT",
    ),
    define.value(
        "rise",
        "N",
        "Consecutive successes until it counts as successful.",
        readers.integer(1, 2**31 - 1),
        default="1",
    ),
    define.value(
        "fall",
        "N",
        "Consecutive failures until it counts as failed.",
        readers.integer(1, 2**31 - 1),
        default="1",
    ),
    Keyword(
        "user",
        "USER [GROUP]",
        "User that runs it.",
        readers.user,
        min_words=2,
        max_words=3,
        default="script_user",
    ),
    define.bare(
        "init_fail",
        "At the start, wait for `rise` successes instead of one; not under the name keepalived.",
    ),
    define.bare(
        "primary_only",
        "It passes only on the primary of a database. The addresses are only there, a replica is "
        "no problem, and no director preempts. It allows no `weight`.",
    ),
)

_PROCESS: Final = (
    Keyword(
        "process",
        "PATH [ARGUMENT ...]",
        "Path and arguments of the processes to count; required.",
        vrrp_values.process,
        min_words=2,
        max_words=99,
    ),
    Keyword(
        "param_match",
        "[initial|partial]",
        "How to compare arguments. Default: exactly. `partial`: the process may have more "
        "arguments. `initial`: the last one may also be longer.",
        vrrp_values.argument_match,
        default="any arguments if none are set",
    ),
    Keyword(
        "weight",
        "N|impaired [reverse]",
        f"Change of the priority, -254 to 254. {vrrp_values.IMPAIRS}",
        vrrp_values.weight(vrrp_values.MAX_FILE_WEIGHT),
        min_words=2,
        max_words=3,
        default="0: a failure causes FAULT",
    ),
    define.value(
        "quorum", "N", "Minimum number of processes.", readers.integer(1, 65_535), default="1"
    ),
    define.value(
        "quorum_max",
        "N",
        "Maximum number of processes.",
        readers.integer(0, 65_535),
        default="0: no bound",
    ),
    define.value(
        "delay",
        "SECONDS",
        "Default of both delays.",
        readers.seconds(zero=True, high=3600),
        default="0",
    ),
    define.value(
        "terminate_delay",
        "SECONDS",
        "How long there must be too few processes before it counts as failed.",
        readers.seconds(zero=True, high=3600),
        default="delay",
    ),
    define.value(
        "fork_delay",
        "SECONDS",
        "How long there must be enough processes before it counts as successful.",
        readers.seconds(zero=True, high=3600),
        default="delay",
    ),
    define.bare("full_command", "Compare the whole path instead of the kernel's short name."),
)

_FILE: Final = (
    define.text("file", "PATH", "Path of the file; required.", vrrp_values.file_path),
    Keyword(
        "weight",
        "N|impaired [reverse]",
        "Multiplier of the number in the file, -254 to 254. "
        "With `impaired`, a number other than 0 impairs the instance.",
        vrrp_values.weight(vrrp_values.MAX_FILE_WEIGHT),
        min_words=2,
        max_words=3,
        default="1",
    ),
    Keyword(
        "init_file",
        "[N] [overwrite]",
        "Create the file with this number at the start.",
        vrrp_values.init_file,
        max_words=3,
        default="off; 0",
    ),
)

_GARP_GROUP: Final = (
    define.value(
        "garp_interval", "SECONDS", "As `vrrp_garp_interval`.", vrrp_values.interval, default="0"
    ),
    define.value(
        "gna_interval", "SECONDS", "As `vrrp_gna_interval`.", vrrp_values.interval, default="0"
    ),
    define.value("interface", "INTERFACE", "A single interface.", vrrp_values.device),
    _entries("interfaces", "Interfaces that share the minimum time.", vrrp_values.devices),
)

_AUTHENTICATION: Final = (
    define.value(
        "auth_type",
        "PASS|AH",
        "Password, or IP authentication header (AH).",
        readers.choice("PASS", "AH"),
    ),
    define.secret(
        define.value("auth_pass", "PASSWORD", "Password of up to 8 bytes.", vrrp_values.password)
    ),
)

_HMAC: Final = (
    Keyword(
        "key",
        "ID VALUE|hex:DIGITS|file:PATH",
        "A key of 32 to 64 bytes with its number; all keys are accepted. Relative paths start "
        "at the folder of the configuration.",
        vrrp_options.hmac_key,
        min_words=3,
        max_words=3,
        key="keys",
        many=True,
        secret=Secret.KEY,
    ),
    define.value(
        "active_key",
        "ID",
        "Number of the key for signing.",
        readers.integer(1, 255),
        default="the only key",
    ),
    define.value(
        "time_window",
        "SECONDS",
        "Largest allowed difference between the clocks.",
        vrrp_values.seconds(1, 300),
        default="3 times advert_int, 5 to 300",
    ),
    define.value(
        "anti_replay",
        "time|monotonic",
        "How to detect repeated packets.",
        readers.choice("time", "monotonic"),
        default="time",
    ),
    define.value(
        "mode",
        "enforce|permissive|receive-only",
        "`enforce`: sign, and accept only signed adverts. `permissive`: sign, and also accept "
        "unsigned ones. `receive-only`: do not sign, and accept both.",
        readers.choice("enforce", "permissive", "receive-only"),
        default="enforce",
    ),
)
_CHECK: Final = (
    *(keyword for keyword in _SCRIPT if keyword.name not in {"script", "user", "init_fail"}),
    define.bare("init_fail", "At the start, wait for `rise` successes instead of one."),
    *(keyword for keyword in checks.BLOCKS if keyword.name in KINDS),
)

TABLES: Final = (
    ("vrrp_instance", _INSTANCE),
    ("authentication", _AUTHENTICATION),
    ("auth_hmac", _HMAC),
    ("vrrp_sync_group", _GROUP),
    ("vrrp_script", _SCRIPT),
    ("vrrp_check", _CHECK),
    ("vrrp_resource", _RESOURCE),
    ("vrrp_track_process", _PROCESS),
    ("track_file", _FILE),
    ("vrrp_track_file", _FILE),
    (
        "track_group",
        (_entries("group", "Names of the instances, one or more per line.", vrrp_values.names),),
    ),
    ("garp_group", _GARP_GROUP),
    *bfd.TABLE,
)
"""The keywords of each VRRP block."""

NAMED: Final = frozenset(keyword.name for keyword in ROOT_BLOCKS if keyword.read is not None)
"""Blocks with a name on their first line."""

ROOT_NAMES: Final = frozenset(keyword.name for keyword in ROOT_BLOCKS)
