"""Directors and real servers that are also clients, with a service for each forwarding method."""

import contextlib
import selectors
import socket
import sys
import threading
from itertools import product
from typing import NamedTuple

from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab import netns
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.netns import Namespace, inside, run_ip, set_sysctls
from lvskeeper.lab.topology import QUICK

FRONT, BACK = "front", "back"
NETWORKS = {
    FRONT: {4: "192.0.2.{}", 6: "2001:db8:c::{}"},
    BACK: {4: "10.0.0.{}", 6: "2001:db8:b::{}"},
}
PREFIXES = {4: 24, 6: 64}
FAMILIES = {4: socket.AF_INET, 6: socket.AF_INET6}
KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}
VIPS, LIPS, GATEWAY, OUTSIDE = {"FNAT": 100, "NAT": 101, "DR": 102}, (200, 201), 254, 50
"""The last numbers of their addresses."""
ANSWER_TIMEOUT = 0.7
"""Seconds; below the first repetition of a SYN, so that no lost packet stays hidden."""
HEADER = "proxy_protocol v2"
VARIANTS = (
    *product(VIPS, KINDS, [""]),
    *product(["FNAT", "NAT"], ["TCP"], ["syn_proxy always", HEADER]),
    ("FNAT", "TCP", "toa"),
)


def address(link, family, number):
    return NETWORKS[link][family].format(number)


class Service(NamedTuple):
    method: str
    protocol: str
    keyword: str
    family: int

    @property
    def vip(self):
        """Its address; `proxy_protocol` changes how a backup treats all services of one."""
        return address(FRONT, self.family, VIPS[self.method] + 10 * (self.keyword == HEADER))

    @property
    def port(self):
        return 8000 + VARIANTS.index(self[:3])


SERVICES = tuple(Service(*variant, family) for variant in VARIANTS for family in FAMILIES)


