"""What the value of every served keyword comes to in the model."""

from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from msgspec.structs import asdict
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.keyword import Status
from lvskeeper.config.keywords.table import BLOCKS, ROOT, SAME, suggest
from lvskeeper.config.keywords.vrrp import GLOBALS, TABLES
from lvskeeper.config.load import Loaded, load
from lvskeeper.config.model.base import Command, ScriptUser
from lvskeeper.config.model.checks import FileWeight
from lvskeeper.config.model.config import ClusterNode, Config, Forwarding, SorryServer, SynRate
from lvskeeper.core.ipvs.sysctl_table import SYSCTLS
from lvskeeper.probes.pcre import compiled
from lvskeeper.units import parse_address

VRRP = {
    (block, keyword.name)
    for block, table in (("global_defs", GLOBALS), *TABLES)
    for keyword in table
}
"""These have a table of their own: test_vrrp.py."""

HEAD = "virtual_server 192.0.2.1 80 {\nprotocol TCP\n"
FRAMES = {
    "": "%s\n",
    "global_defs": "global_defs {\n%s\n}\n",
    "SSL": "SSL {\n%s\n}\n",
    "ipvs_sysctls": "global_defs {\nipvs_sysctls {\n%s\n}\n}\n",
    "state_sync": "vrrp_instance A {\ninterface eth0\nvirtual_router_id 3\nvirtual_ipaddress {\n"
    "192.0.2.9/24\n}\n}\nstate_sync {\nexternal\n%s\n}\n",
    "cluster": "cluster {\n%s\n}\n",
    "virtual_server": HEAD + "%s\n}\n",
    "real_server": HEAD + "real_server 198.51.100.1 80 {\n%s\n}\n}\n",
    "TCP_CHECK": (HEAD + "real_server 198.51.100.1 80 {\nTCP_CHECK {\n%s\n}\n}\n}\n"),
    "HTTP_GET": (
        HEAD + "real_server 198.51.100.1 80 {\nHTTP_GET {\nurl {\npath /\n}\n%s\n}\n}\n}\n"
    ),
    "SSL_GET": (HEAD + "real_server 198.51.100.1 80 {\nSSL_GET {\nurl {\npath /\n}\n%s\n}\n}\n}\n"),
    **{
        kind: HEAD + "real_server 198.51.100.1 80 {\n" + kind + " {\n%s\n}\n}\n}\n"
        for kind in ("UDP_CHECK", "DNS_CHECK", "SMTP_CHECK", "PING_CHECK", "AGENT_CHECK")
    },
    "FILE_CHECK": "track_file load {\nfile /x\n}\n"
    + HEAD
    + "real_server 198.51.100.1 80 {\nFILE_CHECK {\n%s\n}\n}\n}\n",
    "BFD_CHECK": "bfd_instance peer {\nneighbor_ip 192.0.2.9\n}\n"
    + HEAD
    + "real_server 198.51.100.1 80 {\nBFD_CHECK {\n%s\n}\n}\n}\n",
    "host": HEAD + "real_server 198.51.100.1 80 {\nSMTP_CHECK {\nhost {\n%s\n}\n}\n}\n}\n",
    "MISC_CHECK": (HEAD + "real_server 198.51.100.1 80 {\nMISC_CHECK {\n%s\n}\n}\n}\n"),
    "url": (HEAD + "real_server 198.51.100.1 80 {\nSSL_GET {\nurl {\n%s\n}\n}\n}\n}\n"),
}

GUE = Forwarding(method="TUN", type="gue", port=6080, csum="remcsum")
SCRIPT = Command(argv=("/bin/x", "a b", "c"), user="nobody", group="daemon")

