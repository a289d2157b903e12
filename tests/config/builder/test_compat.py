"""What keepalived merely logs: errors, unless it is asked to be as lenient."""

import shutil
import subprocess
from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.cli.main import main
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import Loaded, load
from lvskeeper.config.model.checks import TcpCheck
from lvskeeper.errors import ExitStatus

GOOD = """\
global_defs {
    router_id a
    dynamic_interfaces
    %(globals)s
}
vrrp_script S {
    script /bin/true
    %(script)s
}
vrrp_instance A {
    interface eth9
    virtual_router_id 3
    %(instance)s
    virtual_ipaddress { 192.0.2.9/24 }
    track_script { S %(tracked)s }
}
vrrp_instance B {
    interface eth9
    virtual_router_id 4
    virtual_ipaddress { 192.0.2.8/24 }
}
vrrp_sync_group G {
    group { A B %(member)s }
}
virtual_server 192.0.2.1 80 {
    %(protocol)s
    lb_algo rr
    lb_kind NAT
    %(virtual)s
    real_server 198.51.100.1 80 {
        weight 1
        %(real)s
        TCP_CHECK { connect_timeout 3 }
    }
    %(second)s
}
%(root)s
"""
PLACES = ("globals", "script", "instance", "tracked", "member", "virtual", "real", "second", "root")
NOTHING = dict.fromkeys(PLACES, "") | {"protocol": "protocol TCP"}
FAULTS = [
    ("globals", "no_such_thing 3", Code.UNKNOWN),
    ("globals", "priority 3", Code.MISPLACED),
    ("globals", "vrrp_garp_master_delay 2s", Code.BAD_VALUE),
    ("globals", "lvs_flush", Code.REFUSED),
    ("script", "interval 2x", Code.BAD_VALUE),
    ("instance", "priority 300", Code.BAD_VALUE),
    ("instance", "prioritee 100", Code.UNKNOWN),
    ("instance", "state master", Code.BAD_VALUE),
    ("tracked", "\n no_such_script", Code.TRACK_UNKNOWN),
    ("member", "C", Code.MEMBER_UNKNOWN),
    ("protocol", "", Code.NO_PROTOCOL),
    ("virtual", "lb_algo none", Code.BAD_VALUE),
    ("virtual", "quorum none", Code.BAD_VALUE),
    ("virtual", "nonsense { a b\n c }", Code.UNKNOWN),
    ("real", "weight x", Code.BAD_VALUE),
    ("second", "real_server 198.51.100.1 80 { weight 2 }", Code.SAME_REAL),
    ("root", "vrrp_script T { interval 3 }", Code.REQUIRED),
    ("root", "include no_such_file", Code.UNREADABLE),
    ("root", "}", Code.BRACE_EXTRA),
]


def read(text: str, *, compat: bool = False) -> Loaded:
    return load("a.conf", MemoryFiles({"a.conf": text}), compat=compat)


def fault(place: str, line: str) -> str:
    return GOOD % (NOTHING | {place: line})


def test_the_file_is_good_without_a_fault() -> None:
    assert read(GOOD % NOTHING).config is not None


@pytest.mark.parametrize(("place", "line", "code"), FAULTS, ids=str)
def test_a_fault_that_is_logged_refuses_the_file_or_is_a_warning(
    place: str, line: str, code: Code
) -> None:
    text = fault(place, line)
    strict = read(text)
    assert code in {one.code for one in strict.errors}, strict.errors
    assert strict.config is None
    assert strict.relaxable
    lenient = read(text, compat=True)
    assert lenient.config is not None, lenient.errors
    assert code in {one.code for one in lenient.warnings}
    assert not lenient.relaxable
    (server,) = lenient.config.virtual_servers
    assert [len(one.settings.checks) for one in server.real_servers] == [1]
    assert lenient.config.vrrp is not None
    assert [one.name for one in lenient.config.vrrp.instances] == ["A", "B"]
    assert [one.group for one in lenient.config.vrrp.groups] == [("A", "B")]
    assert [one.name for one in lenient.config.vrrp.instances[0].track_script] == ["S"]
    assert server.protocol == ("UDP" if place == "protocol" else "TCP")
    in_file = read("global_defs { compat keepalived }\n" + text)
    assert in_file.config is not None
    assert in_file.config.virtual_servers == lenient.config.virtual_servers


@pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived")
@pytest.mark.long
@pytest.mark.parametrize(("place", "line", "code"), FAULTS, ids=str)
def test_keepalived_would_start_with_it(place: str, line: str, code: Code, tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    path.write_text(fault(place, line))
    said = subprocess.run(
        ["keepalived", "-t", "-f", str(path)], capture_output=True, text=True, check=False
    )
    # 5: there is something to say, 6: of scripts that root runs; 2 would be the end of it.
    assert said.returncode in {0, 4, 5, 6}, (code, said)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("virtual_server 192.0.2.5 80 {\nprotocol TCP\nfailover_pool 1 {\n}\n}\n", Code.REFUSED),
        ("virtual_server 192.0.2.1 80 {\nprotocol TCP\n}\n", Code.SAME_VIRTUAL),
        ("include a.conf\n", Code.INCLUDE_LOOP),
        ("vrrp_instance {\n}\n", Code.NO_VALUE),
        ("includem no_such_file\n", Code.UNREADABLE),
    ],
)
def test_what_would_do_harm_stays_an_error(text: str, code: Code) -> None:
    text = GOOD % NOTHING + text
    assert not read(text).relaxable
    lenient = read(text, compat=True)
    assert lenient.config is None
    assert [one.code for one in lenient.errors] == [code]


