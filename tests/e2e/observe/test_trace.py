"""``lvskeeper trace`` names what stops a client: one cause after the other, as its client meets it.

On a kernel without ip_vs, nftables translates destinations in its place.
"""

import contextlib
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import pytest
from msgspec.structs import replace
from support.observe.tracing import EXPLAINED, NEEDS_PROGRAM, Sentence, Trace, connection
from support.waiting import wait_until

from lvskeeper.core.access.policy import Gate, Policy
from lvskeeper.core.access.rules import TABLE, Present, Table
from lvskeeper.core.access.spec import Access, Networks
from lvskeeper.core.fullnat.nft_parts import removal
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import (
    BACK,
    CLIENT4,
    CLIENT6,
    DIRECT,
    FRONT,
    VIPS4,
    VIPS6,
    Laboratory,
    Plan,
    real_server,
)
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(600), NEEDS_PROGRAM]

HTTP, COOKIES, IDLE, ECHO, CLOSED = 80, 81, 82, 53, 84
"""Ports of the virtual servers; the last has none."""
LOCAL: Final = 85
"""Port of a program on the director."""
SERVER_PORT: Final = 8080
SERVER: Final = f"{real_server(1)[0]}:{SERVER_PORT}"
FULLNAT, NAT, DIRECT_ROUTING = (VIPS4[number] for number in (0, 1, 3))
TUNNEL: Final = SERVER_PORT
"""Port of the third address."""
IPVS: Final = pytest.param("ipvs", marks=(pytest.mark.ipvs, pytest.mark.long))
with_ipvs: Final = pytest.mark.parametrize("site", [IPVS], indirect=True)
both_families: Final = pytest.mark.parametrize("vip", [VIPS4[0], VIPS6[0]], ids=["v4", "v6"])


def service(vip: str, port: int, server: str, more: str, weight: int = 1) -> str:
    return (
        f"virtual_server {vip} {port} {{\n  lb_algo rr\n  {more}\n"
        f"  real_server {server} {{\n    weight {weight}\n  }}\n}}\n"
    )


def configuration() -> str:
    text = "local_address_group lips {\n  10.0.0.10-13 back\n  fd00::10-13 back\n}\n"
    full = "lb_kind FNAT\n  laddr_group_name lips\n  protocol"
    for vips, host in zip((VIPS4, VIPS6), real_server(1), strict=True):
        web = f"{host} {SERVER_PORT}"
        text += service(vips[0], HTTP, web, f"{full} TCP")
        text += service(vips[0], COOKIES, web, f"{full} TCP\n  syn_proxy always")
        text += service(vips[0], IDLE, web, f"{full} TCP", weight=0)
        text += service(vips[0], ECHO, f"{host} {ECHO}", f"{full} UDP")
        text += service(vips[1], HTTP, web, "lb_kind NAT\n  protocol TCP")
    for port, kind in ((HTTP, "DR"), (TUNNEL, "TUN")):
        more = f"lb_kind {kind}\n  protocol TCP"
        text += service(DIRECT_ROUTING, port, f"{DIRECT[0]} {port}", more)
    return text


def stand_in() -> str:
    """Return what IPVS and FULLNAT do, as rules of nftables."""
    text = "table inet standin {\n chain pre {\n  type nat hook prerouting priority -100\n"
    rules = ""
    for kind, vips, host in zip(("ip", "ip6"), (VIPS4, VIPS6), real_server(1), strict=True):
        target = f"[{host}]" if kind == "ip6" else host
        text += f"  {kind} daddr {vips[0]} tcp dport {HTTP} dnat {kind} to {target}:{SERVER_PORT}\n"
        text += f"  {kind} daddr {vips[0]} udp dport {ECHO} dnat {kind} to {target}\n"
        local = "fd00::10" if kind == "ip6" else "10.0.0.10"
        rules += f"  {kind} daddr {host} snat {kind} to {local}\n"
    return (
        f"{text} }}\n chain post {{\n  type nat hook postrouting priority 90\n{rules} }}\n}}\n"
        + cookies()
    )


def cookies() -> str:
    """Return SYN cookies for one service, as lvskeeper has them."""
    match = f"ip daddr {FULLNAT} tcp dport {COOKIES}"
    return (
        "table inet lvskeeper_cookies {\n"
        " chain raw {\n  type filter hook prerouting priority -300\n"
        f"  tcp flags & (fin | syn | rst | ack) == syn {match} notrack\n }}\n"
        " chain in {\n  type filter hook input priority 0\n  ct state established,related accept\n"
        f"  {match} synproxy mss 1460 wscale 7 sack-perm\n }}\n"
        " chain out {\n  type nat hook output priority -100\n"
        f"  {match} dnat ip to {SERVER}\n }}\n}}\n"
    )


