"""The UDP port of the heartbeats, on the loopback interface."""

import contextlib
import select
import socket

from support.waiting import LIMIT

from lvskeeper.kernel.network.heartbeat_sockets import DatagramSocket
from lvskeeper.units import parse_address

PEER, OWN, CLIENT, VIP = (f"127.0.0.{number}" for number in range(2, 6))


def test_clients_do_not_reach_the_router_at_a_virtual_address():
    with contextlib.closing(DatagramSocket(4, 0)) as receiver:
        receiver.admit([parse_address(PEER)], parse_address(OWN))
        port, found = receiver._socket.getsockname()[1], []
        for source, destination in ((CLIENT, VIP), (PEER, VIP), (CLIENT, OWN)):
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                sender.bind((source, 0))
                sender.sendto(f"{source} {destination}".encode(), (destination, port))
        while len(found) < 2 and select.select([receiver], [], [], LIMIT)[0]:
            found += (data.decode() for data, _ in receiver.drain())
    assert found == [f"{PEER} {VIP}", f"{CLIENT} {OWN}"]