TIMES = [
    ("retry", "3", 3),
    ("delay_before_retry", "0", 0.0),
    ("warmup", "2.25", 2.25),
    ("delay_loop", "10", 10.0),
    ("flap_damping", "3 60", (3, 60.0)),
]
START: list[tuple[str, str, object]] = [
    ("alpha", "no", False),
    ("log_all_failures", "", True),
]
TIMING = [("connect_timeout", "0.5", 0.5), *TIMES]
SHARED = [
    *TIMING,
    ("inhibit_on_failure", "", True),
    ("virtualhost", "www.example.com", "www.example.com"),
    ("alpha", "on", True),
]
CHECK = [
    ("connect_ip", "2001:db8::1", parse_address("2001:db8::1")),
    ("connect_port", "81", 81),
    ("bindto", "192.0.2.7", parse_address("192.0.2.7")),
    ("bind_port", "1081", 1081),
    ("bind_if", "eth1", "eth1"),
    ("fwmark", "7", 7),
    *TIMING,
    *START,
]
HTTP: list[tuple[str, str, object]] = [
    *CHECK,
    ("nb_get_retry", "2", 2),
    ("virtualhost", "www.example.com", "www.example.com"),
    ("http_protocol", "1.0C", "1.0C"),
    ("check_timeout", "30", 30.0),
    ("proxy_protocol", "v2", True),
    ("user_agent", '"Keep Alive/1.0"', "Keep Alive/1.0"),
    ("fast_recovery", "", True),
    ("keep_connection", "", True),
    ("reconnect_interval", "30", 30.0),
]
PROTECTION: list[tuple[str, str, object]] = [
    ("syn_proxy_mss", "536", 536),
    ("syn_proxy_wscale", "auto", "auto"),
    ("syn_proxy_timestamp", "off", False),
    ("syn_proxy_sack", "", True),
    ("defence_tcp_drop", "vip", "vip"),
    ("defence_tcp_drop", "", "yes"),
    ("defence_tcp_drop", "off", "no"),
    ("defence_udp_drop", "yes", True),
    ("defence_frag_drop", "", True),
]
TABLE: dict[str, list[tuple[str, str, object]]] = {
    "": [
        ("net_namespace", "blue", "blue"),
        ("net_namespace_ipvs", "blue", "blue"),
        ("net_namespace_ipvs", "", ""),
        ("instance", "blue", "blue"),
        ("use_pid_dir", "", True),
        ("use_pid_dir", "/run/director", "/run/director"),
    ],
    "global_defs": [
        ("router_id", "lvs1", "lvs1"),
        ("nftables", "ha", "ha"),
        ("snmp_socket", "tcp:705", "tcp:705"),
        ("enable_traps", "", True),
        *(
            (f"enable_snmp_{mib}", "", True)
            for mib in ("vrrp", "keepalived", "checker", "rfc", "rfcv2", "rfcv3")
        ),
        ("data_use_instance", "", True),
        *((f"{kind}_dump_file", "/run/a", "/run/a") for kind in ("state", "stats", "json")),
        ("compat", "keepalived", "keepalived"),
        ("include_check", "-read match", (("match",),)),
        ("startup_script", '"/bin/true a"', Command(argv=("/bin/true", "a"))),
        ("shutdown_script", '"/bin/true" nobody', Command(argv=("/bin/true",), user="nobody")),
        ("startup_script_timeout", "30", 30),
        ("notify_timeout", "0", 0.0),
        ("announce_stop_delay", "2.5", 2.5),
        ("shutdown_script_timeout", "1000", 1000),
        ("lvs_timeouts", "tcp 9 udp 3", {"tcp": 9, "udp": 3}),
        ("warnings_off", "LK0324 lk0328", (("LK0324", "LK0328"),)),
        ("control_socket", "0660 adm", (0o660, "adm")),
        ("web_listen", "::1 9000", ("::1", 9000)),
        ("web_allow", "192.0.2.50 2001:db8::/32", (("192.0.2.50/32", "2001:db8::/32"),)),
        ("web_certificate", "/etc/c.pem", "/etc/c.pem"),
        ("web_key", "/etc/c.key", "/etc/c.key"),
        ("script_user", "a b", ScriptUser(user="a", group="b")),
        ("lvs_manage_sysctls", "no", False),
        ("lvs_keep_on_stop", "yes", True),
        ("syn_flood_rate", "500", 500),
        ("syn_proxy_xdp", "driver", "driver"),
        *PROTECTION,
    ],
    "SSL": [
        ("ca", "/etc/a.pem", "/etc/a.pem"),
        ("certificate", "/etc/c.pem", "/etc/c.pem"),
        ("key", "/etc/c.key", "/etc/c.key"),
        ("password", '"a b"', "a b"),
    ],
    "ipvs_sysctls": [
        ("conntrack", "1", 1),
        ("est_nice", "-20", -20),
        *((one.name, str(one.high), one.high) for one in SYSCTLS.values()),
    ],
    "state_sync": [
        ("interface", "eth2", "eth2"),
        ("address", "fd99::1", parse_address("fd99::1")),
        ("peer", "10.0.0.2", parse_address("10.0.0.2")),
        ("multicast", "225.0.0.50", parse_address("225.0.0.50")),
        ("port", "3781", 3781),
        ("follows", "A", "A"),
        ("external", "yes", True),
        ("socket", "/run/x.ctl", "/run/x.ctl"),
        ("hold", "1.5", 1.5),
        ("copy_after", "1.5", 1.5),
    ],
    "cluster": [
        ("node", "director1 1", (ClusterNode(name="director1", number=1),)),
        ("port", "1024", 1024),
        ("token_file", "/etc/token", "/etc/token"),
        ("certificate", "/etc/c.pem", "/etc/c.pem"),
        ("key", "/etc/c.key", "/etc/c.key"),
        ("ca", "/etc/a.pem", "/etc/a.pem"),
        ("share_orders", "", True),
        ("watch_links", "", True),
    ],
    "virtual_server": [
        ("snmp_name", "web", "web"),
        ("protocol", "udp", "UDP"),
        ("lb_algo", "mh", "mh"),
        ("lvs_sched", "twos", "twos"),
        ("lb_kind", "TUN type gue port 6080 remcsum", GUE),
        ("lvs_method", "DR", Forwarding(method="DR")),
        ("laddr_group_name", "g", "g"),
        *((name, "10.0.0.0/8", (f"{name} 10.0.0.0/8",)) for name in ("allow", "deny", "no_track")),
        *((f"{letter}addr_group_name", "g", None) for letter in "wdb"),
        ("client_connections", "200", 200),
        ("client_rate", "50/s", (50, "second")),
        ("client_refusal", "drop", "drop"),
        ("syn_proxy", "off", False),
        ("syn_proxy", "always", "always"),
        ("syn_proxy", "above 1000/s", SynRate(1000)),
        *PROTECTION,
        (
            "laddr_ports",
            "1024-65535",
            (1024, 65535),
        ),
        ("toa", "", 254),
        ("proxy_protocol", "v2", True),
        ("fast_path", "", True),
        ("redispatch", "", True),
        ("ops", "", True),
        ("sh-port", "", True),
        ("flag-1", "", True),
        ("flag-2", "", True),
        ("sh-fallback", "", True),
        ("mh-port", "", True),
        ("mh-fallback", "", True),
        ("ip_family", "inet6", "inet6"),
        ("persistence_timeout", "", 360),
        ("persistence_granularity", "255.255.240.0", 20),
        ("persistence_engine", "sip", "sip"),
        ("est_timeout", "900", 900),
        ("establish_timeout", "900", 900),
        *SHARED,
        ("omega", "", True),
        ("quorum", "1", 1),
        ("hysteresis", "0", 0),
        ("quorum_up", "\"/bin/x 'a b' c\" nobody daemon", SCRIPT),
        (
            "quorum_down",
            r'"/bin/x a\tb c" a',
            Command(argv=("/bin/x", "a\tb", "c"), user="a"),
        ),
        ("weight", "7", 7),
        (
            "sorry_server",
            "198.51.100.9 81",
            SorryServer(address=parse_address("198.51.100.9"), port=81),
        ),
        ("failover_threshold", "50", 50),
        ("failover_up", "\"/bin/x 'a b' c\" nobody daemon", SCRIPT),
        ("failover_down", "\"/bin/x 'a b' c\" nobody daemon", SCRIPT),
        ("sorry_server_inhibit", "", True),
        ("sorry_server_lvs_method", "DR", Forwarding(method="DR")),
        ("check_vip", "", True),
        ("slow_start", "60", 60.0),
        ("drain_timeout", "60", 60.0),
        ("on_server_down", "keep", "keep"),
        ("on_server_down", "reset", 0.0),
        ("on_server_down", "reset 10", 10.0),
        ("ha_suspend", "", True),
        ("smtp_alert", "no", False),
        ("vip_bind_dev", "lo", "lo"),
        ("announce", "", True),
    ],
    "real_server": [
        ("snmp_name", "web", "web"),
        ("weight", "0", 0),
        ("on_server_down", "keep", "keep"),
        ("on_server_down", "reset 10", 10.0),
        ("lvs_method", "TUN", Forwarding(method="TUN")),
        ("uthreshold", "9", 9),
        ("lthreshold", "0", 0),
        ("smtp_alert", "", True),
        ("toa", "no", 0),
        ("proxy_protocol", "no", False),
        ("notify_up", '"/bin/x a\\ b c" nobody daemon', SCRIPT),
        ("notify_down", '"/bin/x a\\x20b \\143" nobody daemon', SCRIPT),
        *SHARED,
    ],
    "TCP_CHECK": [
        ("proxy_protocol", "v2", True),
        *CHECK,
        ("send", r'"PING\r\n\xffü"', "50494e470d0affc3bc"),
        ("half_open", "", True),
        ("expect", '"+PONG"', "2b504f4e47"),
        ("regex", "^a", "^a"),
        ("regex_options", "utf", ("utf",)),
        ("regex_no_match", "", True),
    ],
    "AGENT_CHECK": [*CHECK, ("send", "x", "78")],
    "HTTP_GET": HTTP,
    "SSL_GET": [
        *HTTP,
        ("enable_sni", "", True),
        ("sni_name", "a.example", "a.example"),
        ("tls_compliant", "yes", True),
        ("verify", "yes", True),
        ("ca", "/etc/a.pem", "/etc/a.pem"),
        ("certificate", '"/etc/a b.pem"', "/etc/a b.pem"),
        ("key", "/etc/a.key", "/etc/a.key"),
        ("tls_minimum", "1.2", "1.2"),
        ("expiry_warning", "30", 30),
    ],
    "UDP_CHECK": [
        *CHECK,
        ("payload", "0D 0a0b", "0d0a0b"),
        ("require_reply", "", ""),
        ("require_reply", "XX 0a", "xx0a"),
        ("min_reply_length", "3", 3),
        ("max_reply_length", "3", 3),
    ],
    "DNS_CHECK": [
        *CHECK,
        ("type", "aaaa", 28),
        ("type", "TYPE65280", 65280),
        (
            "name",
            "www.example.com.",
            "www.example.com.",
        ),
        ("type", "Nsec3Param", 51),
        ("require_answer", "", ()),
        ("require_answer", '192.0.2.1 "10 mail."', ("192.0.2.1", "10 mail.")),
    ],
    "SMTP_CHECK": [
        *CHECK,
        ("check_timeout", "30", 30.0),
        ("proxy_protocol", "v2", True),
        ("helo_name", "lvs1.example", "lvs1.example"),
    ],
    "host": [row for row in CHECK if row[0] != "flap_damping"],
    "FILE_CHECK": [
        ("track_file", "load", "load"),
        (
            "weight",
            "-2147483647 reverse",
            FileWeight(weight=-2147483647, reverse=True),
        ),
        ("weight", "0 noreverse", FileWeight(weight=0)),
        *TIMES,
        *START,
    ],
    "BFD_CHECK": [("name", "peer", "peer"), ("alpha", "no", False)],
    "PING_CHECK": [row for row in CHECK if row[0] not in {"connect_port", "bind_port"}],
    "MISC_CHECK": [
        ("misc_path", '"/bin/x a"', Command(argv=("/bin/x", "a"))),
        ("misc_timeout", "2.5", 2.5),
        ("misc_dynamic", "", True),
        ("user", "a b", ScriptUser(user="a", group="b")),
        *TIMES,
        *START,
    ],
    "url": [
        ("tls_compliant", "", True),
        ("username", "a", "a"),
        ("password", "$b", "$b"),
        ("path", "/a?b=c", "/a?b=c"),
        ("status_code", "200 301-302", ((200, 200), (301, 302))),
        ("digest", "0" * 31 + "A", "0" * 31 + "a"),
        ("virtualhost", "a.example", "a.example"),
        ("regex", r""" "a b'\\s\." """, r"a b'\s."),
        ("regex", "'^ok'", "^ok"),
        ("regex_options", "utf caseless utf", ("utf", "caseless")),
        ("regex_no_match", "", True),
        ("regex_min_offset", "0", 0),
        ("regex_max_offset", "9", 9),
    ],
}


