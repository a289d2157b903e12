"""A seeded client that misbehaves as real ones do, from a spare address of a laboratory's client.

It makes its TCP segments itself, from a few ports, and its host sends no others from that address.
"""

import contextlib
import random
import select
import socket
import threading
from ipaddress import ip_address

from support.traffic.flood import LABORATORY, OPTIONS, PSEUDO, TCP, checksum

from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import CLIENT4

SOURCES = {4: "192.0.2.12", 6: "2001:db8:c::12"}
PORTS = range(40_000, 40_003)
FIN, SYN, RST, PSH, ACK, URG = 1, 2, 4, 8, 16, 32
SCANS = (0, FIN, FIN | PSH | URG, ACK, SYN | FIN, SYN | RST, SYN | ACK)
REQUEST = b"GET / HTTP/1.0\r\n\r\n"
MARK = 12
ONLY_MARKED = f"""table inet bad_client {{ chain out {{ type filter hook output priority 0;
    meta l4proto tcp meta mark != {MARK} ip saddr {SOURCES[4]} drop;
    meta l4proto tcp meta mark != {MARK} ip6 saddr {SOURCES[6]} drop; }}; }}"""


class BadClient:
    """Misbehaves toward *services*, pairs of address and port, while its ``with`` block lasts."""

    def __init__(self, host, services, *, seed, pause):
        if not all(
            any(ip_address(vip) in net for net in LABORATORY.targets) for vip, _ in services
        ):
            raise ValueError(f"{services} are not the laboratory's")
        self._host, self._services = host, services
        self._random, self._pause = random.Random(seed), pause
        self._over = threading.Event()
        self._firsts = {}
        """The first sequence numbers that each connection has used."""
        self.acts = self.handshakes = 0

    def __enter__(self):
        device = self._host.run(["ip", "-o", "address", "show", "to", CLIENT4]).stdout.split()[1]
        self._host.ip(
            f"address replace {SOURCES[4]}/24 dev {device}",
            f"address replace {SOURCES[6]}/64 dev {device} nodad preferred_lft 0",
        )
        self._host.run(["nft", ONLY_MARKED])
        self._sockets = inside(self._host.name, lambda: {each: _open(each) for each in SOURCES})
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self._thread.join()
        for (service, port), firsts in self._firsts.items():  # as a host that reboots would
            self._send(service, port, RST, firsts[-1] + 1)
        for sock in self._sockets.values():
            sock.close()
        self._host.run(["nft", "delete table inet bad_client"])

    def _run(self):
        acts = (self._try_again, self._repeat_old_syn, self._reset_early, self._shuffle, self._scan)
        while not self._over.wait(self._pause):
            service, port = self._random.choice(self._services), self._random.choice(PORTS)
            self._random.choice(acts)(service, port)
            self.acts += 1

    def _try_again(self, service, port):
        """It has got no reply, and begins a new connection from the same port."""
        firsts = self._firsts.setdefault((service, port), [self._random.getrandbits(32)])
        firsts.append(firsts[-1] + self._random.choice((1, 20, 3_000_000, -3_000_000)))
        self._send(service, port, SYN, firsts[-1])
        return firsts[-1]

    def _repeat_old_syn(self, service, port):
        self._try_again(service, port)
        self._send(service, port, SYN, self._random.choice(self._firsts[service, port][-3:]))

    def _reset_early(self, service, port):
        first = self._try_again(service, port)
        self._send(service, port, RST, first + self._random.choice((1, 1, 2, 70_000)))

    def _shuffle(self, service, port):
        """It loses, repeats and reorders the segments after the SYN."""
        first = self._try_again(service, port) + 1
        if (acknowledged := self._wait_for_syn_ack(service, port)) is None:
            return
        self.handshakes += 1
        last = first + len(REQUEST)
        segments = [(ACK, first, b""), (PSH | ACK, first, REQUEST), (FIN | ACK, last, b"")]
        segments.append((RST | ACK, self._random.choice((first, last)), b""))
        for flags, sequence, data in self._random.choices(segments, k=self._random.randint(1, 5)):
            self._send(service, port, flags, sequence, acknowledged, data=data)

    def _scan(self, service, port):
        numbers = self._random.getrandbits(32), self._random.getrandbits(32)
        self._send(service, port, self._random.choice(SCANS), *numbers)
        self._send(service, self._random.randrange(41_000, 42_000), SYN, numbers[0], damage=1)
        self._send((service[0], self._random.randrange(1, 1024)), port, SYN, numbers[0])

    def _send(self, service, port, flags, sequence, acknowledged=0, *, data=b"", damage=0):
        vip = ip_address(service[0])
        options = OPTIONS if flags == SYN else b""
        size = TCP.size + len(options)
        fields = (
            port,
            service[1],
            sequence % 2**32,
            acknowledged % 2**32,
            size << 2,
            flags,
            64_240,
        )
        pseudo = ip_address(SOURCES[vip.version]).packed + vip.packed
        pseudo += PSEUDO.pack(size + len(data), 0, 0, socket.IPPROTO_TCP)
        total = checksum(pseudo + TCP.pack(*fields, 0, 0) + options + data) ^ damage
        with contextlib.suppress(OSError):  # an ICMP error of an earlier one
            segment = TCP.pack(*fields, total, 0) + options + data
            self._sockets[vip.version].sendto(segment, (service[0], 0))

    def _wait_for_syn_ack(self, service, port):
        """Return the number that acknowledges it, or ``None``."""
        version = ip_address(service[0]).version
        sock, wanted = self._sockets[version], (self._firsts[service, port][-1] + 1) % 2**32
        while select.select([sock], [], [], 2 * self._pause)[0]:
            with contextlib.suppress(OSError):
                reply = TCP.unpack_from(sock.recv(2000), 20 if version == 4 else 0)
                if (*reply[:2], reply[3], reply[5]) == (service[1], port, wanted, SYN | ACK):
                    return reply[2] + 1
        return None


def _open(version):
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    made = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
    made.bind((SOURCES[version], 0))
    return made
