"""Benchmark of a SYN flood: what the director spends on one forged SYN, in nftables and in XDP.

It runs in the VM that counts instructions. What sending and the switch cost is measured with frames
for another host, and subtracted.
"""

import contextlib
import json
import socket
import time
from collections.abc import Iterator
from itertools import islice
from typing import Final

from bench.measure import Row, show
from bench.throughput import MSS, WAIT_TIMEOUT, fullnat, service
from support.kernel.xdp import receiving_xdp
from support.traffic.flood import Kind, forged_sources, packets

from lvskeeper.core.fullnat.synproxy import SynProxy
from lvskeeper.kernel.bpf.syn_cookies import Answer, XdpCookies
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.nft.cookie_sets import read_answered
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import FRONT, VIPS4, Laboratory, Plan

COUNT: Final = 10_000
SENDER, OTHER_HOST = "02:00:00:00:00:01", "02:00:00:00:00:02"
AIMS: Final = {"generic": 0.5, "driver": 0.2}


def spent(lab: Laboratory, mac: str) -> float:
    """Return the seconds of a thousand SYNs to *mac*."""
    source = forged_sources(4)[:1]
    head = bytes.fromhex(f"{mac}{SENDER}0800".replace(":", ""))
    frames = [
        head + with_checksum(one) for one in islice(packets(Kind.SYN, VIPS4[0], 80, source), COUNT)
    ]
    with inside(lab.client.name, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as wire:
        wire.bind(("eth0", 0))
        began = time.monotonic()
        for frame in frames:
            wire.send(frame)
        return 1000 * (time.monotonic() - began) / COUNT


def with_checksum(packet: bytes) -> bytes:
    checksum = 0xFFFF - int.from_bytes(packet[:20]) % 0xFFFF
    return packet[:10] + checksum.to_bytes(2) + packet[12:]


@contextlib.contextmanager
def in_xdp(lab: Laboratory, *, driver: bool) -> Iterator[XdpCookies]:
    def attach() -> XdpCookies:
        program = XdpCookies()
        program.answer({service(0): Answer(SynProxy(MSS), 0)}, ())
        with RouteClient() as routes:
            program.attach(next(one for one in routes.links() if one.name == FRONT), driver=driver)
        return program

    with contextlib.closing(inside(lab.director.name, attach)) as program:
        yield program


def main() -> None:
    """Print the rows."""
    with Laboratory(Plan(servers=1)) as lab:
        lab.director.run(["nft", "-f", "-"], input_text=fullnat(1, above=10), timeout=WAIT_TIMEOUT)
        lab.director.ip(f"neighbour add {forged_sources(4)[0]} lladdr {SENDER} dev {FRONT}")
        (link,) = json.loads(lab.director.run(["ip", "-j", "link", "show", FRONT]).stdout)
        rules = spent(lab, link["address"]) - spent(lab, OTHER_HOST)
        assert inside(lab.director.name, read_answered)[service(0)] > 0.99 * COUNT
        for mode, goal in AIMS.items():
            driver = mode == "driver"
            peer = receiving_xdp(lab) if driver else contextlib.nullcontext()
            with peer, in_xdp(lab, driver=driver) as program:
                cost = spent(lab, link["address"]) - spent(lab, OTHER_HOST)
                assert program.answered()[service(0)] > 0.99 * COUNT
            show(Row(f"1,000 forged SYNs, XDP {mode}", cost, "nftables", rules, 1.0, goal))


if __name__ == "__main__":
    main()