NEEDED = {
    "url": ("path", "path /"),
    "MISC_CHECK": ("misc_path", "misc_path /bin/true"),
    "FILE_CHECK": ("track_file", "track_file load"),
    "BFD_CHECK": ("name", "name peer"),
    "AGENT_CHECK": ("connect_port", "connect_port 3333"),
}
"""The keyword that a block cannot do without, and how it is given."""


def loaded(block: str, line: str) -> Loaded:
    name, needed = NEEDED.get(block, ("", ""))
    extra = "" if not name or line.startswith(name) else f"\n{needed}"
    text = FRAMES[block] % (line + extra)
    return load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True, compile_regex=compiled)


def item(config: Config, block: str) -> object:
    if block in {"", "global_defs"}:
        return config.global_defs if block else config
    if block == "ipvs_sysctls":
        return SimpleNamespace(**config.global_defs.ipvs_sysctls)
    if block in {"state_sync", "cluster", "SSL"}:
        return getattr(config, block.lower())
    server = config.virtual_servers[0]
    if block == "virtual_server":
        return server
    real = server.real_servers[0].settings
    if block == "real_server":
        return real
    values = asdict(real.checks[0])
    if inner := {"url": "urls", "host": "hosts"}.get(block):
        # They may have keywords for the whole check.
        values |= {name: one for name, one in asdict(values[inner][0]).items() if one is not None}
    return SimpleNamespace(**values)


