"""The guides to single features: their files serve a client, and print what the guides show."""

import contextlib
import re
import socket
import subprocess
import time

import pytest
from support.manual import assert_as_shown, command_of, configurations, page
from support.networks.forwarding_net import answers, forwarding_network
from support.pair.joined_pair import SERVERS, VIP, joined_pair
from support.traffic import single_requests
from support.vrrp.vip_recipes import DNSMASQ, RECIPES, Program, manual_file, start_upstream
from support.waiting import wait_until

from lvskeeper.core.ipvs.segments import bare_segment
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

SYN = 0x02
CLIENT, FAR_SERVER = "192.0.2.100", "198.51.100.11"
NGINX = """
user root; daemon off; master_process off; pid nginx.pid; events {{ }}
http {{
  access_log off; ssl_certificate tls.pem; ssl_certificate_key tls.pem;
  server {{ {settings} return 200 $remote_addr; }}
}}
"""


@pytest.fixture
def hosts():
    with forwarding_network() as hosts:
        hosts["far1"].ip(f"address add {FAR_SERVER}/24 dev eth0")
        yield hosts


@contextlib.contextmanager
def director(host, folder, guide):
    """Run the file of a guide that has no VRRP; yield the daemon, and its command line."""
    (text,) = configurations(page(f"guides/{guide}"))
    (folder / "file").write_text(text)
    vip = re.search(r"virtual_server (\S+)", text)[1]
    host.ip(f"address replace {vip}/24 dev eth0")
    with Daemon(host, folder / "file", folder / "run") as daemon:
        daemon.start()
        yield daemon, command_of(host, daemon)


def test_redispatch(hosts, tmp_path):
    servers = [Server(hosts[name], name, http=[80]) for name in SERVERS]
    start_servers(servers)
    with director(hosts["one"], tmp_path, "redispatch") as (daemon, command):
        answers(hosts["client"], VIP, SERVERS)
        servers[1].kill()
        while not daemon.events("real_server_down"):
            assert single_requests.ask(hosts["client"], VIP, 80).server == "near1"
        wait_until(lambda: SERVERS["near1"] in command("status", "lips").stdout, pause=1)
        for name in ("redispatch", "logs", "sizing"):
            assert_as_shown(f"guides/{name}", command, counts_vary=True)


def test_syn_flood(hosts, tmp_path):
    start_servers([Server(hosts["far1"], "far1", http=[443])])
    hosts["one"].ip("link add nowhere up type dummy", "route add 203.0.113.0/24 dev nowhere")
    target = DestKey(parse_address(VIP), 443)
    sources = [DestKey(parse_address("203.0.113.7"), port) for port in range(2000, 22000)]
    flood = [bare_segment(source, target, SYN) for source in sources]
    raw = (socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    with (
        director(hosts["one"], tmp_path, "syn-flood") as (daemon, command),
        inside(hosts["client"].name, lambda: socket.socket(*raw)) as sock,
    ):

        def is_flooded():
            """`FLOOD` needs more than one look at the cookies that get no answer."""
            for packet in flood:
                sock.sendto(packet, (VIP, 0))
            return "FLOOD" in command("status", "vs").stdout

        wait_until(is_flooded)
        daemon.wait_for("syn_cookies_on")
        assert_as_shown("guides/syn-flood", command)
        assert single_requests.ask(hosts["client"], VIP, 443).server == "far1"


def test_fast_path(hosts, tmp_path):
    start_servers([Server(hosts["far1"], "far1", http=[5432])])
    with (
        director(hosts["one"], tmp_path, "fast-path") as (_, command),
        LongLived(hosts["client"], VIP, 5432) as connection,
    ):
        wait_until(lambda: connection.answers > 100)
        assert_as_shown("guides/fast-path", command, counts_vary=True)


def test_proxy_protocol(hosts, tmp_path):
    (row,) = re.findall(r"(?m)^\| nginx \|.*", page("guides/proxy-protocol"))
    settings = " ".join(re.findall(r"`(.*?)`", row))
    (tmp_path / "nginx.conf").write_text(NGINX.format(settings=settings))
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=rs"
    files = ["-keyout", "tls.pem", "-out", "tls.pem"]
    subprocess.run([*words.split(), *files], cwd=tmp_path, check=True, capture_output=True)
    hosts["far1"].popen(["nginx", "-p", str(tmp_path), "-e", "error.log", "-c", "nginx.conf"])
    wait_until(lambda: ":8443 " in hosts["far1"].run(["ss", "-tln"]).stdout)
    with director(hosts["one"], tmp_path, "proxy-protocol") as (_, command):
        assert inside(hosts["client"].name, lambda: RECIPES["api"].request(VIP, 443)) == CLIENT
        assert_as_shown("guides/proxy-protocol", command, counts_vary=True)


def test_toa(hosts, tmp_path):
    hosts["one"].ip("address add 10.0.0.2/16 dev eth1")
    for number, name in enumerate(("far1", "far2"), 1):
        hosts[name].ip(f"address add 10.0.1.{number}/16 dev eth0")
    start_servers([Server(hosts[name], name, http=[80]) for name in ("far1", "far2")])
    with director(hosts["one"], tmp_path, "toa") as (_, command):
        answers(hosts["client"], "192.0.2.1", ("far1", "far2"))
        assert_as_shown("guides/toa", command, counts_vary=True)


@contextlib.contextmanager
def pair(folder, text):
    with joined_pair(folder) as (hosts, master, backup):
        for one in (master, backup):
            one.daemon.file.write_text(text)
        yield hosts, master, backup


def test_fast_failover(tmp_path):
    (text,) = configurations(page("guides/fast-failover"))
    with pair(tmp_path, text) as (_, master, backup):
        master.start(master=True)
        backup.start(master=False)
        backup.daemon.wait_for("bfd_session_up")
        assert_as_shown("guides/fast-failover", backup.command)


def test_follow_service(tmp_path):
    (text,) = configurations(page("guides/follow-service"))
    with pair(tmp_path, text) as (hosts, master, backup):
        hosts["far1"].ip(f"address add {FAR_SERVER}/24 dev eth0")
        start_servers([Server(hosts["far1"], "far1", http=[80])])
        master.start(master=True)
        backup.start(master=False)
        master.daemon.wait_for("vrrp_service_decided", why="this director serves it")
        mark = time.monotonic()
        hosts["far1"].ip("route add blackhole 198.51.100.2")
        master.daemon.wait_for("vrrp_state_changed", new="BACKUP", since=mark)
        assert_as_shown("guides/follow-service", master.command)


def test_a_dns_pair(tmp_path):
    with pair(tmp_path, manual_file("dns")) as (hosts, master, backup):
        start_upstream(hosts, tmp_path)
        programs = [
            Program(DNSMASQ, one.host, address, tmp_path)
            for one, address in ((master, "192.0.2.1"), (backup, "192.0.2.2"))
        ]
        for program, one in zip(programs, (master, backup), strict=True):
            program.start()
            one.start(master=one is master)
        programs[0].answer_wrongly()
        wait_until(lambda: DNSMASQ.ask(hosts["client"]) == "192.0.2.2")
        assert_as_shown("guides/vip-checks", master.command)
