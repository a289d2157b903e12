"""Each claim of the README serves a client once on a real IPVS.

Most tests share one pair, because a start takes long in emulation. Each leaves a master and a
backup, except the last of them. `make bench` measures the README's figures.

The pair's client never uses a port twice. Its kernel would by chance, and a reused port can reach
the old server or hang after a move: docs/limits/state-sync.md, S7, S9 and S19.
"""

import contextlib
import re
import subprocess
import time
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

import pytest
from support.networks.forwarding_net import FAR, answers, forwarding_network
from support.observe.scraping import get, scrape
from support.observe.snmp_site import ASK
from support.observe.tracing import CLIENT_PORTS, Trace, connection
from support.pair.joined_pair import SERVERS, STATE_SYNC, VIP, joined_pair
from support.paths import ROOT
from support.traffic import proxy_servers, single_requests
from support.traffic.flood import Flood, Networks
from support.vrrp.database_site import guide_block
from support.vrrp.vip_recipes import RECIPES, ROLE_SERVER, Program, manual_file
from support.vrrp.vip_site import Director
from support.waiting import LIMIT, wait_until

from lvskeeper.kernel.bpf.toa_server import enable
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.clients.survivors import Idle
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.servers import Server, nginx_server, start_servers
from lvskeeper.lab.synced import PORT_RANGE, OpenConnections
from lvskeeper.lab.toa import toa_place

pytestmark = [pytest.mark.root, pytest.mark.ipvs]

CLIENT, LIP, GATEWAY = "192.0.2.100", "198.51.100.200", "198.51.100.1"
CHECK_SOURCES = ("198.51.100.2", "198.51.100.3")
"""The directors' own addresses toward the real servers."""
WEB, COOKIES, LIMITED, TOA, PROXY, NAT, DR, TUN = range(80, 88)
"""Ports of the virtual servers."""
IDLE = 20
"""Open connections at a fail-over."""
NO_SYNS = "table ip wall { chain in { type filter hook input priority 0; tcp flags syn drop; }; }"
MASTER_DOWN = 3.0
"""Seconds. The least time after which VRRP alone notices a dead master."""
BFD_DETECTION = 0.3
"""Seconds. Three intervals of `fast_failover 100`."""


def service(port, lines, server="198.51.100.21", server_port=None):
    return (
        f"virtual_server {VIP} {port} {{\nprotocol TCP\nlb_algo rr\n{lines}\n"
        f"real_server {server} {server_port or port} {{\n}}\n}}\n"
    )


FULLNAT = "lb_kind FNAT\nladdr_group_name lips"
HTTP_GET = "HTTP_GET {\nkeep_connection\nurl {\npath /\n}\n}"
TEXT = f"""
global_defs {{
    enable_snmp_vrrp
    snmp_socket tcp:127.0.0.1:705
    # The directors share one processor with their clients.
    vrrp_rt_priority 20
}}
{STATE_SYNC}
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    nopreempt
    virtual_ipaddress {{
        {VIP}
    }}
    virtual_ipaddress_excluded {{
        {LIP} dev eth1
        {GATEWAY} dev eth1
    }}
}}
local_address_group lips {{
    {LIP}
}}
virtual_server {VIP} {WEB} {{
    protocol TCP
    lb_algo rr
    {FULLNAT}
    delay_loop 5
    real_server 198.51.100.21 {WEB} {{
        {HTTP_GET}
    }}
    real_server 198.51.100.22 {WEB} {{
        {HTTP_GET}
    }}
}}
""" + "".join((
    service(COOKIES, f"{FULLNAT}\nsyn_proxy\nladdr_ports 50000-54799"),  # for 20 SYNs a second
    service(LIMITED, f"{FULLNAT}\nclient_rate 1/m"),
    service(TOA, f"{FULLNAT}\ntoa"),
    service(PROXY, f"{FULLNAT}\nproxy_protocol v2", "198.51.100.22", proxy_servers.NGINX),
    service(NAT, "lb_kind NAT"),
    service(DR, "lb_kind DR", SERVERS["near1"]),
    service(TUN, "lb_kind TUN", SERVERS["near2"]),
))  # fmt: skip


