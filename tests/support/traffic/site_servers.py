"""Real servers in a namespace that pass every kind of check, and report what they saw of a client.

A client sends ``WHO`` and gets a line of JSON. The servers are threads of the test.
"""

import contextlib
import fcntl
import json
import os
import select
import socket
import ssl
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final

from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.servers import listening_socket, plain

TCP_PORTS: Final = (25, 53, 80, 81, 82, 83, 389, 443, 587, 3306, 3333, 5432, 6379, 8080, 8081, 8443)
GREETINGS: Final = {
    25: b"220 mail\r\n",
    587: b"220 mail\r\n",
    3333: b"up 100%\n",
    # What the checks of conf/databases.conf expect; tests/probes has the real databases.
    389: b"\x0a\1\0\4\0\4\0",
    3306: b"\7\0\0\2\0\0\0",
    5432: b"R\0\0\0",
}
REPLIES: Final = {
    b"HELO": b"250 mail\r\n",
    b"QUIT": b"221 bye\r\n",
    b"PING": b"+PONG\r\n",
    b"INFO": b"role:master\r\n",
}
PAGE: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\nConnection: close\r\n\r\nrelease 1\n"
RECORD: Final = bytes.fromhex("c00c 0001 0001 0000003c 0004 c000020a")
"""An answer of DNS: the name of the question has the address 192.0.2.10."""
PROXY_SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
TLS_HANDSHAKE: Final = b"\x16"
TCP_SAVE_SYN, TCP_SAVED_SYN = 27, 28
TOA_OPTION: Final = 254
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


class SiteServers:
    """Serves on all addresses of a namespace, while :meth:`running` lasts."""

    def __init__(self, host: Namespace, certificate: Path) -> None:
        self._host = host
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(certificate)
        self._readers: dict[Any, Callable[[], object]] = {}
        self._stop = threading.Event()
        self.checked: set[str] = set()
        """The addresses at which a health check has arrived."""

    @contextlib.contextmanager
    def running(self, udp: Iterable[str], *, tunnels: bool) -> Iterator[None]:
        """Serve TCP, DNS at the addresses *udp*, and with *tunnels* what arrives by IP in IP."""
        with contextlib.ExitStack() as stack:
            inside(self._host.name, partial(self._open, stack, udp))
            if tunnels:
                inside(self._host.name, partial(self._open_tunnels, stack))
                self._host.ip("link set tunnel up")
            thread = threading.Thread(target=self._serve, daemon=True)
            thread.start()
            stack.callback(thread.join)
            stack.callback(self._stop.set)
            yield

    def _open(self, stack: contextlib.ExitStack, udp: Iterable[str]) -> None:
        for port in TCP_PORTS:
            listener = stack.enter_context(listening_socket(port))
            listener.setsockopt(socket.IPPROTO_TCP, TCP_SAVE_SYN, 1)
            listener.listen(1024)
            self._readers[listener] = partial(self._accept, listener)
        for address in udp:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            dns = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
            dns.bind((address, 53))
            self._readers[dns] = partial(self._answer_datagram, dns)

    def _open_tunnels(self, stack: contextlib.ExitStack) -> None:
        """Unpack the packets here, because not every host's kernel has ipip and ip6_tunnel."""
        device = os.open("/dev/net/tun", os.O_RDWR)
        stack.callback(os.close, device)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"tunnel", TUN_WITHOUT_HEADER))
        for family, protocol, header in ((socket.AF_INET, 4, 20), (socket.AF_INET6, 41, 0)):
            raw = stack.enter_context(socket.socket(family, socket.SOCK_RAW, protocol))
            self._readers[raw] = partial(_unpack, raw, header, device)

    def _serve(self) -> None:
        while not self._stop.is_set():
            for ready in select.select(list(self._readers), [], [], 0.1)[0]:
                with contextlib.suppress(OSError):
                    self._readers[ready]()

    def _accept(self, listener: socket.socket) -> None:
        threading.Thread(target=self._talk, args=listener.accept(), daemon=True).start()

    def _talk(self, client: socket.socket, peer: tuple[Any, ...]) -> None:
        address, port = client.getsockname()[:2]
        facts = {"server": plain(address), "peer": plain(peer[0]), "toa": None, "proxy": None}
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            stack.enter_context(client).settimeout(3600)
            facts["toa"] = _toa(client.getsockopt(socket.IPPROTO_TCP, TCP_SAVED_SYN, 512))
            client.sendall(GREETINGS.get(port, b""))
            first = client.recv(len(PROXY_SIGNATURE), socket.MSG_PEEK)
            if first == PROXY_SIGNATURE:
                facts["proxy"] = _proxy(client)
            elif first.startswith(TLS_HANDSHAKE):
                client = stack.enter_context(self._tls.wrap_socket(client, server_side=True))
            for line in stack.enter_context(client.makefile("rb")):
                if line == b"WHO\n":
                    client.sendall(json.dumps(facts).encode() + b"\n")
                    address = ""
                elif line == b"\r\n":
                    client.sendall(PAGE)
                    break
                else:
                    client.sendall(REPLIES.get(line[:4], b""))
        if address:
            self.checked.add(plain(address))

    def _answer_datagram(self, dns: socket.socket) -> None:
        data, peer = dns.recvfrom(2000)
        address = dns.getsockname()[0]
        if data == b"WHO\n":
            dns.sendto(json.dumps({"server": address, "peer": peer[0]}).encode() + b"\n", peer)
        else:
            self.checked.add(address)
            question = data[12 : data.index(0, 12) + 5]
            head = data[:2] + bytes.fromhex("8180 0001 0001 0000 0000")
            dns.sendto(head + question + RECORD, peer)


def _unpack(raw: socket.socket, header: int, device: int) -> None:
    os.write(device, raw.recv(1 << 16)[header:])


def _toa(syn: bytes) -> list[str | int] | None:
    """Return the address and port in the TOA option of an IPv4 packet, if it has the option."""
    options = syn[40:] if syn[:1] == b"\x45" else b""
    while options and options[0]:
        size = 1 if options[0] == 1 else max(options[1], 2)
        if options[0] == TOA_OPTION:
            return [str(ip_address(options[4:size])), int.from_bytes(options[2:4])]
        options = options[size:]
    return None


def _proxy(client: socket.socket) -> list[str | int] | None:
    """Read a PROXY header of version 2; return the client's address and port, if it is IPv4."""
    head = client.recv(16)
    body = client.recv(size) if (size := int.from_bytes(head[14:])) else b""
    if head[12:14] != b"\x21\x11":
        return None
    return [str(ip_address(body[:4])), int.from_bytes(body[8:10])]
