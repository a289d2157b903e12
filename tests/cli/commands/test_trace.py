"""``lvskeeper trace`` as an operator calls it: its output, exit statuses, and synthetic client."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

import pytest
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.observe.tracing import NEEDS_PROGRAM
from support.paths import TESTS

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import VIPS4, VIPS6, Laboratory, Plan

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAM]

SERVICE = f"{VIPS4[0]}:80"
FREE = "192.0.2.250"
"""An address of the clients' network that no host has."""
RULES = """
table ip forwarding {
  chain pre { type nat hook prerouting priority -100; tcp dport 80 dnat to 10.1.1.2:8080; }
  chain post { type nat hook postrouting priority 90; ip daddr 10.1.1.2 snat to 10.0.0.10; }
}
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laboratory]:
    with Laboratory(Plan(servers=1)) as made:
        nginx_server(made.servers[0], "rs1", 8080, tmp_path_factory.mktemp("trace"))
        made.director.run(["nft", "-f", "-"], input_text=RULES)
        yield made


def trace(lab: Laboratory, *arguments: str) -> CompletedProcess[str]:
    command = [sys.executable, "-m", "lvskeeper", "trace", *arguments]
    return lab.director.run([*command, "--run-dir", "/nonexistent"], check=False)


def test_no_packet_of_the_client(lab: Laboratory) -> None:
    done = trace(lab, "192.0.2.77", "-t", "1")
    assert done.returncode == ExitStatus.TIMED_OUT
    assert "no packet of 192.0.2.77 arrived within 1 s\nhint: " in done.stderr


def test_a_service_of_another_director(lab: Laboratory) -> None:
    done = trace(lab, "192.0.2.77", "198.51.100.99:80", "-t", "1")
    assert "hint: This machine does not have 198.51.100.99" in done.stderr


def test_a_synthetic_client_is_served_and_leaves_nothing(lab: Laboratory) -> None:
    def state() -> str:
        return "".join(
            lab.director.run(command.split()).stdout
            for command in ("ip -o link", "ip route", "nft list tables")
        )

    before = state()
    done = trace(lab, "--demo", FREE, SERVICE, "-o", "json")
    assert done.returncode == ExitStatus.OK, done.stderr
    (found,) = json.loads(done.stdout)["connections"]
    assert found["client"].startswith(f"{FREE}:")
    assert (found["service"], found["server"], found["works"]) == (SERVICE, "10.1.1.2:8080", True)
    assert state() == before
    assert FREE not in lab.director.run(["ip", "neigh"]).stdout


def test_a_synthetic_client_meets_the_rules_for_the_interface_of_clients(lab: Laboratory) -> None:
    rule = (
        'table inet f { chain i { type filter hook forward priority 0; iifname "front" drop; }; }'
    )
    set_sysctls(lab.director.name, {"ipv4/conf/front/rp_filter": "1"})
    lab.director.run(["nft", rule])
    try:
        done = trace(lab, "--demo", FREE, SERVICE)
    finally:
        lab.director.run(["nft", "delete table inet f"])
    assert done.returncode == ExitStatus.ATTENTION
    assert f"to {SERVICE} reached front; the client's SYN was dropped by the rule" in done.stdout


def test_a_synthetic_client_has_an_address_for_benchmarks(lab: Laboratory) -> None:
    done = trace(lab, "--demo", f"[{VIPS6[0]}]:81", "--interface", "front")
    assert done.returncode == ExitStatus.ATTENTION
    assert "SYN from [2001:2::ffff:1]:" in done.stdout
    assert "it has no service" in done.stdout


@pytest.mark.parametrize(
    ("arguments", "status", "reason"),
    [
        (("--demo", "192.0.2.10", SERVICE), ExitStatus.REFUSED, "a host on front has it"),
        (("--demo", "192.0.2.1", SERVICE), ExitStatus.REFUSED, "this machine has it"),
        (("--demo", SERVICE), ExitStatus.NOT_FOUND, "there is no route to 198.18.255.1"),
        (("--demo", SERVICE, "--interface", "x"), ExitStatus.NOT_FOUND, "no interface x"),
        (("--demo", VIPS4[0]), ExitStatus.CONFIG, "needs a virtual server with a port"),
        (("192.0.2",), ExitStatus.CONFIG, "argument CLIENT: '192.0.2' does not appear"),
        (("192.0.2.10", "shop"), ExitStatus.NO_DAEMON, "no daemon answers"),
    ],
)
def test_mistakes_are_explained(
    lab: Laboratory, arguments: tuple[str, ...], status: ExitStatus, reason: str
) -> None:
    done = trace(lab, *arguments)
    assert done.returncode == status, done.stderr
    assert reason in done.stderr


def test_it_finds_the_director_and_its_service_by_name(
    lab: Laboratory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{TESTS.parent}")
    table = tmp_path / "table"
    file = tmp_path / "lvskeeper.conf"
    file.write_text(
        f"virtual_server {VIPS4[0]} 80 {{\n  lb_algo rr\n  lb_kind NAT\n  protocol TCP\n"
        "  real_server 10.1.1.2 8080 {\n    weight 1\n  }\n}\n"
    )
    with (
        TableServer(FakeIpvs(MAINLINE), table),
        Daemon(lab.director, file, tmp_path / "run") as daemon,
    ):
        daemon.wrapper += ["-m", "support.ipvs.on_table", str(table)]
        daemon.start()
        # Not in the director's namespace
        command = [sys.executable, "-m", "lvskeeper", "trace", "--demo", FREE, f"tcp {SERVICE}"]
        done = subprocess.run(
            [*command, "--run-dir", str(daemon.run_dir)],
            capture_output=True,
            text=True,
            check=False,
        )
    assert f"to {SERVICE} reached front; was sent to 10.1.1.2:8080 on back" in done.stdout, done
