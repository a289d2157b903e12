"""Every served keyword of the VRRP half, with a value that it takes and values that it refuses."""

from collections.abc import Callable, Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.keywords.vrrp import GLOBALS, TABLES
from lvskeeper.config.load import Loaded, load
from lvskeeper.config.model import vrrp as m
from lvskeeper.config.model.base import Command, ScriptUser
from lvskeeper.config.model.vrrp_config import Fifo, MailServer, SyncDaemon, VrrpConfig
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.units import parse_address as addr

INSTANCE = "vrrp_instance VI {\ninterface eth0\nvirtual_router_id 1\n%s\n}\n"
KEY = "k" * 40
FRAMES: dict[str, tuple[str, Callable[[VrrpConfig], object]]] = {
    "global_defs": (
        "global_defs {\n%s\n}\n" + INSTANCE.replace("%s", ""),
        lambda vrrp: vrrp.globals,
    ),
    "vrrp_instance": (INSTANCE, lambda vrrp: vrrp.instances[0]),
    "authentication": (
        INSTANCE % "authentication {\n%s\n}",
        lambda vrrp: vrrp.instances[0].authentication,
    ),
    "auth_hmac": (
        INSTANCE % f"auth_hmac {{\nkey 9 {KEY}\nactive_key 9\n%s\n}}",
        lambda vrrp: vrrp.instances[0].auth_hmac,
    ),
    "vrrp_sync_group": (
        INSTANCE.replace("%s", "") + "vrrp_sync_group G {\ngroup { VI }\n%s\n}\n",
        lambda vrrp: vrrp.groups[0],
    ),
    "vrrp_script": (
        "vrrp_script S {\nscript /bin/true\n%s\n}\n",
        lambda vrrp: vrrp.scripts[0],
    ),
    "vrrp_check": ("vrrp_check C {\nDNS_CHECK {\n}\n%s\n}\n", lambda vrrp: vrrp.checks[0]),
    "vrrp_resource": (
        "vrrp_resource R {\n%s\nstart_command /bin/true\n}\nvrrp_check C {\nDNS_CHECK {\n}\n}\n",
        lambda vrrp: vrrp.resources[0],
    ),
    "vrrp_track_process": (
        "vrrp_track_process P {\nprocess /bin/true\n%s\n}\n",
        lambda vrrp: vrrp.processes[0],
    ),
    "track_file": ("track_file F {\nfile /x\n%s\n}\n", lambda vrrp: vrrp.files[0]),
    "vrrp_track_file": ("vrrp_track_file F {\nfile /x\n%s\n}\n", lambda vrrp: vrrp.files[0]),
    "bfd_instance": (
        "bfd_instance B {\nneighbor_ip 192.0.2.9\n%s\n}\n",
        lambda vrrp: vrrp.bfd_instances[0],
    ),
    "garp_group": ("garp_group {\ninterface eth0\n%s\n}\n", lambda vrrp: vrrp.garp_groups[0]),
}

SCRIPT = ("\"/bin/x 'a b' c\" nobody daemon",
          Command(argv=("/bin/x", "a b", "c"), user="nobody", group="daemon"))  # fmt: skip
VMAC = m.Vmac(name="v0", mac=bytes.fromhex("02000000000a"))
SYNC = SyncDaemon(interface="eth0", inst="VI", id=7, maxlen=1400, port=8848, ttl=2,
                    group=addr("224.0.0.81"))  # fmt: skip

Row = tuple[str, str, object, tuple[str, ...]]


def flags(names: str) -> list[Row]:
    return [(name, "", True) for name in names.split()]


def announce(prefix: str) -> list[Row]:
    return [
        (f"{prefix}garp_master_delay", "0", 0.0),
        (f"{prefix}garp_master_repeat", "1", 1),
        (f"{prefix}garp_master_refresh", "60", 60.0),
        (f"{prefix}garp_master_refresh_repeat", "2", 2),
        (f"{prefix}garp_lower_prio_delay", "3", 3.0),
        (f"{prefix}garp_lower_prio_repeat", "0", 0),
        (f"{prefix}garp_extra_if", "all 60", 60.0),
    ]


