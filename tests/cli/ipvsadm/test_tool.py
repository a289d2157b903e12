"""The commands of ``lvskeeper ipvs`` on a kernel in memory, which is as strict as the real one."""

import io
import json
import os
import socket
import subprocess
import sys

import pytest
from support.ipvs import fake_ipvs
from support.ipvs.big_table import big_table, restore_lines
from support.ipvs.captures import CAPTURES, commands
from support.ipvs.fake_ipvs import FakeIpvs

from lvskeeper.cli.defaults import DEFAULT_RUN_DIR
from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.cli.ipvsadm.tool import RUN_DIR, Tool
from lvskeeper.core.ipvs.dialect import FORK_V3
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.daemon.director.base.state_file import OwnedState, StateFile
from lvskeeper.units import parse_address

WEB = "192.0.2.1:80"
RULES = """\
-A -t 192.0.2.1:80 -s sh -p 300 -M 255.255.255.0 -b sh-fallback,sh-port
-a -t 192.0.2.1:80 -r 198.51.100.1:8080 -m -w 5
-a -t 192.0.2.1:80 -r 198.51.100.2:80 -g -w 0
-A -u 192.0.2.1:53 -s wlc -o
-a -u 192.0.2.1:53 -r 198.51.100.3:53 -i -w 1 --tun-type gue --tun-port 6080 --tun-csum
-A --sctp-service 192.0.2.1:99 -s rr
-A -t [2001:db8::1]:80 -s rr -p 360 -M 64 --pe sip
-a -t [2001:db8::1]:80 -r [2001:db8:1::1]:80 -m -w 1
-A -f 7 -s rr
-a -f 7 -r 198.51.100.1:0 -g -w 1
-A -f 7 -6 -s rr
"""


class Console:
    """Runs command lines on one kernel, each with a tool of its own, as processes would."""

    def __init__(self, kernel):
        self.kernel = kernel
        self.run_dir = "/none"

    def __call__(self, *words, lines="", status=0):
        self.output, self.errors = io.StringIO(), io.StringIO()
        tool = Tool("ipvsadm", Kernel(self.kernel.socket), self.output, self.errors, self.run_dir)
        found = tool.run(words, io.StringIO(lines))
        assert found == status, self.errors.getvalue()
        return self.errors.getvalue() if status else self.output.getvalue()


@pytest.fixture
def run():
    return Console(FakeIpvs())


def test_a_restored_table_is_saved_as_the_same_rules(run):
    run("-R", lines=RULES)
    assert run("-S", "-n") == RULES
    again = Console(FakeIpvs())
    again("-R", lines=run("-S", "-n"))
    assert again.kernel.table == run.kernel.table


def test_thresholds_survive_a_save_and_restore(run):
    # ipvsadm 1.31 leaves them out
    run("-A", "-t", WEB)
    run("-a", "-t", WEB, "-r", "198.51.100.1", "-x", "100", "-y", "50")
    assert run("-Sn").endswith("-g -w 1 -x 100 -y 50\n")


def test_a_restore_skips_comments_and_the_name_of_the_program(run):
    run("-R", lines=f"# saved today\n\nipvsadm -A -t {WEB} -s rr # the web\n")
    assert run("-Sn") == f"-A -t {WEB} -s rr\n"


def test_a_restore_reports_each_refused_change_and_goes_on(run):
    lines = f"-A -t {WEB}\n-A -t {WEB}\n-a -t 192.0.2.9:1 -r 192.0.2.1\n-A -u {WEB}\n"
    assert run("-R", lines=lines, status=255) == "Service already exists\nService not defined\n"
    assert len(run.kernel.table) == 2


def test_a_restore_adds_each_server_in_its_place(run):
    first, second = (f"-a -t {WEB} -r 198.51.100.{number}:80 -m -w 1\n" for number in (1, 2))
    lines = f"-A -t {WEB} -s rr\n{first}{first}{second}-S -n\n-D -t {WEB}\n{second}"
    output = f"-A -t {WEB} -s rr\n{first}{second}"
    assert run("-R", lines=lines, status=255) == (
        "Destination already exists\nService not defined\n"
    )
    assert run.output.getvalue() == output
    assert not run.kernel.table


def test_a_restore_ends_at_a_wrong_line_after_the_changes_before_it(run):
    lines = f"-A -t {WEB}\n-A -t {WEB}\n-A -u nothing\n-A -u {WEB}\n"
    message = "Service already exists\nillegal virtual server address[:port] specified\n"
    assert run("-R", lines=lines, status=2) == message
    assert len(run.kernel.table) == 1


