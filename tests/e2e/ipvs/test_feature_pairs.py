"""Features of services work together: every pair of them is in a service that a client asks.

One daemon has all services. An ordinary run has few values of each feature, a long one all of them.
"""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from socket import AF_INET6, IPPROTO_IPV6, IPV6_RECVPKTINFO, SOCK_DGRAM, socket
from threading import Thread

import pytest
from support.config.feature_pairs import (
    ALL_FEATURES,
    FEATURES,
    NETWORKS,
    SECOND,
    Service,
    configuration,
    services,
)
from support.traffic.single_requests import ask, ask_udp
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.servers import Server, facts, nginx_server, start_servers
from lvskeeper.lab.topology import BACK, DIRECT, FRONT, Laboratory, Plan, real_server
from lvskeeper.observe.views.director import OverridesView
from lvskeeper.observe.views.snapshot import ReloadView

pytestmark = pytest.mark.integration

CLIENTS = 8
"""Services that are asked at the same time."""


@dataclass
class Site:
    lab: Laboratory
    daemon: Daemon
    services: list[Service]
    thorough: bool
    """Whether a real server drains and the director restarts, too."""
    failed: list[str] = field(default_factory=list)
    """The requests without an answer."""

    @property
    def client(self) -> Client:
        return Client(self.daemon.run_dir)

    def query(self, when: str, only: Callable[[Service], bool] = lambda _: True) -> None:
        """Ask each service twice, as a new client each time; note all that do not answer."""

        def attempt(service: Service) -> str:
            how = ask if service.row["protocol"] == "TCP" else ask_udp
            try:
                for _ in range(2):
                    how(self.lab.client, service.vip, service.port)
            except OSError as error:
                return f"{service}: {error!r}"
            return ""

        with ThreadPoolExecutor(CLIENTS) as clients:
            found = filter(None, clients.map(attempt, filter(only, self.services)))
            self.failed += [f"{when}, {one}" for one in found]

    def reload(self) -> ReloadView:
        self.daemon.file.write_text(configuration(self.services))
        return self.client.post("/reload", {}, ReloadView, 120.0)

    def order(self, action: str, server: str) -> None:
        self.client.post("/overrides", {"action": action, "server": server}, OverridesView, 60.0)

    def serving(self) -> int:
        """Return how many real servers get new connections; a verdict comes before that."""
        return len(re.findall(r" -w [1-9]", self.lab.director.run(["ipvsadm", "-Sn"]).stdout))

    def down(self) -> int:
        director = self.client.snapshot().director
        assert director is not None
        return sum(not one.up for virtual in director.virtual_servers for one in virtual.servers)


def reply_as_asked(space: Namespace) -> None:
    """Answer datagrams from the address to which they were sent, as DR and TUN need it."""
    with inside(space.name, lambda: socket(AF_INET6, SOCK_DGRAM)) as server:
        server.setsockopt(IPPROTO_IPV6, IPV6_RECVPKTINFO, 1)
        server.bind(("::", 53))
        while True:
            data, here, _, peer = server.recvmsg(2048, 64)
            place = [(level, kind, value[:16] + bytes(4)) for level, kind, value in here]
            server.sendmsg([facts("direct", peer, ("::", 53)), data], place, 0, peer)