@dataclass
class Site:
    hosts: dict
    directors: tuple
    folder: Path

    @property
    def client(self):
        return self.hosts["client"]

    def roles(self):
        """Return the master and the backup."""

        def holds(director):
            addresses = inside(director.host.name, Path("/proc/thread-self/net/fib_trie").read_text)
            return f" {VIP}\n" in addresses

        masters = []

        def has_single_master():
            masters[:] = filter(holds, self.directors)
            return len(masters) == 1

        wait_until(has_single_master, "there is no single master")
        return sorted(self.directors, key=lambda director: director not in masters)

    def ask(self, port=WEB):
        return single_requests.ask(self.client, VIP, port, source_port=next(CLIENT_PORTS))

    def answers(self):
        """Wait until both real servers have answered; return the address that each has seen."""
        return answers(self.client, VIP, FAR, ports=CLIENT_PORTS)

    @contextlib.contextmanager
    def idle_connection(self):
        """Yield the client's port, and a connection that has had one answer."""
        port = next(CLIENT_PORTS)
        usual = inside(self.client.name, Path("/proc/sys/net", PORT_RANGE).read_text)
        set_sysctls(self.client.name, {PORT_RANGE: f"{port} {port}"})
        try:
            idle = Idle(self.client, VIP, WEB)
        finally:
            set_sysctls(self.client.name, {PORT_RANGE: usual})
        with contextlib.closing(idle):
            yield port, idle

    def servers(self):
        """Return the servers that answer the next requests."""
        return {self.ask().server for _ in range(2 * len(FAR))}

    def silence(self, *ports):
        """Let the switch lose all frames of its *ports*, until :meth:`repair`."""
        drops = "".join(f"iifname {port} drop; oifname {port} drop; " for port in ports)
        chain = f"chain lose {{ type filter hook forward priority 0; {drops}}}"
        self.hosts["switch"].run(["nft", f"table bridge fault {{ {chain}; }}"])

    def repair(self):
        self.hosts["switch"].run(["nft", "delete table bridge fault"])

    def wait_until_ready(self):
        """Wait until the backup could take over, with all connections and real servers."""

        def is_ready(director):
            snapshot = director.snapshot()
            (instance,) = snapshot.router.instances
            # A fault of an earlier test may have hit a probe
            servers = snapshot.director.virtual_servers[0].servers
            return (
                instance.state in {"MASTER", "BACKUP"}
                and not instance.impairments
                and all(server.weight and server.checks[0].ok for server in servers)
            )

        for director in self.directors:
            wait_until(lambda it=director: is_ready(it), pause=1)
            director.wait_for_outlook(keeps=True)


def port_of(director, device):
    return f"{director.host.name.rpartition('-')[2]}-{device}"