@dataclass
class Site:
    lab: Laboratory
    ipvs: bool
    traces: dict[int, Trace] = field(default_factory=dict)
    daemon: Daemon | None = None
    """Only with ip_vs."""

    @property
    def director(self) -> Namespace:
        return self.lab.director

    @property
    def server(self) -> Namespace:
        return self.lab.servers[0]

    def query(self, vip: str, port: int = HTTP, *, udp: bool = False, size: int = 0) -> Sentence:
        """Connect to a service, and return what the trace says."""
        request = b"GET /" + b"x" * size + b" HTTP/1.0\r\n\r\n"
        with connection(self.lab.client, vip, port, udp=udp, request=request) as own:
            return self.traces[6 if ":" in vip else 4].explain(own)


@contextlib.contextmanager
def rules(space: Namespace, hook: str, rule: str, policy: str = "accept") -> Iterator[None]:
    """Load a firewall with one rule into *space*."""
    text = (
        f"table inet firewall {{\n chain {hook} {{\n  type filter hook {hook} priority 0\n"
        f"  policy {policy}\n  {rule}\n }}\n}}\n"
    )
    space.run(["nft", "-f", "-"], input_text=text)
    try:
        yield
    finally:
        space.run(["nft", "delete", "table", "inet", "firewall"])


@contextlib.contextmanager
def changed(space: Namespace, change: list[str], back: list[str]) -> Iterator[None]:
    """Run ``ip`` commands in *space*, and undo them."""
    space.ip(*change)
    try:
        yield
    finally:
        space.ip(*back)


def answer_datagrams(space: Namespace) -> None:
    """Return datagrams to their senders, for as long as the process lives."""

    def serve(endpoint: socket.socket) -> None:
        while True:
            with contextlib.suppress(ConnectionError):
                endpoint.sendto(*endpoint.recvfrom(2000))

    for family in (socket.AF_INET, socket.AF_INET6):
        made = inside(space.name, lambda family=family: socket.socket(family, socket.SOCK_DGRAM))
        if family == socket.AF_INET6:
            made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        made.bind(("", ECHO))
        threading.Thread(target=serve, args=(made,), daemon=True).start()


def make_direct_server(space: Namespace) -> None:
    """Let *space* take packets to the third address as they are, and out of a tunnel."""
    space.ip(
        f"addr add {DIRECT_ROUTING}/32 dev lo",
        f"link add tunnel type ipip local {DIRECT[0]} remote 10.0.0.1",
        "link set tunnel up",
    )
    loose = ("all", "default", FRONT, BACK, "tunnel")
    set_sysctls(space.name, {f"ipv4/conf/{name}/rp_filter": "0" for name in loose})


@pytest.fixture(scope="module", params=["stand-in", IPVS])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    folder, ipvs = tmp_path_factory.mktemp("trace"), request.param == "ipvs"
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(Laboratory(Plan(servers=1, lips=not ipvs, guests=ipvs)))
        made = Site(lab, ipvs)
        nginx_server(made.server, "rs1", SERVER_PORT, folder / "rs1")
        answer_datagrams(made.server)
        if ipvs:
            made.daemon = stack.enter_context(start_director(lab, folder))
        else:
            lab.director.run(["nft", "-f", "-"], input_text=stand_in())
        for family, client in ((4, CLIENT4), (6, CLIENT6)):
            made.traces[family] = stack.enter_context(Trace(lab.director, client))
        yield made


@contextlib.contextmanager
def start_director(lab: Laboratory, folder: Path) -> Iterator[Daemon]:
    """Run the daemon with a service of each kind."""
    file = folder / "lvskeeper.conf"
    file.write_text(configuration())
    with Daemon(lab.director, file, folder / "run") as daemon:
        daemon.start(wait=False)
        # For NAT, the way back to the clients is through the director.
        clients = ("192.0.2.0/24", "2001:db8:c::/64")
        for space, hops in (
            (lab.router, ("10.0.0.1", "fd00::1")),
            (lab.servers[0], ("10.1.1.1", "fd01:1::1")),
        ):
            space.ip(
                *(f"route add {net} via {hop}" for net, hop in zip(clients, hops, strict=True))
            )
        make_direct_server(lab.direct)
        for port in (HTTP, TUNNEL):
            nginx_server(lab.direct, "direct", port, folder / f"direct{port}")
        daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
        yield daemon