def test_a_restore_may_hold_any_command_but_itself(run):
    output = run("-R", lines=f"-A -t {WEB} -s rr\n-S -n\n-D -t {WEB}\n-S -n\n--set 5 6 7\n")
    assert output == f"-A -t {WEB} -s rr\n"
    assert run("-L", "--timeout") == "Timeout (tcp tcpfin udp): 5 6 7\n"
    assert run("-R", lines="-R\n", status=255).startswith("Try `ipvsadm -h'")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["-A", "-t", WEB], "Service already exists"),
        (["-A", "-t", "192.0.2.2:80", "-s", "none"], "Scheduler or persistence engine not found"),
        (["-E", "-t", "192.0.2.2:80"], "No such service"),
        (["-D", "-t", "192.0.2.2:80"], "No such service"),
        (["-Z", "-t", "192.0.2.2:80"], "No such service"),
        (["-a", "-t", "192.0.2.2:80", "-r", "192.0.2.9"], "Service not defined"),
        (["-a", "-t", WEB, "-r", "198.51.100.1:80"], "Destination already exists"),
        (["-e", "-t", WEB, "-r", "198.51.100.9:80"], "No such destination"),
        (["-d", "-t", WEB, "-r", "198.51.100.9:80"], "No such destination"),
        (["-a", "-t", WEB, "-r", "198.51.100.8", "-x", "1", "-y", "2"], os.strerror(34)),
        (["--stop-daemon", "master"], "No daemon is running"),
    ],
)
def test_refused_changes(run, words, message):
    run("-R", lines=f"-A -t {WEB}\n-a -t {WEB} -r 198.51.100.1:80\n")
    assert run(*words, status=255) == f"{message}\n"


def test_a_service_that_is_missing_cannot_be_listed(run):
    assert run("-L", "-t", WEB, status=1) == "No such service\n"


def test_without_privilege_or_module(run):
    run.kernel.permitted = False
    message = run("-A", "-t", WEB, status=2)
    assert message.startswith("Can't initialize ipvs: Permission denied (you must be root)\n")
    assert run("-L", status=2) == message


def test_services_and_servers_are_sorted_by_number(run):
    # ipvsadm 1.31 misplaces addresses that are far apart
    for address in ("192.168.0.1", "10.0.0.1", "9.0.0.1"):
        run("-A", "-t", f"{address}:80", "-s", "rr")
    for port in (443, 80):
        run("-a", "-t", "9.0.0.1:80", "-r", f"10.0.0.9:{port}", "-m")
    listed = [line.split()[1] for line in run("-Ln").splitlines()[3:]]
    assert listed == ["9.0.0.1:80", "10.0.0.9:80", "10.0.0.9:443", "10.0.0.1:80", "192.168.0.1:80"]


def test_a_big_table_is_restored_and_listed(run):
    run("-R", lines=restore_lines(300, 20))
    assert run.kernel.table == big_table(300, 20)
    assert len(run("-Ln").splitlines()) == 3 + 300 * 21


@pytest.fixture
def daemon(tmp_path):
    """The runtime directory of a daemon that owns the web service."""
    key = ServiceKey(Family.INET, Protocol.TCP, parse_address("192.0.2.1"), 80)
    StateFile(tmp_path).save(OwnedState(services=(key,)))
    with socket.socket(socket.AF_UNIX) as control:
        control.bind(str(tmp_path / "control.sock"))
        control.listen()
        yield tmp_path


def test_a_change_that_the_daemon_undoes_is_followed_by_a_warning(run, daemon):
    run.run_dir = str(daemon)
    run("-R", lines=RULES)
    assert run.errors.getvalue().startswith("Warning: the running lvskeeper owns 192.0.2.1:80,")
    for words, warned in (
        (["-d", "-t", WEB, "-r", "198.51.100.1:8080"], True),
        (["-D", "-u", "192.0.2.1:53"], False),
        (["-Z", "-t", WEB], False),
        (["-L", "-t", WEB], False),
        (["-C"], True),
    ):
        run(*words)
        assert ("owns 192.0.2.1:80," in run.errors.getvalue()) is warned, words


@pytest.mark.parametrize(
    "words", [["-P", "-t", WEB, "-z", "10.0.0.1"], ["-A", "-t", WEB, "-j", "enable"]]
)
def test_fullnat_rules_of_a_running_daemon_are_not_changed(run, daemon, words):
    run.run_dir = str(daemon)
    message = run(*words, status=2)
    assert message.startswith("the running lvskeeper makes the FULLNAT rules of this machine")
    assert not run.kernel.writes


def test_a_dead_daemon_undoes_nothing(run, daemon):
    run.run_dir = str(daemon)
    (daemon / "control.sock").unlink()
    run("-R", lines=RULES)
    run("-C")
    assert not run.errors.getvalue()


