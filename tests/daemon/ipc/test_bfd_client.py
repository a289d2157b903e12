"""The connection between the bfd role and the roles that act on its sessions."""

import asyncio
import os

import msgspec
import pytest

from lvskeeper.daemon.ipc.bfd import (
    MasterAddress,
    SessionChanged,
    SessionStatus,
    Started,
    ToBfd,
    VrrpSessions,
)
from lvskeeper.daemon.ipc.bfd_client import BfdClient
from lvskeeper.daemon.ipc.packets import packet_pair
from lvskeeper.daemon.ipc.state_socket import StateSocket
from lvskeeper.units import parse_address

pytestmark = pytest.mark.integration

WANTED = VrrpSessions(masters=(MasterAddress("eth0", parse_address("192.0.2.1"), 0.05),))


def received(end):
    """Return the messages that wait at the bfd role's *end*."""
    found = []
    while True:
        try:
            found.append(msgspec.json.decode(end.recv(1 << 16), type=ToBfd))
        except BlockingIOError:
            return found


def test_a_new_bfd_process_gets_the_requested_sessions_again():
    async def main():
        client_end, bfd_end = packet_pair()
        client = BfdClient(asyncio.get_running_loop(), client_end, lambda _: None)
        client.request(WANTED)
        client.request(WANTED)
        assert received(bfd_end) == [Started(os.getpid()), WANTED]
        bfd_end.send(msgspec.json.encode(Started(7)))
        again = await asyncio.get_running_loop().sock_recv(bfd_end, 1 << 16)
        assert msgspec.json.decode(again, type=ToBfd) == WANTED
        client.close()
        bfd_end.close()

    asyncio.run(main())


def test_the_client_passes_each_change_on():
    async def main():
        client_end, bfd_end = packet_pair()
        changes = asyncio.Queue()
        client = BfdClient(asyncio.get_running_loop(), client_end, changes.put_nowait)
        down = SessionChanged("gateway", SessionStatus.DOWN, "no packet for 152 ms", 12.5)
        bfd_end.send(msgspec.json.encode(down))
        assert await changes.get() == down
        client.close()
        bfd_end.close()

    asyncio.run(main())


def test_a_slow_reader_gets_the_last_state_of_each_object():
    async def main():
        near, far = packet_pair()
        loop = asyncio.get_running_loop()
        sender = StateSocket(loop, near, lambda _: None)
        for number in range(20_000):
            sender.send(number % 10, b"%d" % number)
        last, seen = {}, []
        done = loop.create_future()

        def on_packet(packet):
            seen.append(packet)
            last[int(packet) % 10] = int(packet)
            if len(last) == 10 and min(last.values()) >= 19_990 and not done.done():
                done.set_result(None)

        reader = StateSocket(loop, far, on_packet)
        await done
        assert len(seen) < 20_000
        sender.close()
        reader.close()

    asyncio.run(main())