@both_families
@pytest.mark.parametrize(
    "site", ["stand-in", pytest.param("ipvs", marks=pytest.mark.ipvs)], indirect=True
)
def test_a_connection_that_works(site: Site, vip: str) -> None:
    said = site.query(vip)
    assert f" to {'[' + vip + ']' if ':' in vip else vip}:{HTTP} reached front" in said.text
    assert f":{SERVER_PORT} on back; the client got data: this connection works." in said.text
    assert not said.command


@both_families
def test_datagrams_that_are_answered(site: Site, vip: str) -> None:
    said = site.query(vip, ECHO, udp=True)
    assert said.text.startswith("UDP packet from ")
    assert said.text.endswith("the client got an answer: this works.")


def test_syn_cookies(site: Site) -> None:
    said = site.query(FULLNAT, COOKIES)
    words = f"was answered with a SYN cookie; was sent to {SERVER} on back; the client got data"
    assert words in said.text


@with_ipvs
@pytest.mark.parametrize(
    ("vip", "port", "words"),
    [
        (NAT, HTTP, "was sent to 10.1.1.2:8080 on back; the client got data"),
        (DIRECT_ROUTING, HTTP, "was sent to 10.0.0.50:80 on back; the server answers the client"),
        (DIRECT_ROUTING, TUNNEL, "was sent to 10.0.0.50:8080 through a tunnel on back"),
        (VIPS6[0], COOKIES, "was answered with a SYN cookie; was sent to [fd01:1::2]:8080"),
        (VIPS6[1], HTTP, "was sent to [fd01:1::2]:8080 on back; the client got data"),
    ],
)
def test_other_kinds_of_services_that_work(site: Site, vip: str, port: int, words: str) -> None:
    said = site.query(vip, port)
    assert words in said.text
    assert not said.command


@both_families
def test_a_rule_that_drops_the_request(site: Site, vip: str) -> None:
    hook, port = ("input", HTTP) if site.ipvs else ("forward", SERVER_PORT)
    with rules(site.director, hook, f'iifname "front" tcp dport {port} drop'):
        said = site.query(vip)
    assert f'SYN was dropped by the rule `iifname "front" tcp dport {port} drop`' in said.text
    assert f"of chain inet firewall {hook} (nftables)" in said.text
    assert said.command.startswith(f"nft insert rule inet firewall {hook} ")


@both_families
def test_a_policy_that_drops_the_reply(site: Site, vip: str) -> None:
    with rules(site.director, "forward", 'iifname "front" accept', "drop"):
        said = site.query(vip)
    assert "the reply was dropped by policy drop of chain inet firewall forward" in said.text
    assert (
        said.command == "nft insert rule inet firewall forward ct state established,related accept"
    )


def test_rp_filter(site: Site) -> None:
    space, elsewhere = site.director, f"{CLIENT4}/32 dev back"
    set_sysctls(space.name, {"ipv4/conf/front/rp_filter": "1"})
    with changed(space, [f"route add {elsewhere}"], [f"route del {elsewhere}"]):
        said = site.query(FULLNAT)
        assert "was dropped by rp_filter" in said.text
        space.run(said.command.split())
        set_sysctls(space.name, {"ipv4/conf/front/rp_filter": "0"})


def test_no_route_to_the_client(site: Site) -> None:
    lost = f"unreachable {CLIENT4}/32"
    with changed(site.director, [f"route add {lost}"], [f"route del {lost}"]):
        said = site.query(FULLNAT)
    assert f"the reply was dropped: this machine has no route to {CLIENT4}" in said.text
    assert said.command == f"ip route add {CLIENT4} via GATEWAY"


def test_no_route_to_the_server(site: Site) -> None:
    way = "10.1.0.0/16 via 10.0.0.254"
    with changed(site.director, [f"route del {way}"], [f"route add {way}"]):
        said = site.query(FULLNAT)
    assert "the client's SYN was dropped: this machine has no route to 10.1.1.2" in said.text


@both_families
def test_a_silent_next_hop(site: Site, vip: str) -> None:
    lost = ("10.0.0.99", "fd00::99")[":" in vip]
    way = ("10.1.0.0/16 via ", "fd01::/16 via ")[":" in vip]
    hop = ("10.0.0.254", "fd00::fe")[":" in vip]
    with changed(site.director, [f"route replace {way}{lost}"], [f"route replace {way}{hop}"]):
        said = site.query(vip)
    protocol = "neighbour discovery" if ":" in vip else "ARP"
    assert f"on back does not answer {protocol}" in said.text


