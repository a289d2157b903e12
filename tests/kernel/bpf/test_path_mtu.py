"""TOA where the path to the real server has a smaller MTU than the director's device.

client - director (MTU 1500) - router - 1400 - server
"""

import contextlib
import os
import socket
import socketserver
import threading
from pathlib import Path

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import namespace, run

from lvskeeper.core.fullnat.toa import ToaTables
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel.bpf.device_programs import attached_devices, detach
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

MTU = 1400
PORT = 8080
WAIT_TIMEOUT = 3.0
LINKS = (
    ("d", "front", ("192.0.2.1/24", "fd02::1/64"), "c", "eth0", ("192.0.2.10/24", "fd02::10/64")),
    ("d", "back", ("10.0.0.1/24", "fd00::1/64"), "r", "r0", ("10.0.0.254/24", "fd00::fe/64")),
    ("r", "r1", ("10.9.0.254/24", "fd09::fe/64"), "s", "eth0", ("10.9.0.2/24", "fd09::2/64")),
)  # fmt: skip
VIPS = {4: "198.51.100.1", 6: "2001:db8:f::1"}
LIPS = {4: "10.0.0.10", 6: "fd00::10"}
SERVERS = {4: "10.9.0.2", 6: "fd09::2"}
RULES = f"""
table inet standin {{
  chain pre {{ type nat hook prerouting priority dstnat;
    ip daddr {VIPS[4]} dnat ip to {SERVERS[4]}
    ip6 daddr {VIPS[6]} dnat ip6 to {SERVERS[6]}
  }}
  chain post {{ type nat hook postrouting priority srcnat;
    oifname back meta l4proto tcp snat ip to {LIPS[4]}
    oifname back meta l4proto tcp snat ip6 to {LIPS[6]}
  }}
}}
"""


class Counting(socketserver.ThreadingTCPServer):
    """Answers each line with its length."""

    address_family = socket.AF_INET6
    daemon_threads = True
    block_on_close = False

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                self.wfile.write(f"{len(line)}\n".encode())


@pytest.fixture(scope="module")
def hosts():
    """Yield the names of the namespaces, with the programs at the director's device."""
    names = {who: f"mtu{os.getpid()}{who}" for who in "cdrs"}
    with contextlib.ExitStack() as stack:
        for name in names.values():
            run(f"ip netns add {name}")
            stack.callback(run, f"ip netns del {name}")
            run(f"ip -n {name} link set lo up")
        for one, device, own, other, far, theirs in LINKS:
            run(f"ip -n {names[one]} link add {device} type veth peer {far} netns {names[other]}")
            for who, where, addresses in ((one, device, own), (other, far, theirs)):
                for address in addresses:
                    run(f"ip -n {names[who]} addr add {address} dev {where} nodad")
                run(f"ip -n {names[who]} link set {where} up")
        run(f"ip -n {names['r']} link set r1 mtu {MTU}")
        for who, v4, v6 in (("c", "192.0.2.1", "fd02::1"), ("s", "10.9.0.254", "fd09::fe"),
                            ("d", "10.0.0.254", "fd00::fe")):  # fmt: skip
            run(f"ip -n {names[who]} route add default via {v4}")
            run(f"ip -n {names[who]} route add default via {v6}")
        for family in (4, 6):
            run(f"ip -n {names['d']} addr add {VIPS[family]} dev lo")
            run(f"ip -n {names['d']} addr add {LIPS[family]} dev back")
        for who in "dr":
            with namespace(names[who]):
                Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
                Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")
        with namespace(names["s"]):
            server = stack.enter_context(Counting(("::", PORT), Counting.Handler))
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        stack.callback(server.shutdown)
        with namespace(names["d"]):
            run("nft -f -", data=RULES)
        yield names


@pytest.fixture(autouse=True)
def programs(hosts):
    """Start without knowledge of the path."""
    lips = frozenset(parse_address(one) for one in LIPS.values())
    keys = [
        ServiceKey(family, Protocol.TCP, parse_address(VIPS[number]), PORT)
        for number, family in ((4, Family.INET), (6, Family.INET6))
    ]
    with namespace(hosts["d"]):
        made = DirectorPrograms()
        made.fill(ToaTables(lips, dict.fromkeys(keys, 254)))
        made.attach_to([socket.if_nametoindex("back")])
        yield made
        made.close()
        detach(TOA.hook, attached_devices(TOA.hook))


def ask(hosts, family, size):
    """Send a request of *size* bytes and wait for its answer; return the first segment size."""
    run(f"ip -n {hosts['c']} route flush cache; ip -6 -n {hosts['c']} route flush cache")
    with namespace(hosts["c"]):
        client = socket.create_connection((VIPS[family], PORT), timeout=WAIT_TIMEOUT)
    with client:
        segment = client.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
        client.sendall(b"x" * (size - 1) + b"\n")
        assert client.recv(100) == f"{size}\n".encode()
        return segment


@pytest.mark.parametrize("family", [4, 6])
def test_requests_of_all_sizes_are_answered(hosts, family):
    headers = {4: 52, 6: 72}[family]
    for size in (500, *range(MTU - headers - 21, MTU - headers + 3), 20_000):
        ask(hosts, family, size)


@pytest.mark.parametrize(("family", "headers", "option"), [(4, 52, 8), (6, 72, 20)])
def test_later_clients_get_segments_that_fit(hosts, family, headers, option):
    assert ask(hosts, family, 1440) == 1500 - headers - option
    assert ask(hosts, family, 1440) == MTU - headers - option