def cases() -> Iterator[tuple[str, str, str, object]]:
    for block, rows in TABLE.items():
        for row in rows:
            yield (block, *row)


@pytest.mark.parametrize(("block", "name", "good", "value"), list(cases()))
def test_values(block: str, name: str, good: str, value: object) -> None:
    found = loaded(block, f"{name} {good}")
    if name == "laddr_group_name":  # the group does not exist, and that is all
        assert [one.code for one in found.errors] == [Code.POOL_UNKNOWN]
    elif name in {"share_orders", "watch_links"}:  # there is no other node
        assert [one.code for one in found.errors] == [Code.CLUSTER]
    elif name in {"web_allow", "web_certificate", "web_key"}:  # web_listen is missing
        assert [one.code for one in found.errors] == [Code.WEB]
    elif name.endswith("addr_group_name"):
        assert [one.code for one in found.errors] == [Code.ADDRESS_LIST]
    else:
        assert found.config is not None, found.diagnostics
        assert getattr(item(found.config, block), BLOCKS[block][name].key) == value


def test_the_table_above_is_complete() -> None:
    served = {
        (block, keyword.name)
        for block, table in BLOCKS.items()
        for keyword in table.values()
        if keyword.status is Status.SERVED and not keyword.block and block not in SAME
    }
    assert served - VRRP == {(block, name) for block, name, *_ in cases()}


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("virtual_server 192.0.2.1 {\n protocol TCP\n persistence_timeout\n}", None),
        ("virtual_server fwmark 3 {\n}", None),
        ("virtual_server fwmark {\n}", Code.BAD_VALUE),
        ("virtual_server group {\n}", Code.BAD_VALUE),
        ("virtual_server fwmark 0 {\n}", Code.BAD_VALUE),
        ("virtual_server 192.0.2.1 x {\n}", Code.BAD_VALUE),
        ("virtual_server {\n}", Code.NO_VALUE),
        ("local_address_group {\n}", Code.NO_VALUE),
        ("global_defs x {\n}", None),
    ],
)
def test_heads_of_blocks(line: str, code: Code | None) -> None:
    found = load("a.conf", MemoryFiles({"a.conf": line}), allow_empty=True)
    assert [one.code for one in found.errors] == ([code] if code else [])