def succeeds(director, *words):
    done = director.command(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def prepare_servers(hosts):
    hosts["far1"].ip(f"route add 192.0.2.0/24 via {GATEWAY}")
    subprocess.run(["modprobe", "ipip"], check=True)
    quiet = {"arp_ignore": "1", "arp_announce": "2", "rp_filter": "0"}
    for name, device in (("near1", "lo"), ("near2", "tunl0")):
        set_sysctls(hosts[name].name, {f"ipv4/conf/all/{key}": quiet[key] for key in quiet})
        hosts[name].ip(f"link set {device} up", f"address add {VIP}/32 dev {device}")
    start_servers(
        [Server(hosts[name], name, http=range(WEB, TUN + 1)) for name in (*FAR, *SERVERS)]
    )


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    folder = tmp_path_factory.mktemp("claims")
    with toa_place(folder) as place, joined_pair(folder, TEXT) as (hosts, *directors):
        enable([ip_network(LIP)], place.cgroup, place.pins)
        with place.joined():
            prepare_servers(hosts)
        for director, master in zip(directors, (True, False), strict=True):
            director.daemon.options += ["--web", f"unix:{director.state_dir}/web"]
            director.start(master=master)
        yield Site(hosts, tuple(directors), folder)


@pytest.fixture
def site(pair):
    pair.wait_until_ready()
    return pair


@pytest.mark.claim("docs/concepts/forwarding.md")
def test_each_forwarding_method_serves(pair):
    assert pair.answers() == dict.fromkeys(FAR, LIP)
    for port, server in ((NAT, "far1"), (DR, "near1"), (TUN, "near2")):
        page = pair.ask(port)
        assert (page.server, page.peer) == (server, CLIENT)


@pytest.mark.claim("docs/reference/performance.md#checks")
def test_a_check_keeps_its_connection(pair):
    def has_probed_since(director, mark):
        view = director.snapshot().director
        (check,) = view.virtual_servers[0].servers[0].checks
        return check.ok and view.taken - check.age > mark

    def peers_after_next_probe():
        mark = time.monotonic()
        wait_until(lambda: all(has_probed_since(it, mark) for it in pair.directors), pause=1)
        listing = pair.hosts["far1"].run(["ss", "-Htn", "state", "established", f"sport {WEB}"])
        return re.findall(r"([\d.]+)\]?:(\d+) *$", listing.stdout, re.MULTILINE)

    # A check renews its connection once in 300 s, at any moment. Then one reading may find no
    # connection, and the later readings find a second port.
    peers = [peer for _ in range(4) for peer in peers_after_next_probe()]
    for source in CHECK_SOURCES:
        ports = [port for address, port in peers if address == source]
        assert len(ports) >= 3, peers
        assert len(set(ports)) <= 2, peers


@pytest.mark.claim("docs/guides/access.md")
def test_syn_cookies_and_limits_let_good_clients_through(pair):
    master, _ = pair.roles()

    def counted(name):
        counters = inside(master.host.name, Path("/proc/thread-self/net/stat/synproxy").read_text)
        names, *processors = map(str.split, counters.splitlines())
        return sum(int(row[names.index(name)], 16) for row in processors)

    assert pair.ask(COOKIES).server == "far1"
    assert counted("syn_received") == 0
    forged = Networks((ip_network("198.18.0.0/24"),), (ip_network(VIP),))
    master.host.ip(f"route add {forged.clients[0]} via {CLIENT}")
    with Flood(pair.client, VIP, COOKIES, count=200, rate=5000, networks=forged):
        pass
    assert pair.ask(COOKIES).server == "far1"
    assert counted("syn_received") > 100
    # The request counts too, if it arrives before the real server has answered the SYN
    assert counted("cookie_valid") >= 1

    assert pair.ask(LIMITED).server == "far1"
    with pytest.raises(ConnectionRefusedError):
        pair.ask(LIMITED)


@pytest.mark.claim("docs/concepts/forwarding.md#the-clients-address")
def test_servers_behind_fullnat_see_the_client(pair):
    assert pair.ask(TOA).own
    uploads = pair.folder / "nginx"
    with (
        proxy_servers.proxy_servers(pair.hosts["far2"], uploads),
        connect_in(pair.client, VIP, PROXY, LIMIT) as client,
    ):
        proxy_servers.put(client, uploads)


@pytest.mark.claim("docs/guides/prometheus.md")
def test_the_page_the_metrics_snmp_and_trace_show_the_service(pair):
    master, _ = pair.roles()
    settings = pair.folder / "snmpd.conf"
    settings.write_text(
        "agentaddress 127.0.0.1:161\nrocommunity public\nmaster agentx\n"
        "agentXSocket tcp:127.0.0.1:705\n"
    )
    snmp = ["env", "MIBS=", f"SNMP_PERSISTENT_DIR={pair.folder}/net-snmp"]
    modules = "vacm_conf,agentx_config,master"
    master.host.popen([*snmp, "snmpd", "-f", "-C", "-c", str(settings), "-I", modules])

    with Trace(master.host, CLIENT) as trace, connection(pair.client, VIP, WEB) as port:
        assert "this connection works" in trace.explain(port).text

    web = master.state_dir / "web"
    assert "8 services up" in get(web, "/")[2].decode()

    def has_counted():
        samples = scrape(web)["lvskeeper_real_server_new_connections_total"]
        return any(n for labels, n in samples if labels["virtual_server"].endswith(f":{WEB}"))

    # IPVS adds up its counters only every two seconds
    wait_until(has_counted, "the metrics count no connection", pause=1)

    master.daemon.wait_for("snmp_connected")
    state = ".1.3.6.1.4.1.9586.100.5.2.3.1.4.1"
    assert master.host.run([*snmp, "snmpget", *ASK, "-Oqv", state]).stdout == "2\n"  # master


@pytest.mark.claim("docs/guides/change.md")
def test_a_change_is_planned_and_rolled_back_and_a_server_is_drained(pair):
    master, _ = pair.roles()
    file = master.daemon.file
    text = file.read_text()
    first = f"real_server 198.51.100.21 {WEB} {{"
    file.write_text(text.replace(first, f"{first}\nweight 0"))
    assert f"198.51.100.21:{WEB}" in master.command("plan", str(file), "-i", "lb1").stdout
    assert pair.servers() == set(FAR)
    # The rollback must not overtake the requests, so only a second reload sets a short time
    succeeds(master, "reload", "--confirm", "1h")
    assert pair.servers() == {"far2"}
    succeeds(master, "reload", "--confirm", "5s")
    master.daemon.wait_for("reload_rolled_back")
    pair.answers()
    file.write_text(text)

    succeeds(master, "drain", f"198.51.100.22:{WEB}")
    assert pair.servers() == {"far1"}
    succeeds(master, "undrain", f"198.51.100.22:{WEB}")
    assert pair.servers() == set(FAR)


@pytest.mark.claim("docs/guides/redispatch.md")
def test_no_connection_fails_while_a_real_server_does_not_answer(pair):
    master, _ = pair.roles()
    mark = time.monotonic()
    pair.hosts["far1"].run(["nft", NO_SYNS])
    assert pair.servers() == {"far2"}
    master.daemon.wait_for("clients_moved", since=mark)
    pair.hosts["far1"].run(["nft", "delete table ip wall"])
    pair.answers()


@pytest.mark.claim("docs/guides/reboot.md")
def test_no_request_fails_during_a_handover(site):
    master, backup = site.roles()
    with site.idle_connection() as (_, idle):
        handover = master.host.popen(master.command_line("handover"), stdout=subprocess.DEVNULL)
        while handover.poll() is None:
            site.ask()
            time.sleep(0.2)
        assert handover.returncode == 0
        assert site.roles() == [backup, master]
        assert site.servers() == set(FAR)
        assert OpenConnections([("idle", idle)], ()).survivors() == {"idle": 1}
    succeeds(master, "handover", "--cancel")


@pytest.mark.claim("docs/guides/join.md#a-link-that-fails-in-silence")
def test_the_service_returns_while_the_link_to_the_real_servers_is_silent(site):
    master, backup = site.roles()
    mark = time.monotonic()
    site.silence(port_of(master, "eth1"))
    backup.daemon.wait_for("vrrp_state_changed", since=mark, new="MASTER")
    site.answers()
    assert site.roles() == [backup, master]
    site.repair()


@pytest.mark.claim("docs/guides/state-sync.md")
@pytest.mark.claim("docs/guides/fast-failover.md")
def test_open_connections_outlive_the_master_and_bfd_notices_its_death(site):
    mark = time.monotonic()
    for director in site.directors:
        file = director.daemon.file
        file.write_text(file.read_text().replace("nopreempt", "nopreempt\nfast_failover 100"))
        director.daemon.wait_for("reload_applied", since=director.daemon.reload())
    master, backup = site.roles()
    backup.daemon.wait_for("bfd_session_up", since=mark)

    def watches_master():
        # A session that has just come up is still slow, until both ends have agreed on the rate
        snapshot = backup.snapshot()
        detections = [session.detection for session in snapshot.bfd.sessions]
        return snapshot.router.instances[0].fast and detections == [pytest.approx(BFD_DETECTION)]

    def copied_ports():
        listing = ["conntrack", "-L", "-p", "tcp", "-d", VIP, "--state", "ESTABLISHED"]
        return set(map(int, re.findall(r"sport=(\d+)", backup.host.run(listing).stdout)))

    wait_until(watches_master, lambda: str(backup.snapshot().bfd), pause=1)
    site.wait_until_ready()
    with contextlib.ExitStack() as stack:
        connections = dict(stack.enter_context(site.idle_connection()) for _ in range(IDLE))
        members = [("idle", idle) for idle in connections.values()]
        wait_until(lambda: copied_ports() >= connections.keys(), "the backup lacks copies")
        # The silence begins before its command ends, and so may the take-over
        mark = time.monotonic()
        site.silence(port_of(master, "eth0"), port_of(master, "eth1"))
        silenced = time.monotonic()
        master.daemon.kill()
        took_over = backup.daemon.wait_for("vrrp_state_changed", since=mark, new="MASTER")
        assert took_over.seen - silenced < MASTER_DOWN / 3, took_over
        assert OpenConnections(members, ()).survivors() == {"idle": IDLE}
    assert site.servers() == set(FAR)
    assert backup.daemon.stop() == 0


@pytest.mark.claim("docs/start/program.md")
def test_a_file_of_keepalived_moves_a_vip_for_nginx(tmp_path):
    file = tmp_path / "keepalived.conf"
    file.write_text(
        "vrrp_instance VI_1 {\n@one state MASTER\n@one priority 150\ninterface eth0\n"
        "virtual_router_id 51\nauthentication {\nauth_type PASS\nauth_pass 1111\n}\n"
        f"virtual_ipaddress {{\n{VIP}/24\n}}\n}}\n"
    )
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        daemons = {}
        for name in ("one", "two"):
            nginx_server(hosts[name], name, 80, tmp_path / f"nginx-{name}")
            daemons[name] = stack.enter_context(Daemon(hosts[name], file, tmp_path / name))
            daemons[name].options += ["-i", name]
            daemons[name].start()
        answers(hosts["client"], VIP, ["one"])
        hosts["switch"].ip("link set one-eth0 down")
        answers(hosts["client"], VIP, ["two"])


@pytest.mark.claim("docs/guides/vip-checks.md")
def test_the_vip_leaves_a_haproxy_that_hangs(tmp_path):
    recipe, file = RECIPES["haproxy"], tmp_path / "file.conf"
    file.write_text(manual_file("haproxy").replace("interface", "@two priority 150\ninterface"))
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        programs = {}
        for name, address in (("two", "192.0.2.2"), ("one", "192.0.2.1")):
            programs[address] = Program(recipe, hosts[name], address, tmp_path)
            programs[address].start()
            daemon = stack.enter_context(Daemon(hosts[name], file, tmp_path / name))
            daemon.options += ["-i", name]
            daemon.start()
        wait_until(lambda: recipe.ask(hosts["client"]) == "192.0.2.2")
        programs["192.0.2.2"].hang()
        wait_until(lambda: recipe.ask(hosts["client"]) == "192.0.2.1")


@pytest.mark.claim("docs/guides/database.md")
def test_the_vip_follows_the_primary_and_a_replica_is_no_problem(tmp_path):
    (tmp_path / "file.conf").write_text(guide_block("vrrp_check leader"))
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        old, new = (Director(ROLE_SERVER, hosts, name, tmp_path) for name in ("one", "two"))
        for director in (old, new):
            director.program.start(wrong=director is new)
            stack.enter_context(director.daemon).start()
        wait_until(old.serves)
        new.says("REPLICA; no problem")
        old.program.answer_wrongly()
        new.program.start()
        wait_until(new.serves)
        old.says("REPLICA; no problem")


@pytest.mark.claim("docs/guides/cluster.md")
def test_each_director_of_a_cluster_serves_the_clients_that_a_router_sends(tmp_path):
    page = (ROOT / "docs/guides/cluster.md").read_text()
    text = page.partition("```\n")[2].partition("```")[0]
    vip = "203.0.113.1"
    for old, new in (
        ("198.51.100.1", vip), ("8080", "80"),
        ("10.0.0.${_NODE}0-${_NODE}3 back", "198.51.100.1${_NODE}0 eth1"),
        ("10.1.1.2", "198.51.100.21"), ("10.1.2.2", "198.51.100.22"),
    ):  # fmt: skip
        text = text.replace(old, new)
    (tmp_path / "cluster.conf").write_text(text)
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        start_servers([Server(hosts[name], name, http=[80]) for name in FAR])
        for number, name in enumerate(("one", "two"), 1):
            daemon = Daemon(hosts[name], tmp_path / "cluster.conf", tmp_path / name)
            daemon.options += ["-i", f"director{number}"]
            stack.enter_context(daemon).start()
            wait_until(lambda it=hosts[name]: vip in it.run(["ip", "address", "show", "lo"]).stdout)
        router = hosts["gateway"]
        set_sysctls(router.name, {"ipv4/fib_multipath_hash_policy": "1"})
        for name in ("all", "eth0"):
            set_sysctls(router.name, {f"ipv4/conf/{name}/send_redirects": "0"})
        router.ip(f"route add {vip} nexthop via 192.0.2.1 nexthop via 192.0.2.2")
        hosts["client"].ip(f"route add {vip} via 192.0.2.254")
        nodes = set()

        def both_have_served():
            # The local address of node N is 198.51.100.1N0
            nodes.add(single_requests.ask(hosts["client"], vip, 80).peer[-2])
            return nodes == {"1", "2"}

        wait_until(both_have_served, lambda: f"only these nodes serve: {nodes}")
