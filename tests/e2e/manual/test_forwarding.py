"""The guides to the forwarding methods serve clients, with their own files and commands."""

import json
import re
import sys
import time

import pytest
from support.manual import assert_as_shown, command_of, configurations, page
from support.networks.forwarding_net import (
    FAR,
    VIPS,
    answers,
    ask,
    block,
    forwarding_network,
    set_up_direct,
    shell,
)
from support.paths import ROOT
from support.waiting import LIMIT

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.servers import Server, start_servers

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(300)]


@pytest.fixture
def network():
    with forwarding_network() as hosts:
        yield hosts


def set_up_tunnel(host, number):
    """Run the commands of the page's unit, with the addresses of this host."""
    unit = block(page("guides/tun"), "lvs-tunnel")
    for command in re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE):
        own = command.replace("2001:db8:1::21", f"2001:db8:1::{number}")
        own = own.replace("198.51.100.1 ", "198.51.100.254 ")
        shell(host, own.replace("2001:db8:1::1 ", "2001:db8:1::254 "))


def daemon_of(network, method, folder):
    file = (ROOT / f"conf/forwarding/{method}.conf").copy_into(folder.parent)
    return Daemon(network["one"], file, folder)


def add_check_vip(daemon):
    """The guides offer that keyword for a diagnosis."""
    text = daemon.file.read_text().replace("lb_kind", "check_vip\nlb_kind")
    daemon.file.write_text(text)
    daemon.wait_for("reload_applied", since=daemon.reload(), timeout=LIMIT)


def doctor(network, method):
    command = [
        "doctor",
        "-f",
        ROOT / f"conf/forwarding/{method}.conf",
        "-o",
        "json",
        "--listen",
        "1",
    ]
    done = network["one"].run([sys.executable, "-m", "lvskeeper", *map(str, command)], check=False)
    return json.loads(done.stdout)


@pytest.mark.integration
def test_direct_routing(network, tmp_path):
    names = ("near1", "near2")
    start_servers([Server(network[name], name, http=[80]) for name in names])
    for name in names:
        set_up_direct(network[name])
    with daemon_of(network, "dr", tmp_path / "run") as daemon:
        daemon.start()
        for vip in VIPS:
            assert set(answers(network["client"], vip, names).values()) <= {
                "192.0.2.100", "2001:db8::100",
            }  # fmt: skip
        assert_as_shown("guides/dr", command_of(network["one"], daemon))
        mark = time.monotonic()
        network["near1"].ip("address del 192.0.2.10/32 dev lo")
        daemon.wait_for("problem_began", since=mark, timeout=LIMIT, subject="192.0.2.21:80")
        assert all(ask(network["client"], "192.0.2.10") for _ in range(6))
        add_check_vip(daemon)
        lost = daemon.wait_for("vip_unanswered", since=mark, timeout=LIMIT)
        assert "192.0.2.21" in lost.fields["real_server"]
        assert "does not have the virtual address" in lost.fields["cause"]
        shell(network["near1"], lost.fields["command"])
        daemon.wait_for("real_server_up", since=mark, timeout=LIMIT)
        set_sysctls(network["near2"].name, {"ipv4/conf/all/arp_ignore": "0"})
        found = [one["text"] for one in doctor(network, "dr")]
        assert any("192.0.2.22 answers ARP requests for 192.0.2.10" in text for text in found)


@pytest.mark.long
def test_tunnels(network, tmp_path):
    network["one"].ip(
        "address flush dev eth1", "route add 198.51.100.0/24 via 192.0.2.254",
        "route add 2001:db8:1::/64 via 2001:db8::254",
    )  # fmt: skip
    start_servers([Server(network[name], name, http=[80]) for name in FAR])
    for name, number in FAR.items():
        set_up_tunnel(network[name], number)
    with daemon_of(network, "tun", tmp_path / "run") as daemon:
        daemon.start()
        for vip in VIPS:
            assert answers(network["client"], vip, FAR).keys() == FAR.keys()
        assert_as_shown("guides/tun", command_of(network["one"], daemon))
        assert not [
            one
            for one in doctor(network, "tun")
            if one["topic"] == "real servers" and one["verdict"] != "ok"
        ]
        add_check_vip(daemon)
        mark = time.monotonic()
        network["far1"].ip("link set tunl0 down")
        set_sysctls(network["far2"].name, {"ipv4/conf/tunl0/rp_filter": "1"})
        network["far2"].ip("route replace default via 198.51.100.254")
        for address, cause in (("198.51.100.21", "no device"), ("198.51.100.22", "rp_filter")):
            lost = daemon.wait_for(
                "vip_unanswered", since=mark, timeout=LIMIT, real_server=f"{address}:80"
            )
            assert cause in lost.fields["cause"]
        set_sysctls(network["far2"].name, {"ipv4/conf/tunl0/rp_filter": "0"})
        daemon.wait_for("real_server_up", since=mark, timeout=LIMIT, real_server="198.51.100.22:80")
        found = [one["text"] for one in doctor(network, "tun")]
        assert any("uploads through the tunnel to 198.51.100.2" in text for text in found)


@pytest.mark.long
def test_nat(network, tmp_path):
    commands = block(page("guides/nat"), "ip route replace")
    for name in FAR:
        shell(network[name], commands)
    start_servers([Server(network[name], name, http=[80]) for name in FAR])
    with daemon_of(network, "nat", tmp_path / "run") as daemon:
        daemon.start()
        for vip in VIPS:
            assert answers(network["client"], vip, FAR).keys() == FAR.keys()
        assert_as_shown("guides/nat", command_of(network["one"], daemon))


@pytest.mark.long
def test_fullnat_between_two_networks(network, tmp_path):
    (text,) = configurations(page("guides/fullnat"))
    (tmp_path / "file").write_text(text)
    for number, name in enumerate(FAR, 11):
        network[name].ip(f"address add 198.51.100.{number}/24 dev eth0")
    start_servers([Server(network[name], name, http=[80]) for name in FAR])
    with Daemon(network["one"], tmp_path / "file", tmp_path / "run") as daemon:
        daemon.start()
        found = answers(network["client"], "192.0.2.10", FAR)
        assert_as_shown("guides/fullnat", command_of(network["one"], daemon))
        assert set(found.values()) <= {"198.51.100.200", "198.51.100.201"}


@pytest.mark.long
def test_fullnat(network, tmp_path):
    names = ("near1", "near2")
    start_servers([Server(network[name], name, http=[80]) for name in names])
    with daemon_of(network, "fullnat", tmp_path / "run") as daemon:
        daemon.start()
        for vip in VIPS:
            found = answers(network["client"], vip, names)
            assert found.keys() == set(names)
            assert all(peer.endswith((":200", ":201", ".200", ".201")) for peer in found.values())