@pytest.mark.parametrize(
    ("entry", "count"),
    [
        ("198.51.100.10", 1),
        ("198.51.100.10-20", 11),
        ("198.51.100.10-198.51.101.9", 256),
        ("2001:db8::10-1f", 16),
        ("2001:db8::fe-ff", 2),
        ("198.51.100.10-9", None),
        ("198.51.100.10-", None),
        ("198.51.100.10-256", None),
        ("198.51.100.10-1f", None),
        ("198.51.100.10-2001:db8::1", None),
        ("10.0.0.0-10.1.0.0", None),
    ],
)
def test_ranges(entry: str, count: int | None) -> None:
    text = f"local_address_group g {{\n{entry} eth0\n}}\n"
    found = load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True)
    if count is None:
        assert [one.code for one in found.errors] == [Code.BAD_VALUE]
    else:
        assert found.config is not None
        (address,) = found.config.local_address_groups[0].addresses
        assert (address.count, address.device) == (count, "eth0")


def test_suggestions() -> None:
    assert suggest("contrack", "ipvs_sysctls") == "conntrack"
    assert suggest("synproxy_mss", "global_defs") == "syn_proxy_mss"
    assert suggest("weigth", "virtual_server") == "weight"
    assert suggest("Real_Server", "virtual_server") == "real_server"
    assert suggest("delay-loop", "virtual_server") == "delay_loop"
    assert suggest("virtualserver", ROOT) == "virtual_server"
    assert not suggest("zzz", ROOT)


def test_every_keyword_is_documented() -> None:
    for table in BLOCKS.values():
        for keyword in table.values():
            assert keyword.doc or keyword.status is Status.NOTED, keyword.name
            assert set(keyword.origin) <= set("KTDL")
