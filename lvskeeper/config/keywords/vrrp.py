"""Keywords of VRRP."""

from typing import Final

from lvskeeper.config.keywords import bfd
from lvskeeper.config.keywords import keyword as k
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import readers as v
from lvskeeper.config.values import vrrp as w
from lvskeeper.config.values import vrrp_options as o

_BURST: Final = v.integer(1, 2**31 - 1)
_BURST_OR_NONE: Final = v.integer(0, 2**31 - 1)
_TRACKED: Final = "`NAME [weight N|impaired [reverse|noreverse]]` per line"


def _entries(name: str, doc: str, read: v.Reader, *, key: str = "") -> Keyword:
    return Keyword(name, "", doc, "K", max_words=1, block=True, entries=read, key=key)


def _alias(name: str, args: str, of: str, read: v.Reader, key: str) -> Keyword:
    return Keyword(
        name, args, f"Old name of `{of}`.", "K", read, min_words=2, max_words=3, key=key, instead=of
    )


ROOT_BLOCKS: Final = (
    k.block("vrrp_instance", "NAME", "A virtual router.", read=v.name, min_words=2, max_words=2,
            key="instances"),
    k.block("vrrp_sync_group", "NAME", "VRRP instances that change their state together.",
            read=v.name, min_words=2, max_words=2, key="groups"),
    k.block("vrrp_script", "NAME", "A command to track; exit status 0 means success.",
            read=v.name, min_words=2, max_words=2, key="scripts"),
    k.block("vrrp_track_process", "NAME", "Track the number of processes with a given name.",
            read=v.name, min_words=2, max_words=2, key="processes"),
    k.block("track_file", "NAME", "Track the number in a file. The number, multiplied by the "
            "weight, changes the priority.",
            read=v.name, min_words=2, max_words=2, key="files"),
    k.old(k.block("track_file", "NAME", "", read=v.name, min_words=2, max_words=2, key="files"),
          "vrrp_track_file"),
    bfd.ROOT_BLOCK,
    k.block("track_group", "NAME",
            "Instances that depend on static entries with `track_group NAME`. lvskeeper restores "
            "such entries if another program removes them, without a fail-over.",
            read=v.name, min_words=2, max_words=2, key="track_groups"),
    k.block("garp_group", "", "Minimum time between announcements on one or several interfaces.",
            key="garp_groups"),
    _entries("static_ipaddress", "Addresses that are always present; same form as "
             "`virtual_ipaddress`.",
             w.address_entry),
    _entries("static_routes", "Routes that are always present; same form as `virtual_routes`.",
             w.route_entry),
    _entries("static_rules", "Rules that are always present; same form as `virtual_rules`.",
             w.rule_entry),
    _entries("interface_up_down_delays",
             "`INTERFACE DOWN [UP]` per line, in seconds. UP is how long a link must be up before "
             "it counts as up; default: DOWN. A link that goes down takes effect immediately.",
             w.link_delay, key="link_delays"),
)  # fmt: skip

_GLOBAL_ANNOUNCE: Final = (
    k.value("vrrp_garp_master_delay", "SECONDS",
            "Time between the first and the second burst of announcements; 0: no second burst.",
            w.whole_seconds(86_400), default="5"),
    k.value("vrrp_garp_master_repeat", "N", "Announcements of each address per burst.", _BURST,
            default="5"),
    k.value("vrrp_garp_master_refresh", "SECONDS",
            "Interval of repeated announcements by a master. For a minute after a link came up it "
            "is 1 second.",
            w.whole_seconds(86_400), default="0: none"),
    k.value("vrrp_garp_master_refresh_repeat", "N", "Announcements of each address per interval.",
            _BURST, default="1"),
    k.value("vrrp_garp_lower_prio_delay", "SECONDS",
            "Delay of the second burst after another router has claimed the addresses.",
            w.whole_seconds(86_400), default="vrrp_garp_master_delay"),
    k.value("vrrp_garp_lower_prio_repeat", "N", "Announcements of each address in that case.",
            _BURST_OR_NONE,
            default="vrrp_garp_master_repeat"),
    k.value("vrrp_garp_interval", "SECONDS",
            "Minimum time between two gratuitous ARPs on an interface.", w.interval, default="0"),
    k.value("vrrp_gna_interval", "SECONDS",
            "Minimum time between two unsolicited neighbour advertisements on an interface.",
            w.interval, default="0"),
    k.flag("vrrp_min_garp", "Announce each address only once."),
    Keyword("vrrp_garp_extra_if", "[all] SECONDS",
            "Interval of announcements on the other interfaces of VMACs; 0: none.", "K",
            w.extra_interfaces, min_words=2, max_words=3, default="0"),
    _alias("vrrp_vmac_garp_intvl", "[all] SECONDS", "vrrp_garp_extra_if", w.extra_interfaces,
           "vrrp_garp_extra_if"),
)  # fmt: skip

