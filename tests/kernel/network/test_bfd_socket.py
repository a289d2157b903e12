"""The socket that receives BFD packets, on the loopback of a network namespace."""

import select
import socket
from contextlib import closing

import pytest
from support.networks.fullnat_net import empty_namespace
from support.waiting import LIMIT

from lvskeeper.core.bfd.packet import SINGLE_HOP_PORT, Packet, State, encode
from lvskeeper.kernel.network.bfd_socket import KNOWN, Receiver

pytestmark = [pytest.mark.integration, pytest.mark.root]


def test_ever_new_packets_all_arrive_and_take_bounded_memory():
    with (
        empty_namespace(),
        closing(Receiver(4, multihop=False)) as receiver,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender,
    ):

        def passed(discriminator):
            sender.sendto(encode(Packet(State.DOWN, discriminator)), ("127.0.0.1", SINGLE_HOP_PORT))
            assert select.select([receiver], [], [], LIMIT)[0]
            (received,) = receiver.drain()
            return received

        for discriminator in range(1, KNOWN + 10):
            assert passed(discriminator).packet.mine == discriminator
            assert len(receiver._known) <= KNOWN
        assert passed(1) is passed(1), "a repeated packet is still decoded only once"
