"""The units of packaging/systemd, as they are, under a real systemd and on a real IPVS."""

import contextlib
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.package.container import Container
from support.package.units import FILE, under_systemd
from support.paths import ROOT
from support.traffic.single_requests import ask
from support.waiting import wait_until

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip
from lvskeeper.lab.servers import Server, start_servers

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="needs systemd"),
    NEEDS_PROGRAMS,
]

FIRST: Final = (ROOT / "conf/first.conf").read_text()


@pytest.fixture
def director() -> Iterator[Container]:
    with under_systemd() as container:
        yield container


@pytest.fixture
def client(director: Container) -> Iterator[Namespace]:
    """The client and the two web servers of the README, in the director's network."""
    prefix = netns.laboratory_prefix()
    hosts = {number: Namespace(f"{prefix}-{number}") for number in (100, 21, 22)}
    with director.named_network() as name, contextlib.ExitStack() as stack:
        for host in hosts.values():
            stack.callback(host.reap)
        stack.callback(netns.delete, [host.name for host in hosts.values()])
        run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
        client = hosts[100]
        Namespace(name).ip(f"link set far netns {client.name}")
        client.ip(
            "link add br0 up type bridge",
            "link set far master br0 up",
            "address add 192.0.2.100/24 dev br0",
        )
        for number in (21, 22):
            client.ip(
                f"link add web{number} type veth peer name eth0 netns {hosts[number].name}",
                f"link set web{number} master br0 up",
            )
            hosts[number].ip("link set eth0 up", f"address add 192.0.2.{number}/24 dev eth0")
        start_servers([Server(hosts[number], f"web{number}", http=[80]) for number in (21, 22)])
        yield client


def journal_of(director: Container) -> str:
    return director.run("journalctl", "--no-pager", "-o", "cat").stdout


def start(director: Container, text: str) -> None:
    journal = partial(journal_of, director)
    (director.root / FILE).write_text(text)
    (director.root / FILE).chmod(0o644)
    assert director.run("systemctl", "start", "lvskeeper", check=False).returncode == 0, journal()
    wait_until(lambda: "192.0.2.10/" in director.run("ip", "address").stdout, journal, pause=0.5)


def stop(director: Container) -> None:
    director.run("systemctl", "stop", "lvskeeper")
    assert director.run("systemctl", "show", "-P", "Result", "lvskeeper").stdout == "success\n"
    assert director.run("ipvsadm", "-Sn").stdout == ""
    assert "192.0.2.10/" not in director.run("ip", "address").stdout


@pytest.mark.integration
def test_the_unit_serves_a_client_as_its_user_and_gets_its_programs(
    director: Container, client: Namespace
) -> None:
    start(director, FIRST.replace("lb_kind FNAT", "lb_kind FNAT\ntoa"))
    assert {ask(client, "192.0.2.10", 80).peer for _ in range(4)} <= {"192.0.2.200", "192.0.2.201"}
    assert "lvskeeper" in director.run("tc", "filter", "show", "dev", "eth0", "egress").stdout

    pid = director.run("systemctl", "show", "-P", "MainPID", "lvskeeper").stdout.strip()
    status = director.run("cat", f"/proc/{pid}/status").stdout
    user = director.run("id", "-u", "lvskeeper").stdout.strip()
    assert user != "0"
    assert re.findall(r"^(?:Uid|NoNewPrivs|Seccomp):\s+(\d+)", status, re.MULTILINE) == [
        user, "1", "2",
    ]  # fmt: skip
    stop(director)


TRACKERS: Final = """
vrrp_script alive {
    script /bin/true
    interval 1
}
vrrp_check web {
    interval 1
    TCP_CHECK {
        connect_ip 192.0.2.22
        connect_port 80
    }
}
"""
TRACKING: Final = "track_script {\nalive\n}\ntrack_check {\nweb\n}"


@pytest.mark.long
def test_the_commands_of_a_day_work_under_the_unit(director: Container, client: Namespace) -> None:
    """The unit's filter of system calls must allow them, and their names differ by processor."""

    def lvskeeper(*words: str) -> str:
        done = director.run("lvskeeper", *words, check=False)
        assert done.returncode == 0, f"{done}\n{journal_of(director)}"
        return done.stdout

    def servers() -> set[str]:
        return {ask(client, "192.0.2.10", 80).server for _ in range(4)}

    text = TRACKERS + FIRST.replace("router_id 51", f"router_id 51\n{TRACKING}")
    start(director, text.replace("lb_algo wlc", "lb_algo rr"))
    lvskeeper("status", "--is-ready", "--limit", "50s")
    assert servers() == {"web21", "web22"}
    assert "no problem" in lvskeeper("status")
    # It warns of the VM's clock
    assert ", 0 problems\n" in director.run("lvskeeper", "doctor", "--listen=0", check=False).stdout
    trace = lvskeeper("trace", "--interface", "eth0", "--demo", "192.0.2.10:80")
    assert "the connection is open" in trace

    filters = partial(director.run, "tc", "filter", "show", "dev", "eth0", "ingress")
    assert "lvskeeper" not in filters().stdout
    (director.root / FILE).write_text(text.replace("lb_kind FNAT", "lb_kind FNAT\nfast_path"))
    lvskeeper("reload")
    wait_until(lambda: "lvskeeper" in filters().stdout, partial(journal_of, director), pause=0.5)
    lvskeeper("drain", "192.0.2.21", "--wait", "--limit", "50s")
    assert servers() == {"web22"}
    assert "no problem" in lvskeeper("status")
    stop(director)