_GLOBAL_VRRP: Final = (
    k.value("vrrp_version", "2|3", "VRRP version for IPv4. IPv6 always uses version 3.", w.version,
            default="2"),
    k.value("vrrp_mcast_group4", "ADDRESS", "Multicast group of IPv4.", w.group4,
            default="224.0.0.18"),
    k.value("vrrp_mcast_group6", "ADDRESS", "Multicast group of IPv6.", w.group6,
            default="ff02::12"),
    k.value("vrrp_down_timer_adverts", "N", "Number of missing adverts before a takeover.",
            v.integer(1, 100), default="3"),
    k.flag("vrrp_lower_prio_no_advert", "A master does not send an advert in response to a lower "
           "priority."),
    k.flag("vrrp_higher_prio_send_advert",
           "A master that yields sends one more advert, so that the new master announces its "
           "addresses again.", default="yes"),
    k.flag("vrrp_owner_ignore_adverts", "With priority 255, ignore the adverts of other routers."),
    k.bare("vrrp_check_unicast_src", "Accept unicast adverts only from configured peers."),
    k.flag("vrrp_skip_check_adv_addr", "Compare the addresses in adverts only for a new master."),
    k.flag("vrrp_strict", "Follow the RFC strictly."),
    k.bare("v3_checksum_as_v2", "Version 3 over IPv4: send checksums without the pseudo "
           "header (RFC 9568) until a peer uses the other form."),
    k.value("vrrp_startup_delay", "SECONDS", "How long the router only listens after its start.",
            v.seconds(zero=True), default="0"),
    k.value("vrrp_delay_after_boot", "SECONDS", "Only listen until the machine has been up for "
            "this long; a later restart does not wait.", v.seconds(zero=True), default="0"),
    k.bare("log_unknown_vrids", "Log adverts with an unknown VRID."),
    Keyword("dynamic_interfaces", "[allow_if_changes]",
            "Allow interfaces that do not exist yet. The daemon always does; `check` then reports "
            "a warning instead of an error.", "K", w.dynamic, default="no"),
    k.value("default_interface", "INTERFACE", "Interface of static addresses without one.",
            w.device, default="eth0"),
    k.value("vmac_prefix", "NAME", "Prefix of the names of VMACs.", w.name_prefix, default="vrrp"),
    k.value("vmac_addr_prefix", "NAME", "Prefix of the names of VMACs from `use_vmac_addr`.",
            w.name_prefix,
            default="vmac_prefix"),
    k.value("vrrp_fence", "SECONDS",
            "Lifetime of VIPs in the kernel. lvskeeper renews it regularly, so the kernel removes "
            "the VIPs if the daemon dies.",
            w.seconds(1, 86_400), default="off", origin="L"),
    k.value("vrrp_director_timeout", "SECONDS",
            "Let a healthy peer take over if the IPVS process does not respond for this long; "
            "0: never. Has no effect without a virtual server.",
            v.seconds(zero=True), default="20", origin="L"),
    Keyword("lvs_sync_daemon",
            "INTERFACE [INSTANCE] [id N] [maxlen N] [port N] [ttl N] [group ADDRESS]",
            "Run the kernel's IPVS sync daemon. With an instance, it sends while the instance is "
            "master and otherwise receives. Default of the id: VRID of the instance.",
            "K", o.sync_daemon, min_words=2, max_words=15, default="off"),
)  # fmt: skip