def test_the_mtu(site: Site) -> None:
    with (
        rules(site.lab.client, "input", "icmp type destination-unreachable drop"),
        changed(site.director, ["link set back mtu 1300"], ["link set back mtu 1500"]),
    ):
        said = site.query(FULLNAT, size=3000)
    assert "the client's data has 1500 bytes, more than the MTU of back" in said.text
    assert said.command == "ip link set back mtu 1500"


def test_a_silent_server(site: Site) -> None:
    with rules(site.server, "input", "", "drop"):
        said = site.query(FULLNAT)
    assert f"{SERVER} is silent, or its reply takes another way" in said.text
    assert said.command.startswith("on 10.1.1.2: ip route get 10.0.0.1")


@both_families
def test_a_server_that_refuses(site: Site, vip: str) -> None:
    with rules(site.server, "input", f"tcp dport {SERVER_PORT} reject with tcp reset"):
        said = site.query(vip)
    assert said.text.endswith(f":{SERVER_PORT} refused it (RST).")


@both_families
def test_a_port_without_a_service(site: Site, vip: str) -> None:
    said = site.query(vip, CLOSED)
    assert "this machine refused it: it has no service" in said.text


def test_a_program_on_the_director(site: Site) -> None:
    with inside(site.director.name, lambda: socket.create_server((FULLNAT, LOCAL))) as listener:
        listener.settimeout(EXPLAINED)
        with connection(site.lab.client, FULLNAT, LOCAL) as port, listener.accept()[0] as served:
            served.sendall(served.recv(100))
            said = site.traces[4].explain(port)
    assert said.text.endswith(
        "went to a program on this machine; the client got data: this connection works."
    )


@with_ipvs
@pytest.mark.parametrize("vip", [FULLNAT, VIPS6[0]])
def test_a_service_without_a_server(site: Site, vip: str) -> None:
    said = site.query(vip, IDLE)
    assert "has no real server that takes new connections" in said.text


def test_a_server_that_refuses_behind_syn_cookies(site: Site) -> None:
    with rules(site.server, "input", f"tcp dport {SERVER_PORT} reject with tcp reset"):
        said = site.query(FULLNAT, COOKIES)
    assert "was answered with a SYN cookie" in said.text
    assert said.text.endswith(f"{SERVER} refused it (RST).")


def test_a_silent_server_behind_syn_cookies(site: Site) -> None:
    with rules(site.server, "input", "", "drop"):
        said = site.query(FULLNAT, COOKIES)
    assert "was answered with a SYN cookie" in said.text
    assert f"{SERVER} is silent" in said.text


@with_ipvs
def test_a_server_of_dr_without_the_virtual_address(site: Site) -> None:
    address = f"{DIRECT_ROUTING}/32 dev lo"
    with changed(site.lab.direct, [f"addr del {address}"], [f"addr add {address}"]):
        said = site.query(DIRECT_ROUTING)
    assert "10.0.0.50:80 is silent" in said.text
    assert said.command == f"on 10.0.0.50: ip addr add {address}"


@with_ipvs
def test_a_firewall_that_drops_what_conntrack_calls_invalid(site: Site) -> None:
    assert site.daemon is not None
    frozen = site.daemon.freeze()  # it would set the sysctl again
    set_sysctls(site.director.name, {"ipv4/vs/conntrack": "0"})
    try:
        with rules(site.director, "forward", "ct state invalid drop"):
            said = site.query(NAT)
    finally:
        set_sysctls(site.director.name, {"ipv4/vs/conntrack": "1"})
        site.daemon.thaw(frozen)
    assert "the reply was dropped by the rule `ct state invalid drop`" in said.text


@with_ipvs
def test_a_flowtable(site: Site) -> None:
    text = (
        "table inet bypass {\n flowtable fast {\n  hook ingress priority 0\n"
        "  devices = { front, back }\n }\n chain forward {\n  type filter hook forward priority 0\n"
        "  ip protocol tcp flow add @fast\n }\n}\n"
    )
    site.director.run(["nft", "-f", "-"], input_text=text)
    try:
        said = site.query(FULLNAT)
    finally:
        site.director.run(["nft", "delete", "table", "inet", "bypass"])
    assert f"with the source {SERVER} instead of {FULLNAT}:{HTTP}" in said.text
    assert said.command.startswith("nft delete rule inet bypass forward handle ")