NOTIFIES: list[Row] = [
    *((name, *SCRIPT)
      for name in ("notify_master", "notify_backup", "notify_fault", "notify_stop", "notify")),
    ("smtp_alert", "no", False),
    ("notify_priority_changes", "yes", True),
]  # fmt: skip
TRACK_FILE: list[Row] = [
    ("file", "/run/a", "/run/a"),
    ("weight", "-254", m.Weight(weight=-254)),
    ("init_file", "-5 overwrite", m.InitFile(value=-5, overwrite=True)),
]
TABLE: dict[str, list[Row]] = {
    "global_defs": [
        *announce("vrrp_"),
        ("vrrp_vmac_garp_intvl", "60", 60.0),
        ("vrrp_garp_interval", "0", 0.0),
        ("vrrp_gna_interval", "0.001", 0.001),
        ("vrrp_version", "3", 3),
        ("vrrp_mcast_group4", "224.0.0.20", addr("224.0.0.20")),
        ("vrrp_mcast_group6", "ff02::14", addr("ff02::14")),
        ("vrrp_down_timer_adverts", "100", 100),
        ("vrrp_startup_delay", "0.5", 0.5),
        ("vrrp_delay_after_boot", "30", 30.0),
        ("dynamic_interfaces", "allow_if_changes", True),
        ("default_interface", "eth1", "eth1"),
        ("vmac_prefix", "v", "v"),
        ("vmac_addr_prefix", "va", "va"),
        ("vrrp_fence", "1", 1.0),
        ("vrrp_director_timeout", "0", 0.0),
        (
            "lvs_sync_daemon",
            "eth0 VI id 7 maxlen 1400 port 8848 ttl 2 group 224.0.0.81",
            SYNC,
        ),
        ("vrrp_priority", "-20", -20),
        ("vrrp_rt_priority", "99", 99),
        ("vrrp_cpu_affinity", "0 3", (0, 3)),
        ("vrrp_rlimit_rttime", "5000", 5000),
        ("vrrp_rlimit_rtime", "5000", 5000),
        ("notify_fifo", "/run/f a b", Fifo(path="/run/f", user="a", group="b")),
        ("vrrp_notify_fifo", "/run/f", Fifo(path="/run/f")),
        ("notify_fifo_script", *SCRIPT),
        ("vrrp_notify_fifo_script", *SCRIPT),
        ("lvs_notify_fifo", "/run/f a", Fifo(path="/run/f", user="a")),
        ("lvs_notify_fifo_script", *SCRIPT),
        ("notification_email_from", "a@b.example", "a@b.example"),
        ("notification_email_from", "LVS Berlin, Rack 2 <a@b.example>",
         "LVS Berlin, Rack 2 <a@b.example>"),
        ("smtp_server", "192.0.2.1 587", MailServer(host="192.0.2.1", port=587)),
        ("smtp_helo_name", "a.example", "a.example"),
        ("smtp_connect_timeout", "10", 10.0),
        ("bfd_priority", "-20", -20),
        ("bfd_rt_priority", "99", 99),
        ("bfd_cpu_affinity", "0 3", (0, 3)),
        ("bfd_rlimit_rttime", "5000", 5000),
        ("bfd_rlimit_rtime", "5000", 5000),
        *flags(
            "bfd_no_swap vrrp_min_garp vrrp_lower_prio_no_advert vrrp_higher_prio_send_advert "
            "vrrp_owner_ignore_adverts vrrp_check_unicast_src vrrp_skip_check_adv_addr "
            "v3_checksum_as_v2 log_unknown_vrids vrrp_no_swap enable_script_security "
            "vrrp_notify_priority_changes smtp_alert smtp_alert_vrrp no_email_faults "
            "smtp_alert_checker no_checker_emails checker_log_all_failures rs_init_notifies "
            "use_symlink_paths set_supplementary_groups fifo_write_vrrp_states_on_reload"
        ),
        ("vrrp_strict", "no", False),
    ],
    "vrrp_instance": [
        ("interface", "eth1", "eth1"),
        ("vrf", "blue", "blue"),
        ("state", "MASTER", "MASTER"),
        ("virtual_router_id", "255", 255),
        ("priority", "255", 255),
        ("advert_int", "2", 2.0),
        ("version", "2", 2),
        ("preempt", "", False),
        ("preempt_delay", "0.5", 0.5),
        ("fast_failover", "", m.FastFailover(interval=0.02, multiplier=3)),
        ("fast_failover", "12.5 5", m.FastFailover(interval=0.0125, multiplier=5)),
        ("down_timer_adverts", "1", 1),
        ("timer_expired_backup", "", 254),
        ("thread_timer_expired", "200", 200),
        ("no_accept", "", False),
        ("unicast_src_ip", "192.0.2.1/24", addr("192.0.2.1")),
        ("mcast_src_ip", "192.0.2.1", addr("192.0.2.1")),
        ("mcast_dst_ip", "224.0.0.20", addr("224.0.0.20")),
        ("unicast_ttl", "1", 1),
        ("old_unicast_checksum", "never", "never"),
        ("use_vmac", "v0 2:0:0:0:0:a netlink_notify_msg", VMAC),
        ("use_ipvlan", "private name v0 192.0.2.9/24",
         m.Ipvlan(mode="private", name="v0", address=addr("192.0.2.9"), prefix=24)),
        ("lvs_sync_daemon_interface", "eth1", "eth1"),
        *announce(""),
        ("vmac_garp_intvl", "60", 60.0),
        *NOTIFIES,
        ("notify_deleted", *SCRIPT),
        ("notify_master_rx_lower_pri", *SCRIPT),
        *flags(
            "native_ipv6 nopreempt lower_prio_no_advert higher_prio_send_advert "
            "owner_ignore_adverts accept no_virtual_ipaddress promote_secondaries "
            "unicast_fault_no_peer check_unicast_src skip_check_adv_addr v3_checksum_as_v2 "
            "track_src_ip dont_track_primary vmac_xmit_base use_vmac_addr"
        ),
        ("strict_mode", "no", False),
    ],
    "authentication": [
        ("auth_type", "AH", "AH"),
        ("auth_pass", "$ecret", "$ecret"),
    ],
    "auth_hmac": [
        ("key", f"1 hex:{'0a' * 32}",
         (m.Key(id=9, secret=KEY.encode()), m.Key(id=1, secret=b"\n" * 32))),
        ("active_key", "9", 9),
        ("time_window", "300", 300.0),
        ("anti_replay", "monotonic", "monotonic"),
        ("mode", "receive-only", "receive-only"),
    ],
    "vrrp_sync_group": [*NOTIFIES, *flags("sync_group_tracking_weight")],
    "vrrp_script": [
        ("script", "\"/bin/x 'a b'\"", Command(argv=("/bin/x", "a b"))),
        ("interval", "0.001", 0.001),
        ("timeout", "3", 3.0),
        ("weight", "-253 reverse", m.Weight(weight=-253, reverse=True)),
        ("rise", "2", 2),
        ("fall", "3", 3),
        ("user", "a b", ScriptUser(user="a", group="b")),
        ("init_fail", "", True),
        ("primary_only", "", True),
    ],
    "vrrp_check": [
        ("interval", "0.5", 0.5),
        ("timeout", "3", 3.0),
        ("weight", "-253 reverse", m.Weight(weight=-253, reverse=True)),
        ("rise", "2", 2),
        ("fall", "3", 3),
        ("init_fail", "", True),
        ("primary_only", "", True),
    ],
    "vrrp_resource": [
        ("check", "C", "C"),
        ("warmup", "90", 90.0),
        ("start_command", '"/bin/x start"', Command(argv=("/bin/x", "start"))),
        ("check_command", '"/bin/x check"', Command(argv=("/bin/x", "check"))),
        ("stop_command", '"/bin/x stop"', Command(argv=("/bin/x", "stop"))),
        ("interval", "0.5", 0.5),
        ("timeout", "3", 3.0),
        ("attempts", "2", 2),
        ("user", "a b", ScriptUser(user="a", group="b")),
    ],
    "vrrp_track_process": [
        ("process", '/bin/x "a b"', m.Process(path="/bin/x", arguments=("a b",))),
        ("param_match", "partial", "partial"),
        ("weight", "+254", m.Weight(weight=254)),
        ("quorum", "65535", 65535),
        ("quorum_max", "0", 0),
        ("delay", "3600", 3600.0),
        ("terminate_delay", "0", 0.0),
        ("fork_delay", "0.5", 0.5),
        ("full_command", "", True),
    ],
    "track_file": TRACK_FILE,
    "vrrp_track_file": TRACK_FILE,
    "bfd_instance": [
        ("neighbor_ip", "192.0.2.8", addr("192.0.2.8")),
        ("neighbour_ip", "192.0.2.8", addr("192.0.2.8")),
        ("source_ip", "192.0.2.7", addr("192.0.2.7")),
        ("min_rx", "3.312", 0.003312),
        ("min_tx", "50", 0.05),
        ("idle_tx", "2000", 2.0),
        ("multiplier", "3", 3),
        ("ttl", "64", 64),
        ("hoplimit", "64", 64),
        ("max_hops", "-1", -1),
        ("weight", "-253 reverse", m.Weight(weight=-253, reverse=True)),
        *flags("passive multihop vrrp checker"),
    ],
    "garp_group": [
        ("garp_interval", "0.5", 0.5),
        ("gna_interval", "0", 0.0),
        ("interface", "eth1", "eth1"),
    ],
}  # fmt: skip