_GLOBAL_PROCESS: Final = (
    k.value("vrrp_priority", "N", "Nice value of the router process.", w.signed(-20, 19),
            default="0"),
    k.bare("vrrp_no_swap", "Lock the memory of the router process."),
    k.value("vrrp_rt_priority", "N", "Real-time priority of the router process (SCHED_RR).",
            v.integer(1, 99), default="off"),
    Keyword("vrrp_cpu_affinity", "CPU ...", "CPUs for the router process.", "K", w.cpus,
            min_words=2, max_words=99, default="all"),
    k.value("vrrp_rlimit_rttime", "MICROSECONDS", "Limit of uninterrupted real-time CPU time.",
            v.integer(1, 2**31 - 1, "us"), default="none; in keepalived 10000"),
    k.old(k.value("vrrp_rlimit_rttime", "MICROSECONDS", "", v.integer(1, 2**31 - 1, "us")),
          "vrrp_rlimit_rtime"),
    k.flag("use_symlink_paths", "Under the name `keepalived`: start a script under its configured "
           "path, not under the target of its links. `lvskeeper run` always does."),
    k.flag("set_supplementary_groups", "Under the name `keepalived`: give scripts all groups of "
           "their user. `lvskeeper run` always does."),
    k.bare("enable_script_security", "Do not run scripts as root if another user can change them."),
)  # fmt: skip

_FIFO: Final = "Named pipe to which lvskeeper writes a line for each transition."
_GLOBAL_NOTIFY: Final = (
    Keyword("notify_fifo", "PATH [USER [GROUP]]", _FIFO, "K", w.fifo, min_words=2, max_words=4),
    Keyword("vrrp_notify_fifo", "PATH [USER [GROUP]]", _FIFO, "K", w.fifo, min_words=2,
        max_words=4),
    Keyword("lvs_notify_fifo", "PATH [USER [GROUP]]",
            "Named pipe to which lvskeeper writes a line for each transition of servers.", "K",
            w.fifo, min_words=2, max_words=4),
    k.command("notify_fifo_script", "Reader of `notify_fifo`; gets its path as the last argument."),
    k.command("vrrp_notify_fifo_script", "Reader of `vrrp_notify_fifo`."),
    k.command("lvs_notify_fifo_script", "Reader of `lvs_notify_fifo`."),
    k.flag("rs_init_notifies", "Also run `notify_up` and write to pipes for real servers that are "
           "up from the start."),
    k.flag("vrrp_notify_priority_changes",
           "Also write changes of the effective priority to the pipes."),
    _entries("notification_email", "Recipients of mail alerts; `ADDRESS` or `NAME <ADDRESS>` per "
             "line.",
             w.mail_addresses),
    Keyword("notification_email_from", "ADDRESS | NAME <ADDRESS>", "Sender of mail alerts.", "K",
            w.mail_address, min_words=2, max_words=99, default="lvskeeper@HOST", whole=True),
    Keyword("smtp_server", "HOST [PORT]", "Mail server.", "K", w.mail_server, min_words=2,
            max_words=3, default="none: no mail; port 25"),
    k.value("smtp_helo_name", "NAME", "Host name to send in the SMTP greeting.", v.header,
            default="host name"),
    k.value("smtp_connect_timeout", "SECONDS", "Time limit for sending a mail.", v.seconds(),
            default="30"),
    k.flag("smtp_alert", "Send a mail for each transition.",
           default="no; of real servers yes"),
    k.flag("smtp_alert_vrrp", "Send a mail for each VRRP transition.", default="smtp_alert"),
    k.flag("smtp_alert_checker", "Send a mail for each transition of a real or virtual server.",
           default="smtp_alert"),
    k.flag("no_checker_emails", "Has no effect: lvskeeper sends mails only for real and "
           "virtual servers, not for single checks.",
           default="yes; in keepalived no"),
    k.flag("checker_log_all_failures", "Has no effect: every failure is logged.",
           default="yes; in keepalived no"),
    k.bare("no_email_faults", "Send no mail for transitions to FAULT."),
)  # fmt: skip

