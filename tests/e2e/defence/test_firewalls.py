"""Services beside the firewall of their director: clients are served, or `status` names the rule.

One daemon serves the module, with a service of each kind. Following the advice of `status` serves
all clients.
"""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from socket import AF_INET, SOCK_DGRAM, socket
from threading import Event

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.kernel.firewall_services import (
    EVERY,
    FORWARDED,
    PLAIN,
    REAL,
    RULES,
    SERVICES,
    SYSLOG,
    stopped_by,
)
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.doctor.findings import Grade
from lvskeeper.doctor.firewalls import firewalls
from lvskeeper.doctor.needs import needs_of
from lvskeeper.kernel.ipvs.proc import count_packets
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan
from lvskeeper.observe.views.snapshot import ReloadView

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(900)]

WAIT_TIMEOUT = 60.0
"""Seconds; an emulated machine needs several times as long as a real one."""
NOTICED = 10.0
"""Seconds in which the daemon must have noticed new rules."""


@dataclass
class Site:
    lab: Laboratory
    daemon: Daemon
    names: tuple[str, ...] = tuple(SERVICES)
    """The configured services."""

    def nft(self, text: str) -> str:
        return self.lab.director.run(["nft", "-f", "-"], input_text=text).stdout

    def load(self, text: str) -> None:
        """Replace all rules of other programs by *text*."""
        tables = self.lab.director.run(["nft", "list", "tables"]).stdout
        others = re.findall(r"table (\w+ (?!lvskeeper)\S+)", tables)
        self.nft("".join(f"delete table {name}\n" for name in others) + text)

    def configure(self, text: str) -> None:
        self.daemon.file.write_text(text)
        self.names = tuple(name for name, vip in SERVICES.items() if vip in text)
        assert (
            Client(self.daemon.run_dir).post("/reload", {}, ReloadView, 120.0).result == "applied"
        )

    def blocked(self) -> dict[str, str]:
        """Return the command that `status` gives for each service whose clients are stopped."""
        director = Client(self.daemon.run_dir).snapshot().director
        if director is None:
            return {"the director did not answer in time": ""}
        return {
            name: rule.command
            for rule in director.blocking
            for name, vip in SERVICES.items()
            if f"tcp {vip}:80" in rule.services
        }

    def silent(self) -> set[str]:
        """Return the services whose clients get no reply, as `status` shows them."""
        director = Client(self.daemon.run_dir).snapshot().director
        return {one.name for one in director.virtual_servers if one.silent} if director else set()

    def doctor(self) -> set[str]:
        """Return the commands that `doctor` gives for the services that clients ask."""
        spec = read_director(load_file(str(self.daemon.file)).spec)
        found = inside(self.lab.director.name, lambda: list(firewalls(needs_of(spec, None))))
        problems = [one for one in found if one.verdict is Grade.PROBLEM]
        return {one.command for one in problems if f"tcp {VIPS4[0][:-1]}" in one.text}

    def until_blocked(self, expected: set[str]) -> dict[str, str]:
        began = time.monotonic()
        while (found := self.blocked()).keys() != expected:
            assert time.monotonic() - began < WAIT_TIMEOUT, found
            time.sleep(0.5)
        return found

    def served(self) -> set[str]:
        """Return the services that answer several requests over one connection."""
        with ThreadPoolExecutor(len(self.names)) as threads:
            answers = threads.map(lambda name: converses(self.lab.client, name), self.names)
            return {name for name, well in zip(self.names, answers, strict=True) if well}

    def follow(self, command: str, opened: str) -> None:
        """Do what *command* does; *opened* are the rules after one of firewalld or ufw."""
        if command.startswith("nft "):
            self.nft(command.removeprefix("nft "))
        elif rule := re.fullmatch(r"iptables -I (\S+) (.*) -j ACCEPT", command):
            match = {
                "-m conntrack --ctstate RELATED,ESTABLISHED": "ct state established,related",
                "-i back": "iifname back",
            }
            self.nft(f"insert rule ip filter {rule[1]} {match[rule[2]]} accept")
        else:
            self.load(opened)


def converses(client: Namespace, name: str, rounds: int = 3) -> bool:
    try:
        with closing(connect_in(client, SERVICES[name], 80, 5.0)) as sock:
            sock.settimeout(5.0)
            return all(answers(sock) for _ in range(rounds))
    except OSError:
        return False


def answers(sock) -> bool:
    sock.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
    page = b""
    while b"}" not in page:
        if not (data := sock.recv(65536)):
            return False
        page += data
    return True


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("firewalls")
    file = folder / "lvskeeper.conf"
    file.write_text(EVERY)
    with Laboratory(Plan(servers=2, lips=False, forwarding=False, guests=True)) as lab:
        for number, space in enumerate((*lab.servers, lab.direct), 1):
            nginx_server(space, f"rs{number}", 80, folder / f"nginx{number}")
        # NAT: the replies of rs2 pass the director.
        lab.router.ip("route add 192.0.2.0/24 via 10.0.0.1")
        lab.servers[1].ip("route add 192.0.2.0/24 via 10.1.2.1")
        lab.direct.ip(f"addr add {SERVICES['dr']}/32 dev lo")
        with Daemon(lab.director, file, folder / "run") as daemon:
            daemon.start()
            yield Site(lab, daemon)