def loaded(block: str, line: str) -> Loaded:
    return load("a.conf", MemoryFiles({"a.conf": FRAMES[block][0] % line}), allow_empty=True)


def cases() -> Iterator[tuple[str, str, str, object]]:
    for block, rows in TABLE.items():
        for row in rows:
            yield (block, *row)


@pytest.mark.parametrize(("block", "name", "good", "value"), list(cases()))
def test_values(block: str, name: str, good: str, value: object) -> None:
    found = loaded(block, f"{name} {good}")
    assert found.config is not None, [str(one) for one in found.errors]
    assert found.config.vrrp is not None
    item = FRAMES[block][1](found.config.vrrp)
    assert getattr(item, BLOCKS[block][name].key) == value


def test_the_table_above_is_complete() -> None:
    served = {
        (block, keyword.name)
        for block, table in (("global_defs", GLOBALS), *TABLES)
        for keyword in table
        if not keyword.block
    }
    assert served == {(block, name) for block, name, *_ in cases()}


def some(block: str) -> st.SearchStrategy[str]:
    rows = st.lists(st.sampled_from(TABLE[block]), max_size=12, unique_by=lambda row: row[0])
    return rows.map(lambda found: "\n".join(f"{row[0]} {row[1]}" for row in found))


@given(
    some("global_defs"),
    some("vrrp_instance"),
    st.sampled_from(["", "virtual_ipaddress {\n192.0.2.1\n2001:db8::1\n}\n",
                     "virtual_ipaddress {\nfe80::1/64\n}\nunicast_peer { fe80::2 }\n",
                     "authentication {\nauth_type PASS\nauth_pass x\n}\n",
                     f"auth_hmac {{\nkey 1 {KEY}\n}}\n"]),
)  # fmt: skip
def test_what_lint_lets_pass_can_be_compiled(settings: str, body: str, more: str) -> None:
    text = f"global_defs {{\n{settings}\n}}\n" + INSTANCE % (more + body)
    found = load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True)
    assert all(one.code.number.startswith("LK04") for one in found.errors)
    if found.config is not None:
        spec = compile_router(found.config)
        assert spec is not None
        (one,) = spec.instances
        assert one.rules.addresses == one.spec.addresses
        assert all(
            len(vip) == (4 if one.spec.key.family == 4 else 16) for vip in one.spec.addresses
        )