GLOBALS: Final = (
    *_GLOBAL_VRRP, *_GLOBAL_ANNOUNCE, *_GLOBAL_NOTIFY, *_GLOBAL_PROCESS, *bfd.PROCESS,
)  # fmt: skip
GLOBAL_KEYS: Final = frozenset(keyword.key for keyword in GLOBALS)

_TRACKS: Final = (
    _entries("track_interface",
             "Interfaces to track; `INTERFACE [weight N|impaired [reverse]]` per line. Without a "
             "weight, a link that is down causes FAULT.",
             w.track(w.MAX_WEIGHT, link=True)),
    _entries("track_script", f"Scripts to track; {_TRACKED}.", w.track(w.MAX_WEIGHT)),
    _entries("track_file", f"Files to track; {_TRACKED}.", w.track(w.MAX_FILE_WEIGHT)),
    _entries("track_process", f"Processes to track; {_TRACKED}.", w.track(w.MAX_FILE_WEIGHT)),
    bfd.TRACK,
    Keyword("track_virtual_server", "",
            "Virtual servers to track; `ADDRESS [PORT]`, `fwmark N` or `group NAME` per line, then "
            "`[weight -N|impaired]`. Without a weight, a lost quorum causes FAULT. It counts only "
            "while a peer can serve more. Set it on all directors.",
            "L", max_words=1, block=True, entries=w.tracked_service),
)  # fmt: skip

_NOTIFIES: Final = (
    k.command("notify_master", "Run when it becomes master."),
    k.command("notify_backup", "Run when it becomes backup."),
    k.command("notify_fault", "Run when it goes to FAULT."),
    k.command("notify_stop", "Run when the daemon stops."),
    k.command("notify", "Run on every transition, with the additional arguments "
              "`INSTANCE|GROUP NAME STATE PRIORITY`."),
    k.flag("smtp_alert", "Send a mail for each transition.", default="smtp_alert_vrrp"),
    k.flag("notify_priority_changes", "Write changes of the effective priority to the pipes.",
           default="vrrp_notify_priority_changes"),
)  # fmt: skip

_ANNOUNCE: Final = (
    k.value("garp_master_delay", "SECONDS", "As `vrrp_garp_master_delay` for this instance.",
            w.whole_seconds(86_400), default="the global value"),
    k.value("garp_master_repeat", "N", "As `vrrp_garp_master_repeat` for this instance.", _BURST,
            default="the global value"),
    k.value("garp_master_refresh", "SECONDS", "As `vrrp_garp_master_refresh` for this instance.",
            w.whole_seconds(86_400), default="the global value"),
    k.value("garp_master_refresh_repeat", "N",
            "As `vrrp_garp_master_refresh_repeat` for this instance.",
            _BURST, default="the global value"),
    k.value("garp_lower_prio_delay", "SECONDS",
            "As `vrrp_garp_lower_prio_delay` for this instance.",
            w.whole_seconds(86_400), default="the global value"),
    k.value("garp_lower_prio_repeat", "N", "As `vrrp_garp_lower_prio_repeat` for this instance.",
            _BURST_OR_NONE, default="the global value"),
    Keyword("garp_extra_if", "[all] SECONDS", "As `vrrp_garp_extra_if` for this instance.", "K",
            w.extra_interfaces, min_words=2, max_words=3, default="the global value"),
    _alias("vmac_garp_intvl", "[all] SECONDS", "garp_extra_if", w.extra_interfaces,
           "garp_extra_if"),
)  # fmt: skip