def test_check_suggests_compat_and_then_reports_warnings(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "a.conf"
    path.write_text(fault("instance", "prioritee 100"))
    assert main(["check", str(path)]) == ExitStatus.CONFIG
    assert "Use --compat keepalived" in capsys.readouterr().out
    assert main(["check", "--compat", "keepalived", str(path)]) == ExitStatus.OK
    assert "warning: unknown keyword 'prioritee'" in capsys.readouterr().out
    assert main(["check", "--compat", "keepalived", "--strict", str(path)]) == ExitStatus.ATTENTION


SERVICE = (
    "virtual_server 192.0.2.7 {} {{\nprotocol TCP\nreal_server 198.51.100.7 80 {{\n{}\n}}\n}}\n"
)


def test_a_service_for_all_ports_becomes_persistent() -> None:
    text = SERVICE.format(0, "TCP_CHECK {\n}")
    assert [one.code for one in read(text).errors] == [Code.PORT_ZERO]
    config = read(text, compat=True).config
    assert config is not None
    assert config.virtual_servers[0].persistence_timeout == 360


@pytest.mark.parametrize(("other", "refused"), [("TCP", False), ("UDP", True)])
def test_a_missing_protocol_is_udp_when_services_are_compared(other: str, refused: bool) -> None:
    first = GOOD % (NOTHING | {"protocol": f"protocol {other}"})
    second = first[first.index("virtual_server") :].replace(f"protocol {other}", "")
    loaded = read(first + second, compat=True)
    assert [one.code for one in loaded.errors] == [Code.SAME_VIRTUAL] * refused


def test_a_check_connects_from_an_address_that_fits() -> None:
    text = SERVICE.format(80, "TCP_CHECK {\nbindto 2001:db8::9\n}")
    assert [one.code for one in read(text).errors] == [Code.CHECK_FAMILY]
    config = read(text, compat=True).config
    assert config is not None
    (check,) = config.virtual_servers[0].real_servers[0].settings.checks
    assert isinstance(check, TcpCheck)
    assert check.bindto is None


@pytest.mark.parametrize(
    ("text", "name", "line"),
    [
        (SERVICE.format(80, "").replace("protocol TCP", "protocol HTTP"), "protocol", 2),
        (SERVICE.format(80, "FILE_CHECK {\ntrack_file x\n}"), "track_file", 5),
        ((GOOD % NOTHING).replace("192.0.2.9/24", "none"), "virtual_ipaddress", 14),
    ],
)  # fmt: skip
def test_no_hint_asks_for_a_line_that_is_there(text: str, name: str, line: int) -> None:
    hints = {one.hint for one in read(text, compat=True).warnings}
    assert f"Correct '{name}' in line {line}." in hints
    assert not [hint for hint in hints if hint.startswith(f"Add `{name}") or f"Add {name}" in hint]


def test_the_first_sync_daemon_counts() -> None:
    block = (
        "vrrp_instance {0} {{\ninterface eth0\nvirtual_router_id {1}\n"
        "lvs_sync_daemon_interface eth{1}\nvirtual_ipaddress {{\n192.0.2.{1}\n}}\n}}\n"
    )
    text = block.format("A", 1) + block.format("B", 2)
    assert [one.code for one in read(text).errors] == [Code.SYNC_DAEMON]
    config = read(text, compat=True).config
    assert config is not None
    assert config.vrrp is not None
    assert [one.lvs_sync_daemon_interface for one in config.vrrp.instances] == ["eth1", ""]


def test_a_host_of_a_mail_check_may_have_the_times_of_the_check() -> None:
    host = "SMTP_CHECK {\nretry 2\nhost {\nconnect_port 26\nretry 7\ndelay_before_retry 9\n}\n}"
    config = read(SERVICE.format(25, host)).config
    assert config is not None
    (check,) = config.virtual_servers[0].real_servers[0].settings.checks
    assert (check.retry, check.delay_before_retry) == (7, 9)


def test_keywords_of_others_are_ignored_as_in_keepalived() -> None:
    for line in ("CI-LINUX", "}\nwaddr_group_name a\nreal_server 198.51.100.9 80 {"):
        assert read(SERVICE.format(80, line)).config is None
        assert read(SERVICE.format(80, line), compat=True).config is not None


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived")
@pytest.mark.parametrize(
    ("line", "taken"),
    [
        ("global_defs {\nrouter_id\n}\n" + SERVICE.format(80, ""), True),
        ("global_defs {\nsmtp_server\n}\n" + SERVICE.format(80, ""), False),
        (SERVICE.format(80, "virtualhost"), True),
        (SERVICE.format(80, "weight"), False),
        ("static_routes {\n10.0.0.0/8 via\n}\n" + SERVICE.format(80, ""), False),
        ("static_ipaddress {\n192.0.2.1 dev\n}\n" + SERVICE.format(80, ""), True),
    ],
)
def test_a_value_may_be_missing_where_keepalived_ignores_that(
    line: str, taken: bool, tmp_path: Path
) -> None:
    path = tmp_path / "a.conf"
    path.write_text(line)
    done = subprocess.run(["keepalived", "-t", "-f", str(path)], capture_output=True, check=False)
    assert (done.returncode != 2) is taken
    assert {one.code for one in read(line).errors} < {Code.NO_VALUE, Code.BAD_VALUE}
    assert (read(line, compat=True).config is not None) is taken
