"""BFD in doctor: packets that arrive, and packets that the firewall drops."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from support.vrrp.two_hosts import HERE4, HERE6, THERE4, THERE6, inside, two_hosts

from lvskeeper.core.bfd.packet import Packet, State, encode
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.doctor.bfd import neighbours, others
from lvskeeper.doctor.findings import Grade, Needs
from lvskeeper.kernel.network.bfd_socket import Sender

pytestmark = [pytest.mark.integration, pytest.mark.root]

DROP = (
    "table inet strict { chain input { type filter hook input priority 0; udp dport %s drop; }; }"
)


@contextmanager
def sending(host, *specs) -> Iterator[None]:
    """Send BFD packets from *host* all the time."""
    with inside(host):
        senders = [Sender(spec) for spec in specs]
    stop = threading.Event()

    def send():
        while not stop.wait(0.02):
            for sender in senders:
                sender.send(encode(Packet(State.DOWN, 7)))

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
        for sender in senders:
            sender.close()


def test_only_one_program_can_use_the_ports():
    assert [one.verdict for one in others(Needs(speaks_bfd=True), {"bfdd"})] == [Grade.PROBLEM]
    assert not list(others(Needs(speaks_bfd=True), {"zebra"}))
    assert not list(others(Needs(), {"bfdd"}))


def test_a_firewall_that_drops_packets_is_found():
    silent = bytes([192, 0, 2, 3])
    needs = Needs(speaks_bfd=True, bfd=((THERE4, 3784), (THERE6, 4784), (silent, 3784)))
    specs = (SessionSpec("four", HERE4, THERE4), SessionSpec("six", HERE6, THERE6, multihop=True))
    with two_hosts() as (here, there), sending(there, *specs), inside(here):
        before = [one.verdict for one in neighbours(needs, 1.0)]
        here.run(["nft", DROP % 4784])
        after = list(neighbours(needs, 1.0))
    assert before == [Grade.OK, Grade.OK, Grade.WARNING]
    assert [one.verdict for one in after] == [Grade.OK, Grade.PROBLEM, Grade.WARNING]
    assert after[1].text == (
        "packets of 2001:db8::2 to UDP port 4784 arrive, "
        "but the firewall of this machine drops them"
    )