_ELECTION: Final = (
    k.value("state", "MASTER|BACKUP", "State after the start; a MASTER may take over immediately.",
            w.state, default="BACKUP; MASTER with priority 255"),
    k.value("virtual_router_id", "N", "VRID, the number of the virtual router in adverts, 1 to "
            "255; required.",
            v.integer(1, 255)),
    k.value("priority", "N", "Priority, 1 to 255. 255 is for the owner of the addresses.",
            w.priority,
            default="100; 255 with state MASTER"),
    k.value("advert_int", "SECONDS",
            "Time between adverts. Version 2: whole seconds. Version 3: up to 40.95 in steps of "
            "0.01.",
            w.seconds(0.01, 255), default="1"),
    k.value("version", "2|3", "Version of VRRP.", w.version, default="vrrp_version; IPv6 3"),
    Keyword("native_ipv6", "[BOOL]", "Use IPv6. Not needed if the instance has IPv6 addresses.",
            "K", v.flag,
            default="no", bare=True),
    k.bare("nopreempt", "Do not replace a master of lower priority."),
    Keyword("preempt", "[BOOL]", "The opposite of `nopreempt`.", "K", w.off, default="yes",
            key="nopreempt", bare=True),
    k.value("preempt_delay", "SECONDS",
            "How long to wait before replacing a master of lower priority (with `state BACKUP`).",
            v.seconds(zero=True, high=1000), default="0"),
    bfd.FAST_FAILOVER,
    k.value("down_timer_adverts", "N", "As `vrrp_down_timer_adverts` for this instance.",
            v.integer(1, 100), default="the global value"),
    k.flag("lower_prio_no_advert", "As `vrrp_lower_prio_no_advert` for this instance.",
           default="the global value"),
    k.flag("higher_prio_send_advert", "As `vrrp_higher_prio_send_advert` for this instance.",
           default="the global value"),
    k.flag("owner_ignore_adverts", "As `vrrp_owner_ignore_adverts` for this instance.",
           default="the global value"),
    Keyword("timer_expired_backup", "[PRIORITY]",
            "A master whose process was paused for too long becomes backup. PRIORITY is the "
            "highest priority of the other routers; default: 254.",
            "K", w.timer_expired, default="off"),
    Keyword("thread_timer_expired", "[PRIORITY]", "Old name of `timer_expired_backup`.", "K",
            w.timer_expired, key="timer_expired_backup", instead="timer_expired_backup"),
    k.flag("strict_mode", "As `vrrp_strict` for this instance.", default="the global value"),
    Keyword("accept", "[BOOL]", "Accept packets to the virtual addresses, such as ping.", "K",
            v.flag,
            default="yes; with vrrp_strict only for priority 255", bare=True),
    Keyword("no_accept", "[BOOL]", "The opposite of `accept`.", "K", w.off, key="accept",
            bare=True),
)  # fmt: skip

_NETWORK: Final = (
    k.value("interface", "INTERFACE",
            "Network interface; optional for unicast with a source address.", w.device),
    k.value("vrf", "INTERFACE",
            "Device of the VRF that carries the adverts, for unicast without `interface`.",
            w.device, default="none"),
    _entries("unicast_peer",
             "Addresses of the other routers, to use unicast instead of multicast; "
             "`ADDRESS [min_ttl N] [max_ttl N]` per line.",
             w.peer),
    k.value("unicast_src_ip", "ADDRESS", "Source address of adverts.", w.source,
            default="the first address of the interface"),
    k.value("mcast_src_ip", "ADDRESS", "Source address of multicast adverts.", w.source),
    k.value("mcast_dst_ip", "ADDRESS", "Multicast group.", w.multicast,
            default="vrrp_mcast_group4, vrrp_mcast_group6"),
    k.bare("unicast_fault_no_peer", "Go to FAULT instead of using multicast if there is no "
           "unicast peer."),
    k.bare("check_unicast_src", "Accept unicast adverts only from configured peers."),
    k.value("unicast_ttl", "N", "TTL of unicast adverts.", v.integer(1, 255), default="255"),
    Keyword("old_unicast_checksum", "[never]",
            "Send unicast checksums like keepalived before 1.3.7 until a peer uses another form; "
            "`never`: do not accept them either.",
            "K", w.old_checksum, default="to peers that send it"),
    k.flag("skip_check_adv_addr", "As `vrrp_skip_check_adv_addr` for this instance.",
           default="the global value"),
    k.flag("v3_checksum_as_v2", "As in `global_defs` for this instance.",
           default="the global value"),
    k.bare("track_src_ip",
           "Has no effect: a missing source address always causes FAULT."),
    k.bare("dont_track_primary", "Ignore the state of the instance's own interface."),
    Keyword("use_vmac", "[[name] DEVICE] [MAC]",
            "Create a macvlan device with the virtual MAC address.", "K", o.vmac,
            max_words=6, default="off; named vrrp.VRID"),
    k.bare("vmac_xmit_base",
           "Send adverts on the interface below the VMAC; always on for unicast."),
    k.bare("use_vmac_addr", "Also create VMACs for addresses on other interfaces."),
    Keyword("use_ipvlan", "[bridge|private|vepa] [[name] DEVICE] [ADDRESS[/LENGTH]]",
            "Create an ipvlan device.", "K", o.ipvlan, max_words=6, default="off"),
    k.value("lvs_sync_daemon_interface", "INTERFACE",
            "Old form of `lvs_sync_daemon` with this instance.", w.device),
)  # fmt: skip

