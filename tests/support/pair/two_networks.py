"""Directors between two networks, joined by the block of `lvskeeper pair`, and a client in both.

A service needs two addresses on one director, so the client sends datagrams to one in each network.
"""

import contextlib
import select
import socket
import sys
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

from support.kernel import kernel_tables
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.cli.commands.pair import HOME
from lvskeeper.lab import netns
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.topology import QUICK
from lvskeeper.units import parse_address

FRONT, BACK = "eth0", "eth1"
NETWORKS = {FRONT: ("192.0.2.", "2001:db8::"), BACK: ("198.51.100.", "2001:db8:1::")}
CLIENT, VIRTUAL = 9, 100
"""The last numbers of their addresses."""
PORT = 7
IP_PKTINFO = 8
PRIORITIES = (150, 120, 100)
BRIDGE = "fe80::b"
SEPARATE = {"ipv4/conf/all/arp_ignore": "1", "ipv4/conf/all/arp_announce": "2"}


def address(link, number, family=4):
    return f"{NETWORKS[link][family == 6]}{number}"


@dataclass(frozen=True)
class Shape:
    """The file of the directors."""

    group: bool = False
    """Two instances in a sync group, instead of one with both addresses."""
    family: int = 4
    lines: str = ""
    unicast: bool = False
    directors: int = 2
    interval: float = 1.0
    joined: bool = True
    """Whether it has the block of `lvskeeper pair`."""
    without: str = ""
    """A keyword to remove from the block `cluster`."""

    @property
    def addresses(self):
        return [address(link, VIRTUAL, self.family) for link in NETWORKS]

    def text(self, number):
        front, back = (f"{at}/{24 if self.family == 4 else 64}" for at in self.addresses)
        if not self.group:
            more = f"virtual_ipaddress_excluded {{\n{back} dev {BACK}\n}}\n"
            return self._instance("front", FRONT, number, front, more)
        return (
            self._instance("front", FRONT, number, front)
            + self._instance("back", BACK, number, back)
            + "vrrp_sync_group both {\ngroup {\nfront\nback\n}\n}\n"
        )

    def _instance(self, name, link, number, virtual, more=""):
        if self.unicast:
            others = (other for other in range(1, self.directors + 1) if other != number)
            peers = "\n".join(address(link, other, self.family) for other in others)
            more += f"unicast_src_ip {address(link, number, self.family)}\n"
            more += f"unicast_peer {{\n{peers}\n}}\n"
        return (
            f"vrrp_instance {name} {{\nversion 3\nstate BACKUP\ninterface {link}\n"
            f"virtual_router_id {51 + (link == BACK)}\npriority {PRIORITIES[number - 1]}\n"
            f"advert_int {self.interval}\nvirtual_ipaddress {{\n{virtual}\n}}\n"
            f"{more}{self.lines}\n}}\n"
        )


class Director:
    def __init__(self, number, host, folder):
        self.number, self.name, self.host = number, f"lb{number}", host
        self.block = folder / "pair" / self.name / "cluster.conf"
        self.daemon = Daemon(host, folder / f"{self.name}.conf", folder / f"{self.name}-run")
        self.daemon.options += ["-i", self.name]

    def command(self, *words):
        line = [sys.executable, "-m", "lvskeeper", *words, "--run-dir", str(self.daemon.run_dir)]
        return self.host.run(line, timeout=LIMIT, check=False)

    def snapshot(self):
        return Client(self.daemon.run_dir).snapshot()

    def wait_for(self, name, **fields):
        return self.daemon.wait_for(name, timeout=LIMIT, **fields)


class Traffic:
    """The client's datagrams to each of *addresses*, and the directors' answers, in one thread."""

    def __init__(self, site, addresses, interval):
        self._interval, self._addresses = interval, addresses
        family = socket.AF_INET6 if ":" in addresses[0] else socket.AF_INET

        def open_socket(host, port):
            made = inside(host.name, partial(socket.socket, family, socket.SOCK_DGRAM))
            made.bind(("", port))
            made.setblocking(False)
            return made

        self._client = open_socket(site.client, 0)
        self._servers = {open_socket(it.host, PORT): it.number for it in site.directors}
        self.answers_from_virtual = False
        """Otherwise the kernel chooses the source of an answer; with IPv4, the own address."""
        self.sent = []
        self._answers = defaultdict(set)
        """By round, the address and the director of each answer."""
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self):
        due = time.monotonic()
        while not self._done.is_set():
            if (now := time.monotonic()) >= due:
                due = max(due + self._interval, now)
                for index, target in enumerate(self._addresses):
                    with contextlib.suppress(OSError):
                        self._client.sendto(b"%d %d" % (len(self.sent), index), (target, PORT))
                self.sent.append(now)
            for sock in select.select([self._client, *self._servers], [], [], due - now)[0]:
                with contextlib.suppress(OSError):
                    self._receive(sock)

    def _receive(self, sock):
        data, source = sock.recvfrom(64)
        if sock is self._client:
            turn, index, director = map(int, data.split())
            self._answers[turn].add((index, director))
        else:
            virtual = parse_address(self._addresses[int(data.split()[1])])
            origin = [(socket.IPPROTO_IP, IP_PKTINFO, bytes(4) + virtual + bytes(4))]
            origin *= self.answers_from_virtual and len(virtual) == 4
            sock.sendmsg([b"%s %d" % (data, self._servers[sock])], origin, 0, source)

    def server(self, turn):
        """Return the number of the director that has answered at all addresses in a round."""
        answers, indexes = self._answers[turn], range(len(self._addresses))
        whole = (n for n in self._servers.values() if all((i, n) in answers for i in indexes))
        return next(whole, None)

    def wait_for(self, director):
        """Wait until *director* serves a round that begins from now on."""
        first = len(self.sent)
        wait_until(
            lambda: any(self.server(n) == director.number for n in range(first, len(self.sent))),
            f"{director.name} does not serve",
        )

    def _gaps(self, since):
        """Return the rounds that were not served, from *since* on, as a range for each gap.

        It first waits for the end of a gap that is still open.
        """
        last = len(self.sent)
        wait_until(lambda: any(map(self.server, range(last, len(self.sent)))), "no director serves")
        turns = [turn for turn, at in enumerate(self.sent) if at >= since]
        served = [turns[0] - 1, *filter(self.server, turns)]
        return [range(a + 1, b) for a, b in pairwise(served)]

    def longest_gap(self, since):
        """Return the longest time, from *since* on, in which rounds were sent and not served."""
        return max(self.sent[gap.stop] - self.sent[gap.start] for gap in self._gaps(since))

    def most_lost_in_a_row(self, since):
        """Return the rounds of the largest gap. Unlike its time, a late client adds none."""
        return max(map(len, self._gaps(since)))

    def unserved(self, since):
        """Return the sum of all such times."""
        turns = [turn for turn, at in enumerate(self.sent[:-2]) if at >= since]
        return sum(self.sent[n + 1] - self.sent[n] for n in turns if not self.server(n))

    def close(self):
        self._done.set()
        self._thread.join()
        for sock in (self._client, *self._servers):
            sock.close()