def set_up(lab: Laboratory, found: Sequence[Service], folder: Path) -> None:
    """Let all real servers take packets to the virtual addresses, and reply on the right way."""
    direct, (first, second, *_) = lab.direct, lab.servers
    for space, name in ((first, "rs1"), (second, "rs2"), (direct, "direct")):
        nginx_server(space, name, 80, folder / name)
    start_servers([Server(first, "rs1", udp=[53]), Server(second, "rs2", udp=[53])])
    Thread(target=reply_as_asked, args=(direct,), daemon=True).start()
    here = [f"route add local {net} dev lo" for net in NETWORKS[0]]
    lab.director.ip(*here)
    direct.ip(
        *here, *(f"route add local {net} dev lo" for net in NETWORKS[1]),
        f"addr add {SECOND[0]}/24 dev {BACK}", f"addr add {SECOND[1]}/64 dev {BACK} nodad",
    )  # fmt: skip
    for number, ends in enumerate(zip((DIRECT, SECOND), strict=False)):
        ((four, six),) = ends
        direct.ip(
            f"link add four{number} type ipip local {four} remote 10.0.0.1",
            f"link add six{number} type ip6tnl local {six} remote fd00::1 mode ip6ip6",
            f"link set four{number} up", f"link set six{number} up",
        )  # fmt: skip
    loose = ("all", "default", FRONT, BACK, "four0", "four1")
    sysctls = {f"ipv4/conf/{name}/rp_filter": "0" for name in loose}
    set_sysctls(direct.name, sysctls | {"ipv6/ip_nonlocal_bind": "1"})
    for net, router, via in (
        ("192.0.2.0/24", "10.0.0.1", "10.1.{}.1"), ("2001:db8:c::/64", "fd00::1", "fd01:{}::1"),
    ):  # fmt: skip
        lab.router.ip(f"route add {net} via {router}")
        for number, server in enumerate((first, second), 1):
            server.ip(f"route add {net} via {via.format(number)}")
    lab.client.ip(
        f"route add {NETWORKS[1][0]} via 192.0.2.1", f"route add {NETWORKS[1][1]} via 2001:db8:c::1"
    )
    marks = "".join(one.mark() for one in found if one.row["place"] == "fwmark")
    chain = f"chain pre {{ type filter hook prerouting priority mangle;\n{marks}}}\n"
    lab.director.run(["nft", "-f", "-"], input_text=f"table inet marks {{ {chain} }}")


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    features, thorough = request.param
    found = services(features)
    file = tmp_path / "lvskeeper.conf"
    file.write_text(configuration(found))
    with Laboratory(Plan(lips=False, vips=True, guests=True)) as lab:
        set_up(lab, found, tmp_path)
        with Daemon(lab.director, file, tmp_path / "run") as daemon:
            daemon.start()
            yield Site(lab, daemon, found, thorough)


@pytest.mark.root
@pytest.mark.ipvs
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "site",
    [
        pytest.param((FEATURES, False), id="few"),
        pytest.param((FEATURES, True), id="few, thoroughly", marks=pytest.mark.long),
        pytest.param((ALL_FEATURES, True), id="all", marks=pytest.mark.long),
    ],
    indirect=True,
)
def test_every_pair_of_features_serves_clients(site: Site) -> None:
    site.query("after the start")
    for service in site.services:
        service.weight = 2
    assert site.reload().result == "applied"
    site.query("after a reload")
    if site.thorough:
        for address in (*real_server(2), *SECOND):
            site.order("drain", address)
        site.query("while a real server drains")
        for address in (*real_server(2), *SECOND):
            site.order("undrain", address)
    site.lab.servers[1].ip("link set eth0 down")
    site.lab.direct.ip(f"addr del {SECOND[0]}/24 dev {BACK}", f"addr del {SECOND[1]}/64 dev {BACK}")
    checked = sum(one.is_checked for one in site.services)
    wait_until(
        lambda: site.serving() == 2 * len(site.services) - checked,
        lambda: "\n".join((f"{site.down()} of {checked}", *site.failed)),
        limit=180, pause=0.5,
    )  # fmt: skip
    assert site.down() == checked
    site.query("after the failure of a real server", lambda one: one.is_checked)
    if site.thorough:
        since = time.monotonic()
        site.daemon.end(site.daemon.role("director"))
        site.daemon.wait_for("role_revived", since=since, timeout=120)
        site.query("after a restart of the director", lambda one: one.is_checked)
    assert not site.failed, "\n".join(site.failed)