_HOLDINGS: Final = (
    _entries("virtual_ipaddress",
             "The virtual addresses (VIPs); `ADDRESS[/LENGTH] [dev INTERFACE] [scope S] [brd "
             "A|+|-] [label L] [peer A[/L]] [preferred_lft N|forever] [no_track] ...` per line.",
             w.address_entry),
    _entries("virtual_ipaddress_excluded", "VIPs that are not part of the adverts; of any address "
             "family.",
             w.address_entry),
    k.bare("no_virtual_ipaddress", "Allow an instance without VIPs."),
    k.bare("promote_secondaries", "Keep secondary addresses of the interface when the primary one "
           "is removed."),
    _entries("virtual_routes", "Routes that only the master has; same form as `ip route`.",
             w.route_entry),
    _entries("virtual_rules", "Routing rules that only the master has; same form as `ip rule`.",
             w.rule_entry),
)  # fmt: skip

_INSTANCE: Final = (
    *_NETWORK[:1],
    *_ELECTION,
    *_HOLDINGS,
    *_NETWORK[1:],
    k.block("authentication", "", "Authentication for VRRP version 2."),
    k.block("auth_hmac", "", "Signed adverts for both VRRP versions (as in keepalived 2.4)."),
    *_TRACKS,
    *_ANNOUNCE,
    *_NOTIFIES,
    k.command(
        "notify_deleted", "Run instead of `notify_fault` when a reload removes the instance."
    ),
    k.command(
        "notify_master_rx_lower_pri", "Run when a master receives an advert with a lower priority."
    ),
)

_GROUP: Final = (
    _entries("group", "Names of the instances, one or more per line.", w.names),
    *_TRACKS,
    k.bare("sync_group_tracking_weight", "Let the weights of single members count too."),
    *_NOTIFIES,
)

_SCRIPT: Final = (
    Keyword("script", '"CMD ARGS"', "Command to run, without a shell; required.", "K", w.script,
            min_words=2, max_words=99, whole=True),
    k.value("interval", "SECONDS", "Time between runs.", w.seconds(0.001, 86_400), default="1"),
    k.value("timeout", "SECONDS", "Time limit of a run.", v.seconds(), default="interval"),
    Keyword("weight", "N|impaired [reverse]", f"Change of the priority, -253 to 253. {w.IMPAIRS}",
            "K", w.weight(w.MAX_WEIGHT), min_words=2, max_words=3,
            default="0: a failure causes FAULT"),
    k.value("rise", "N", "Consecutive successes until it counts as successful.",
            v.integer(1, 2**31 - 1), default="1"),
    k.value("fall", "N", "Consecutive failures until it counts as failed.", v.integer(1, 2**31 - 1),
            default="1"),
    Keyword("user", "USER [GROUP]", "User that runs it.", "K", v.user, min_words=2, max_words=3,
            default="script_user"),
    k.bare("init_fail", "Treat it as failed until the first result."),
)  # fmt: skip