@with_ipvs
def test_the_old_iptables(site: Site) -> None:
    command = ["iptables-legacy", "-P", "FORWARD"]
    site.director.run([*command, "DROP"])
    try:
        said = site.query(FULLNAT)
    finally:
        site.director.run([*command, "ACCEPT"])
    assert "the reply was dropped by a rule of iptables-legacy" in said.text


def test_a_rule_of_lvskeeper(site: Site) -> None:
    name = "lvskeeper_test"
    text = (
        f"table inet {name} {{\n chain first {{\n  type filter hook prerouting priority -150\n"
        f"  ip daddr {FULLNAT} drop\n }}\n}}\n"
    )
    site.director.run(["nft", "-f", "-"], input_text=text)
    try:
        said = site.query(FULLNAT)
    finally:
        site.director.run(["nft", "delete", "table", "inet", name])
    assert (
        f"by the rule `ip daddr {FULLNAT} drop` of chain inet {name} first (lvskeeper)" in said.text
    )


@pytest.fixture(scope="module")
def blind(site: Site) -> Iterator[Site]:
    """A trace without the right to load eBPF programs, as in a container."""
    wrapper = ("setpriv", "--bounding-set", "-all,+net_admin")
    with Trace(site.director, CLIENT4, wrapper=wrapper) as trace:
        assert "does not show drops by anything but nftables" in trace.notes
        yield Site(site.lab, site.ipvs, {4: trace})


def test_without_ebpf_it_shows_connections_that_work(blind: Site) -> None:
    assert "the client got data: this connection works" in blind.query(FULLNAT).text


def test_without_ebpf_it_names_rules(blind: Site) -> None:
    with rules(blind.director, "forward", 'iifname "front" accept', "drop"):
        said = blind.query(FULLNAT)
    assert "the reply was dropped by policy drop of chain inet firewall forward" in said.text


def test_without_ebpf_it_says_what_it_does_not_see(blind: Site) -> None:
    way = "10.1.0.0/16 via 10.0.0.254"
    with changed(blind.director, [f"route del {way}"], [f"route add {way}"]):
        said = blind.query(FULLNAT)
    assert "no packet left this machine, and without eBPF it does not show why" in said.text


def test_it_leaves_nothing_behind_when_it_is_killed(site: Site) -> None:
    def tables() -> str:
        return site.director.run(["nft", "list", "tables"]).stdout

    before = tables()
    with Trace(site.director, "192.0.2.77") as other:
        assert tables() != before
        other.kill()
        wait_until(lambda: tables() == before)


@pytest.mark.parametrize("silent", [False, True])
@pytest.mark.parametrize(
    ("access", "reason"),
    [(Access(deny=("own",)), "`deny` lists this"), (Access(allow=("other",)), "`allow` does not")],
)
@pytest.mark.parametrize("site", ["stand-in"], indirect=True)  # a daemon would remove the table
def test_an_access_rule(site: Site, access: Access, reason: str, silent: bool) -> None:
    key = ServiceKey(Family.INET, Protocol.TCP, parse_address(FULLNAT), IDLE)
    lists = {
        name: Networks.of([(parse_address(client), 32)])
        for name, client in (("own", CLIENT4), ("other", "192.0.2.99"))
    }
    table = Table(Policy((Gate(str(key), (key,), replace(access, silent=silent)),), lists=lists))
    site.director.run(["nft", "-f", "-"], input_text=table.transaction(Present()))
    try:
        assert reason in site.query(FULLNAT, IDLE).text
    finally:
        site.director.run(["nft", "-f", "-"], input_text=removal(TABLE))


@with_ipvs
@pytest.mark.parametrize("action", ["reject", "drop"])
@pytest.mark.parametrize(
    ("line", "reason"),
    [(f"deny {CLIENT4}", "`deny` lists this"), ("allow 192.0.2.99", "`allow` does not")],
)
def test_an_access_rule_of_the_file(site, line, reason, action):
    def reload(text):
        site.daemon.file.write_text(text)
        site.daemon.wait_for("reload_applied", since=site.daemon.reload())

    head = f"virtual_server {FULLNAT} {IDLE} {{\n"
    reload(configuration().replace(head, f"{head}{line}\nclient_refusal {action}\n"))
    try:
        assert reason in site.query(FULLNAT, IDLE).text
    finally:
        reload(configuration())