@pytest.mark.parametrize(
    ("name", "stopped", "opened"),
    [
        ("firewalld", set(), ""),
        ("Docker", FORWARDED, ""),
        pytest.param("none", set(), "", marks=pytest.mark.long),
        pytest.param("ufw, closed", set(SERVICES), "ufw", marks=pytest.mark.long),
        pytest.param("allow-list", {"cookies", "dr"}, "", marks=pytest.mark.long),
        pytest.param("flowtable", {"fullnat", "nat"}, "", marks=pytest.mark.long),
    ],
)
def test_small_rule_sets(site: Site, name: str, stopped: set[str], opened: str) -> None:
    judge(site, FIREWALLS[name], stopped, FIREWALLS.get(opened, ""))


def judge(site: Site, rules: str, stopped: set[str], opened: str) -> None:
    """Check who is served beside *rules*, and that the advice serves the others."""
    site.load(rules)
    commands = site.until_blocked(stopped)
    assert site.doctor() == set(commands.values())
    # Plain NAT may need a sysctl, which the daemon sets when it has read the rules.
    expected = set(site.names) - stopped
    wait_until(lambda: site.served() == expected, lambda: str(site.served()), limit=NOTICED)
    if commands:
        for command in dict.fromkeys(commands.values()):
            site.follow(command, opened)
        site.until_blocked(set())
        assert site.served() == set(site.names)


def test_services_without_a_reply_are_noticed(site: Site) -> None:
    """The counters of IPVS show it, whatever drops the replies."""
    # The rules of an earlier test may have silenced the same services.
    site.load("")
    wait_until(
        lambda: site.served() and not site.silent(), site.silent, limit=WAIT_TIMEOUT, pause=0.5
    )
    over, since = Event(), time.monotonic()

    def ask_in_vain(name: str) -> None:
        while not over.wait(0.5):
            converses(site.lab.client, name)

    def send_lines() -> None:
        with inside(site.lab.client.name, lambda: socket(AF_INET, SOCK_DGRAM)) as lines:
            while not over.wait(0.2):
                lines.sendto(b"<13>a line of a log" * 9, (SERVICES["fullnat"], SYSLOG))

    expected = {f"tcp {SERVICES[name]}:80" for name in FORWARDED}
    site.load(FIREWALLS["iptables"])
    with (
        inside(site.lab.servers[0].name, lambda: socket(AF_INET, SOCK_DGRAM)) as sink,
        ThreadPoolExecutor(len(SERVICES) + 1) as threads,
    ):
        sink.bind(("", SYSLOG))
        threads.submit(send_lines)
        for name in SERVICES:
            threads.submit(ask_in_vain, name)
        try:
            wait_until(
                lambda: site.silent() == expected, site.silent, limit=WAIT_TIMEOUT, pause=0.5
            )
            site.load("")
            wait_until(lambda: not site.silent(), site.silent, limit=WAIT_TIMEOUT, pause=0.5)
        finally:
            over.set()
    events = site.daemon.events("virtual_server_silent", "real_server_silent", since=since)
    assert {event.fields["virtual_server"] for event in events} == expected


@pytest.mark.long
def test_plain_nat_behind_a_firewall_that_drops_invalid_packets(site: Site) -> None:
    conntrack = Path("/proc/sys/net/ipv4/vs/conntrack")
    site.load("")
    site.configure(PLAIN)
    try:
        set_sysctls(site.lab.director.name, {"ipv4/vs/conntrack": "0"})
        with closing(connect_in(site.lab.client, SERVICES["nat"], 80, 5.0)) as early:
            early.settimeout(5.0)
            assert answers(early)
            assert inside(site.lab.director.name, conntrack.read_text).strip() == "0"
            site.load(FIREWALLS["firewalld"])
            began = time.monotonic()
            while inside(site.lab.director.name, conntrack.read_text).strip() == "0":
                assert time.monotonic() - began < WAIT_TIMEOUT
                time.sleep(0.2)
            assert site.served() == {"dr", "nat"}
            site.load("")
            assert answers(early)  # it is still without an entry of conntrack
    finally:
        site.load("")
        site.configure(EVERY)


def test_packets_count_without_estimation(site: Site) -> None:
    """`handover` waits until none are forwarded."""
    site.load("")
    set_sysctls(site.lab.director.name, {"ipv4/vs/run_estimation": "0"})
    try:
        before = inside(site.lab.director.name, count_packets)
        assert converses(site.lab.client, "nat")
        after = inside(site.lab.director.name, count_packets)
        assert before is not None
        assert after is not None
        assert after >= before + 6
    finally:
        set_sysctls(site.lab.director.name, {"ipv4/vs/run_estimation": "1"})


@pytest.mark.long
@pytest.mark.skipif(
    not RULES.is_dir(), reason=f"the rule sets of real firewalls are not in {RULES}"
)
@pytest.mark.parametrize("config", [EVERY, PLAIN], ids=["every", "plain"])
@pytest.mark.parametrize("name", REAL)
def test_real_firewalls(site: Site, name: str, config: str) -> None:
    """Load the rules beside the daemon, and start the daemon beside the rules."""
    rules = (RULES / f"{name}.nft").read_text()
    opened = RULES / f"{re.sub('[.]closed|-flowtable', '', name)}.nft"
    if site.daemon.file.read_text() != config:
        site.load("")
        site.configure(config)
    stopped = stopped_by(name, config)
    if config is PLAIN:
        set_sysctls(site.lab.director.name, {"ipv4/vs/conntrack": "0"})
    judge(site, rules, stopped, opened.read_text())
    site.load(rules)
    site.daemon.stop()
    site.daemon.start()
    site.until_blocked(stopped)
    assert site.served() == set(site.names) - stopped