_PROCESS: Final = (
    Keyword("process", "PATH [ARGUMENT ...]",
            "Path and arguments of the processes to count; required.", "K", w.process,
            min_words=2, max_words=99),
    Keyword("param_match", "[initial|partial]",
            "How to compare arguments. Default: exactly. `partial`: the process may have more "
            "arguments. `initial`: the last one may also be longer.", "K",
            w.argument_match, default="any arguments if none are set"),
    Keyword("weight", "N|impaired [reverse]", f"Change of the priority, -254 to 254. {w.IMPAIRS}",
            "K", w.weight(w.MAX_FILE_WEIGHT), min_words=2, max_words=3,
            default="0: a failure causes FAULT"),
    k.value("quorum", "N", "Minimum number of processes.", v.integer(1, 65_535), default="1"),
    k.value("quorum_max", "N", "Maximum number of processes.", v.integer(0, 65_535),
            default="0: no bound"),
    k.value("delay", "SECONDS", "Default of both delays.", v.seconds(zero=True, high=3600),
            default="0"),
    k.value("terminate_delay", "SECONDS", "How long there must be too few processes before it "
            "counts as failed.",
            v.seconds(zero=True, high=3600), default="delay"),
    k.value("fork_delay", "SECONDS", "How long there must be enough processes before it counts as "
            "successful.",
            v.seconds(zero=True, high=3600), default="delay"),
    k.bare("full_command", "Compare the whole path instead of the kernel's short name."),
)  # fmt: skip

_FILE: Final = (
    k.text("file", "PATH", "Path of the file; required.", w.file_path),
    Keyword("weight", "N|impaired [reverse]", "Multiplier of the number in the file, -254 to 254. "
            "With `impaired`, a number other than 0 impairs the instance.", "K",
            w.weight(w.MAX_FILE_WEIGHT), min_words=2, max_words=3, default="1"),
    Keyword("init_file", "[N] [overwrite]", "Create the file with this number at the start.", "K",
            w.init_file, max_words=3, default="off; 0"),
)  # fmt: skip

_GARP_GROUP: Final = (
    k.value("garp_interval", "SECONDS", "As `vrrp_garp_interval`.", w.interval, default="0"),
    k.value("gna_interval", "SECONDS", "As `vrrp_gna_interval`.", w.interval, default="0"),
    k.value("interface", "INTERFACE", "A single interface.", w.device),
    _entries("interfaces", "Interfaces that share the minimum time.", w.devices),
)  # fmt: skip

_AUTHENTICATION: Final = (
    k.value("auth_type", "PASS|AH", "Password, or IP authentication header (AH).",
            v.choice("PASS", "AH")),
    k.value("auth_pass", "PASSWORD", "Password of up to 8 bytes.", w.password),
)  # fmt: skip

_HMAC: Final = (
    Keyword("key", "ID VALUE|hex:DIGITS|file:PATH",
            "A key of 32 to 64 bytes with its number; all keys are accepted. Relative paths start "
            "at the folder of the configuration.",
            "K", o.hmac_key, min_words=3, max_words=3, key="keys", many=True),
    k.value("active_key", "ID", "Number of the key for signing.", v.integer(1, 255),
            default="the only key"),
    k.value("time_window", "SECONDS", "Largest allowed difference between the clocks.",
            w.seconds(1, 300),
            default="3 times advert_int, 5 to 300"),
    k.value("anti_replay", "time|monotonic", "How to detect repeated packets.",
            v.choice("time", "monotonic"), default="time"),
    k.value("mode", "enforce|permissive|receive-only",
            "`enforce`: sign, and accept only signed adverts. `permissive`: sign, and also accept "
            "unsigned ones. `receive-only`: do not sign, and accept both.",
            v.choice("enforce", "permissive", "receive-only"), default="enforce"),
)  # fmt: skip

TABLES: Final = (
    ("vrrp_instance", _INSTANCE),
    ("authentication", _AUTHENTICATION),
    ("auth_hmac", _HMAC),
    ("vrrp_sync_group", _GROUP),
    ("vrrp_script", _SCRIPT),
    ("vrrp_track_process", _PROCESS),
    ("track_file", _FILE),
    ("vrrp_track_file", _FILE),
    ("track_group", (_entries("group", "Names of the instances, one or more per line.", w.names),)),
    ("garp_group", _GARP_GROUP),
    *bfd.TABLE,
)
"""The keywords of each VRRP block."""

NAMED: Final = frozenset(keyword.name for keyword in ROOT_BLOCKS if keyword.read is not None)
"""Blocks with a name on their first line."""

ROOT_NAMES: Final = frozenset(keyword.name for keyword in ROOT_BLOCKS)