def test_the_daemon_is_the_packaged_one():
    assert str(DEFAULT_RUN_DIR) == RUN_DIR


def test_a_table_as_json(run):
    run("-R", lines=RULES)
    found = json.loads(run("-L", "--json"))
    assert (found["version"], found["size"], len(found["services"])) == ("1.2.1", 4096, 6)
    web, dns, *_, mark = found["services"]
    assert web["scheduler_flags"] == ["sh-fallback", "sh-port"]
    assert (web["address"], web["persistence"], web["netmask"]) == (
        "192.0.2.1",
        300,
        "255.255.255.0",
    )
    first = web["servers"][0]
    assert (first["address"], first["port"], first["forward"]) == ("198.51.100.1", 8080, "masq")
    assert (first["weight"], first["active"], first["persistent"]) == (5, 7, 9)
    assert first["counters"]["bytes_out"] == web["counters"]["bytes_out"] == 5
    assert dns["servers"][0]["tunnel"] == {"type": "gue", "port": 6080, "checksum": "+c"}
    assert (mark["fwmark"], mark["ipv6"], mark["servers"]) == (7, True, [])
    one = json.loads(run("-L", "-t", WEB, "--json"))
    assert one["services"] == [web]
    assert json.loads(Console(FakeIpvs())("-L", "--json"))["services"] == []


@pytest.mark.parametrize("name", CAPTURES)
def test_it_does_what_the_recorded_ipvsadm_did(name, monkeypatch):
    if name == "fork-v3-est-timeout":
        monkeypatch.setattr(fake_ipvs, "EST_DEFAULT", 100)  # that kernel's sysctl at the time
    recorded, run = FakeIpvs(CAPTURES[name]), Console(FakeIpvs(CAPTURES[name]))
    for argv, status, requests in commands(name):
        for request in requests:
            recorded.family = int.from_bytes(request[4:6], sys.byteorder)
            recorded.answer(request)
        if "-c" in argv or "nosuch0" in argv:
            continue  # the kernel in memory has neither connections nor interfaces
        run(*argv[1:], status=status)
        assert run.kernel.table == recorded.table, argv


def test_a_fullnat_table_is_saved_with_all_of_it():
    run = Console(FakeIpvs(FORK_V3))
    rules = """\
-A -t 192.0.2.1:80 -s wrr -j enable -V 600
-P -t 192.0.2.1:80 -z 203.0.113.1
-a -t 192.0.2.1:80 -r 198.51.100.1:8080 -b -w 5
-A -t [2001:db8::1]:80 -s rr -V 90
-P -t [2001:db8::1]:80 -z 2001:db8:2::1
-a -t [2001:db8::1]:80 -r [2001:db8:1::1]:80 -b -w 1
"""
    run("-R", lines=rules)
    assert run("-Sn") == rules
    assert "FullNat 5 " in run("-Ln")
    assert run("-Ln").splitlines()[1:4:2] == [
        "Prot LocalAddress:Port Scheduler Established(Sec.) Flags",
        "TCP  192.0.2.1:80      wrr       600               synproxy",
    ]
    run.kernel.locals_counted[parse_address("203.0.113.1")] = 4, 9
    assert [line.split() for line in run("-G").splitlines()] == [
        ["VIP:VPORT", "TOTAL", "SNAT_IP", "CONFLICTS", "CONNS"],
        ["192.0.2.1:80", "1"],
        ["203.0.113.1", "4", "9"],
        ["[2001:db8::1]:80", "1"],
        ["2001:db8:2::1", "0", "0"],
    ]


def test_timeouts_of_services_need_a_fullnat_kernel(run):
    message = "This kernel's IPVS does not support 'vsestablish-timeout'\n"
    assert run("-A", "-t", WEB, "-V", "600", status=2) == message
    assert not run.kernel.writes


def test_it_starts_without_slow_modules():
    code = "import sys, lvskeeper.cli.entry, lvskeeper.cli.ipvsadm.tool; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-I", "-S", "-c", f"import sys; sys.path[:] = {sys.path}; {code}"],
        capture_output=True,
        text=True,
        check=True,
    )
    slow = {"argparse", "asyncio", "dataclasses", "json", "msgspec", "pathlib", "subprocess"}
    assert slow.isdisjoint(done.stdout.split())


def test_fullnat_without_a_local_address_is_followed_by_a_warning(run):
    run("-A", "-t", WEB)
    run("-a", "-t", WEB, "-r", "198.51.100.1:80", "-b")
    assert run.errors.getvalue().startswith(f"Warning: {WEB} has no local address")
    assert "Masq" in run("-Ln")