ENTRIES = [
    ("vrrp_instance", "unicast_peer", "192.0.2.7 min_ttl 2 max_ttl 9",
     m.Peer(address=addr("192.0.2.7"), min_ttl=2, max_ttl=9)),
    ("vrrp_instance", "track_interface", "eth1 weight -253 reverse",
     m.Tracked(name="eth1", weight=-253, reverse=True)),
    ("vrrp_sync_group", "track_interface", "eth1", m.Tracked(name="eth1")),
    ("garp_group", "interfaces", "eth1 eth2", "eth1"),
    ("global_defs", "notification_email", "a@b.example c@d.example", "a@b.example"),
    ("global_defs", "notification_email", "a@b.example, c@d.example", "a@b.example"),
    ("global_defs", "notification_email", "Jörg <a@b.example>", "Jörg <a@b.example>"),
    ("global_defs", "notification_email", '"LVS, 2 <a@b.example>"', "LVS, 2 <a@b.example>"),
]  # fmt: skip


@pytest.mark.parametrize(("block", "name", "good", "value"), ENTRIES)
def test_entries(block: str, name: str, good: str, value: object) -> None:
    found = loaded(block, f"{name} {{\n{good}\n}}")
    assert found.config is not None, [str(one) for one in found.errors]
    assert found.config.vrrp is not None
    assert getattr(FRAMES[block][1](found.config.vrrp), name)[0] == value


@pytest.mark.parametrize(
    ("entry", "down", "up"),
    [("eth0 2", 2.0, 2.0), ("eth0 0 3.5", 0.0, 3.5), ("eth0", None, None),
     ("eth0 1 256", None, None), ("eth0 x", None, None), ("eth0 1 2 3", None, None)],
)  # fmt: skip
def test_delays_of_links(entry: str, down: float | None, up: float | None) -> None:
    text = f"interface_up_down_delays {{\n{entry}\n}}\n"
    found = load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True)
    if up is None:
        assert [one.code for one in found.errors] == [Code.BAD_VALUE]
    else:
        assert found.config is not None
        assert found.config.vrrp is not None
        (delay,) = found.config.vrrp.link_delays
        assert (delay.interface, delay.down, delay.up) == ("eth0", down, up)