class Site:
    """The machines have numbers. If directors are servers too, there is only one network."""

    def __init__(self, folder, directors, servers, services=SERVICES, check=""):
        prefix = netns.laboratory_prefix()
        self.hosts = {it: Namespace(f"{prefix}-{it}") for it in (*directors, *servers, OUTSIDE)}
        self.switch = Namespace(f"{prefix}-switch")
        self.servers, self.services, self._check = servers, services, check
        self.link = BACK if set(directors).isdisjoint(servers) else FRONT
        self.daemons = {
            it: Daemon(self.hosts[it], folder / f"{it}.conf", folder / f"run{it}")
            for it in directors
        }

    @contextlib.contextmanager
    def running(self):
        spaces = self.switch, *self.hosts.values()
        with contextlib.ExitStack() as stack:
            for space in spaces:
                stack.callback(space.reap)
            stack.callback(netns.delete, [space.name for space in spaces])
            run_ip(batch=[f"netns add {space.name}" for space in spaces])
            self.switch.ip(*(f"link add {it} up type bridge mcast_snooping 0" for it in NETWORKS))
            for number in self.hosts:
                self._plug(number)
            stack.enter_context(self._serving())
            for number, daemon in self.daemons.items():
                daemon.file.write_text(self._text(number))
                stack.enter_context(daemon).start(wait=False)
            for daemon in self.daemons.values():
                daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
            self.wait_for_master(min(self.daemons))
            yield self

    def wait_for_master(self, number):
        def has_all():
            shown = self.hosts[number].run(["ip", "-o", "address"]).stdout
            return all(f" {address(self.link, it, LIPS[0])}/" in shown for it in FAMILIES)

        wait_until(has_all, f"{number} is not master", pause=0.3)

    def command(self, number, *words):
        """Return the output of a command of lvskeeper, whatever its exit status is."""
        words = sys.executable, "-m", "lvskeeper", *words
        return (
            self.hosts[number]
            .run([*words, f"--run-dir={self.daemons[number].run_dir}"], check=False)
            .stdout
        )

    def doctor(self, number):
        return self.command(number, "doctor", "-f", str(self.daemons[number].file), "--listen=0.1")

    def problems(self, number):
        return Client(self.daemons[number].run_dir).snapshot().problems

    def ask(self, number, service, source=""):
        """Return the server that answers and the address that it sees; two None without one."""
        kind = FAMILIES[service.family], KINDS[service.protocol]
        sock = inside(self.hosts[number].name, lambda: socket.socket(*kind))
        with sock, contextlib.suppress(OSError, ValueError):
            sock.settimeout(ANSWER_TIMEOUT)
            sock.bind((source, 0))
            sock.connect((service.vip, service.port))
            sock.send(b"?")
            server, seen = sock.recv(100).decode().split()
            return int(server), seen
        return None, None

    def reached(self, number, service, source=""):
        """Return the servers of one round of the scheduler; None stands for a failure."""
        return {self.ask(number, service, source)[0] for _ in self.servers}

    def _plug(self, number):
        host, commands = self.hosts[number], ["link set lo up"]
        loose = {f"ipv4/conf/{name}/rp_filter": "2" for name in ("all", "default")}
        set_sysctls(host.name, QUICK | loose)
        links = {FRONT, self.link} if number in self.daemons else {FRONT}
        for link in {self.link} if number in self.servers else links:
            pair = f"type veth peer name {link} netns {host.name}"
            self.switch.ip(f"link add {link}{number} up master {link} {pair}")
            commands.append(f"link set {link} up")
            for family, prefix in PREFIXES.items():
                commands.append(f"address add {address(link, family, number)}/{prefix} dev {link}")
        host.ip(*commands)
        if number in self.servers:
            quiet = {"ipv4/conf/all/arp_ignore": "1", "ipv4/conf/all/arp_announce": "2"}
            set_sysctls(host.name, quiet)
            host.ip(*(f"address add {address(FRONT, it, VIPS['DR'])} dev lo" for it in FAMILIES))
            if self.link == BACK:
                self._route_replies(number)

    def _route_replies(self, number):
        """Send the replies of a server to the master, and only those for DR to the clients."""
        host = self.hosts[number]
        pair = f"type veth peer name {FRONT} netns {host.name}"
        self.switch.ip(f"link add {FRONT}{number} up master {FRONT} {pair}")
        host.ip(f"link set {FRONT} up")
        for family, prefix in PREFIXES.items():
            host.ip(
                f"address add {address(FRONT, family, number)} dev {FRONT}",
                f"route add default via {address(BACK, family, GATEWAY)}",
                f"route add {address(FRONT, family, 0)}/{prefix} dev {FRONT} table 100",
            )
            vip = address(FRONT, family, VIPS["DR"])
            host.run(["ip", f"-{family}", "rule", "add", "from", vip, "table", "100"])

    def _text(self, number):
        lips = [address(self.link, family, it) for family in FAMILIES for it in LIPS]
        text = "local_address_group lips {\n" + "\n".join(lips) + "\n}\n"
        text += "vrrp_sync_group all {\ngroup {\nv4\nv6\n}\n}\n"
        for family, prefix in PREFIXES.items():
            used = sorted({it.vip for it in SERVICES if it.family == family})
            vips = (f"{vip}/{prefix} preferred_lft 0\n" for vip in used)
            more = (
                f"{address(self.link, family, it)} dev {self.link}\n" for it in (*LIPS, GATEWAY)
            )
            text += (
                f"vrrp_instance v{family} {{\nversion 3\ninterface {FRONT}\nvirtual_router_id 51\n"
                f"priority {250 - 50 * number}\nvirtual_ipaddress {{\n{''.join(vips)}}}\n"
                f"virtual_ipaddress_excluded {{\n{''.join(more)}}}\n}}\n"
            )
        for it in self.services:
            text += f"virtual_server {it.vip} {it.port} {{\nprotocol {it.protocol}\nlb_algo rr\n"
            text += f"lb_kind {it.method}\ndelay_loop 2\n{it.keyword}\n"
            text += "laddr_group_name lips\n" * (it.method == "FNAT")
            for server in self.servers:
                where = address(self.link, it.family, server)
                text += f"real_server {where} {it.port} {{\n{self._check}\n}}\n"
            text += "}\n"
        return text

    @contextlib.contextmanager
    def _serving(self):
        with selectors.DefaultSelector() as ready, contextlib.ExitStack() as stack:
            for number, service in product(self.servers, self.services):
                sock = stack.enter_context(self._listen(number, service))
                ready.register(sock, selectors.EVENT_READ, (number, service))
            stop, stopped = map(stack.enter_context, socket.socketpair())
            ready.register(stopped, selectors.EVENT_READ)
            (thread := threading.Thread(target=_serve, args=[ready])).start()
            stack.callback(thread.join)
            stack.callback(stop.close)
            yield

    def _listen(self, number, service):
        kind = FAMILIES[service.family], KINDS[service.protocol]
        sock = inside(self.hosts[number].name, lambda: socket.socket(*kind))
        own = address(self.link, service.family, number)
        sock.bind((service.vip if service.method == "DR" else own, service.port))
        if service.protocol == "TCP":
            sock.listen()
        return sock


def _serve(ready):
    while True:
        for key, _ in ready.select():
            if key.data is None:
                return
            with contextlib.suppress(OSError, IndexError):
                _answer(key.fileobj, *key.data)


def _answer(listener, number, service):
    if service.protocol == "UDP":
        peer = listener.recvfrom(1)[1]
        listener.sendto(f"{number} {peer[0]}".encode(), peer)
        return
    sock, (seen, *_) = listener.accept()
    with sock, sock.makefile("rb") as stream:
        sock.settimeout(ANSWER_TIMEOUT)
        if service.keyword == HEADER and (ends := stream.read(stream.read(16)[15])):
            seen = socket.inet_ntop(sock.family, ends[: len(ends) // 2 - 2])
        if stream.read(1) == b"?":
            sock.send(f"{number} {seen}".encode())