class Site:
    def __init__(self, folder, shape):
        prefix = netns.laboratory_prefix()
        self.shape, self._folder = shape, folder
        self.switch, self.client = Namespace(f"{prefix}-switch"), Namespace(f"{prefix}-client")
        self.directors = [
            Director(number, Namespace(f"{prefix}-{number}"), folder)
            for number in range(1, shape.directors + 1)
        ]
        self.hosts = {CLIENT: self.client, **{it.number: it.host for it in self.directors}}

    def build(self):
        netns.run_ip(batch=[f"netns add {it.name}" for it in (self.switch, *self.hosts.values())])
        self.switch.ip(*(f"link add {link} up type bridge mcast_snooping 0" for link in NETWORKS))
        for number, host in self.hosts.items():
            set_sysctls(host.name, QUICK | SEPARATE)
            for link in NETWORKS:
                veth = f"type veth peer name {link} netns {host.name}"
                self.switch.ip(f"link add {link}-{number} up master {link} {veth}")
                host.ip(
                    f"link set {link} up",
                    f"address add {address(link, number)}/24 dev {link}",
                    f"address add {address(link, number, 6)}/64 dev {link} nodad",
                )
            host.ip("link set lo up")
        # A hypervisor's bridge answers at its own address, even if it forwards nothing.
        self.switch.ip(*(f"address add {BRIDGE}/64 dev {link} nodad" for link in NETWORKS))
        for director in self.directors:
            director.host.ip(
                f"route add default via {address(FRONT, CLIENT, self.shape.family)}",
                f"neighbour add {BRIDGE} dev {FRONT} lladdr 02:00:00:00:00:0b nud reachable",
            )
        self._write_files()

    def _write_files(self):
        nodes = [
            f"{it.name}={address(BACK, it.number, self.shape.family)}" for it in self.directors
        ]
        pair = ["pair", *nodes, "--into", str(self._folder / "pair")]
        self.client.run([sys.executable, "-m", "lvskeeper", *pair])
        for director in self.directors:
            block = director.block.read_text().replace(str(HOME), str(director.block.parent))
            director.block.write_text(block.replace(f"    {self.shape.without}\n", ""))
            text = self.shape.text(director.number)
            director.daemon.file.write_text(
                f"include {director.block}\n" * self.shape.joined + text
            )

    def start(self):
        """Start all directors; the first is master."""
        first, *others = self.directors
        for director in self.directors:
            director.daemon.start()
        self.traffic.wait_for(first)
        for director in others:
            wait_until(lambda it=director: all(i.master for i in it.snapshot().router.instances))

    def holders(self):
        """Return the directors that have any of the virtual addresses."""
        virtual = set(map(parse_address, self.shape.addresses))
        return [it for it in self.directors if virtual & set(kernel_tables.addresses(it.host))]

    def lose(self, match):
        """Let the switch lose the frames that *match*, until :meth:`repair`."""
        chain = f"chain lose {{ type filter hook forward priority 0; {match} drop; }}"
        self.switch.run(["nft", f"table bridge fault {{ {chain}; }}"])

    def silence(self, director, link, directions="io"):
        """Let the switch lose what *director* sends ("i") and gets ("o") on *link*."""
        for direction in directions:
            self.lose(f"{direction}ifname {link}-{director.number}")

    def repair(self):
        self.switch.run(["nft", "delete table bridge fault"])


@contextlib.contextmanager
def two_networks(folder, shape, interval=0.05):
    """Yield the site, whose client already sends each *interval*, and its directors."""
    site = Site(folder, shape)
    with contextlib.ExitStack() as stack:
        hosts = (site.switch, *site.hosts.values())
        for host in hosts:
            stack.callback(host.reap)
        stack.callback(netns.delete, [host.name for host in hosts])
        site.build()
        for director in site.directors:
            stack.enter_context(director.daemon)
        site.traffic = stack.enter_context(
            contextlib.closing(Traffic(site, shape.addresses, interval))
        )
        yield site, *site.directors
