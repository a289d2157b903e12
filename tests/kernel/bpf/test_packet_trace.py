"""The eBPF programs read packets as they leave the machine, also inside tunnels."""

import socket
from collections.abc import Iterator

import pytest
from support.observe.tracing import NEEDS_PROGRAM
from support.waiting import wait_until

from lvskeeper.core.trace.steps import TCP, Endpoint, Flag, Place, Step
from lvskeeper.kernel.bpf.packet_trace import PacketTrace
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import Laboratory, Plan
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAM]

CLIENT, SERVICE = "192.0.2.10", "198.51.100.1"
SERVER = "10.0.0.254"
IPIP, UDP, GRE = 4, 17, 47
SYN = bytes.fromhex("9c400050 00000000 00000000 5002ffff 00000000")


def header(protocol: int, source: str, target: str, size: int) -> bytes:
    head = bytes.fromhex("4500") + (20 + size).to_bytes(2, "big") + bytes(4) + b"\x40"
    return head + bytes((protocol, 0, 0)) + parse_address(source) + parse_address(target)


INNER = header(TCP, CLIENT, SERVICE, len(SYN)) + SYN
GUE = bytes.fromhex("00040000") + INNER
TUNNELS = {
    "ipip": (IPIP, INNER),
    "gre": (GRE, bytes.fromhex("00000800") + INNER),
    "gre with checksum": (GRE, bytes.fromhex("80000800 00000000") + INNER),
    "gue": (UDP, bytes.fromhex("17c017c0") + (8 + len(GUE)).to_bytes(2, "big") + bytes(2) + GUE),
}


@pytest.fixture(scope="module")
def laboratory() -> Iterator[Laboratory]:
    with Laboratory(Plan(servers=1)) as made:
        yield made


@pytest.mark.parametrize(("protocol", "data"), TUNNELS.values(), ids=TUNNELS)
def test_a_packet_in_a_tunnel(laboratory: Laboratory, protocol: int, data: bytes) -> None:
    def send() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, protocol) as raw:
            raw.sendto(data, (SERVER, 0))

    name = laboratory.director.name
    trace = inside(name, lambda: PacketTrace(parse_address(CLIENT)))
    try:
        inside(name, send)
        seen: list[Step] = []
        wait_until(lambda: seen.extend(trace.drain()) or seen)
    finally:
        trace.close()
    (step,) = seen
    assert (step.place, step.device, step.flags) == (Place.SENT, "back", Flag.SYN)
    assert step.source == Endpoint(parse_address(CLIENT), 40000)
    assert step.target == Endpoint(parse_address(SERVICE), 80)
    assert step.tunnel == parse_address(SERVER)
    assert (step.length, step.payload) == (40, 0)
