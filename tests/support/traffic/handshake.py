"""TCP connections that a test writes packet by packet, with any options."""

import itertools
import socket
from ipaddress import ip_address

from scapy.layers.inet import IP, TCP
from scapy.layers.inet6 import IPv6
from scapy.layers.l2 import Ether
from support.networks.fullnat_net import namespace, run
from support.waiting import LIMIT

FORK, USUAL = 253, 254


def toa(client: str, port: int, kind: int = USUAL) -> bytes:
    """Return the option that carries a client's address."""
    address = ip_address(client).packed
    return bytes([kind, 4 + len(address)]) + port.to_bytes(2, "big") + address


def mac_address(name: str, device: str) -> str:
    """Return the hardware address of a device in a namespace."""
    return run(f"ip netns exec {name} cat /sys/class/net/{device}/address").strip()


class Handshake:
    """A connection from a source that no host has, so that no kernel interferes."""

    _ports = itertools.count(20_000)

    def __init__(
        self, place: tuple[str, str], mac: str, source: str, target: tuple[str, int]
    ) -> None:
        """Connect *source* to *target* through *place*, a namespace and its device.

        *mac* is the next hop. It needs a neighbour entry for *source*.
        """
        name, device = place
        self.own = source, next(self._ports)
        self._port = target[1]
        with namespace(name):
            self._wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
        self._wire.bind((device, 0))
        self._wire.settimeout(LIMIT)
        layer = IPv6 if ":" in source else IP
        self._base = Ether(dst=mac) / layer(src=source, dst=target[0])
        self._next, self._expected = 1000, 0

    def send(self, flags: str, options: bytes = b"", data: bytes = b"") -> None:
        """Send a segment; *options* are not checked."""
        assert len(options) % 4 == 0
        header = TCP(
            sport=self.own[1], dport=self._port, flags=flags, seq=self._next, ack=self._expected,
            dataofs=5 + len(options) // 4, window=8192,
        )  # fmt: skip
        # Options as bytes in front of the data: scapy would refuse malformed ones
        self._wire.send(bytes(self._base / header / (options + data)))
        self._next += len(data) + ("S" in flags)

    def receive(self, flags: str) -> TCP:
        """Return the next segment with *flags*."""
        while True:
            packet = Ether(self._wire.recv(2000))
            if TCP not in packet or packet[TCP].dport != self.own[1]:
                continue
            if flags in str(packet[TCP].flags):
                return packet[TCP]

    def open(self, options: bytes = b"", syn_options: bytes = b"") -> TCP:
        """Complete the handshake with *options* in its last packet; return the SYN-ACK."""
        self.send("S", syn_options)
        answer = self.receive("SA")
        self._expected = answer.seq + 1
        self.send("A", options)
        return answer

    def peer(self, options: bytes = b"") -> tuple[str, int]:
        """Complete the handshake, and return the peer that the server sees."""
        self.open(options)
        self.send("PA", options, b"who\n")
        return self.answer()

    def answer(self) -> tuple[str, int]:
        """Return the peer that the server sees, after a line was sent."""
        address, port = bytes(self.receive("P").payload).decode().split()
        return address, int(port)

    def close(self) -> None:
        """Reset the connection."""
        self.send("R")
        self._wire.close()
