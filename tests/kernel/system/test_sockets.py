"""Socket options whose structures depend on the sizes of ``long``, ``time_t`` and pointers."""

import socket
import struct
import time
from contextlib import closing

import pytest
from support.waiting import LIMIT

from lvskeeper.daemon.snmp import master_socket
from lvskeeper.kernel.netlink.channel import KernelSocket
from lvskeeper.kernel.system.sockets import (
    EQUAL,
    LOAD_BYTE,
    RETURN,
    SO_TIMESTAMPNS,
    attach_filter,
    read_time_stamp,
    set_timeout,
)

SPAN = 0.1
"""Seconds of a timeout."""


def timeout_of(sock: socket.socket, option: int) -> tuple[int, int]:
    data = sock.getsockopt(socket.SOL_SOCKET, option, 16)
    return struct.unpack("=qq" if len(data) == 16 else "=ii", data)


@pytest.mark.parametrize("option", [socket.SO_RCVTIMEO, socket.SO_SNDTIMEO], ids=["in", "out"])
@pytest.mark.parametrize(("seconds", "kept"), [(2.5, (2, 500_000)), (0.9999999, (1, 0))])
def test_the_kernel_keeps_a_timeout(option, seconds, kept):
    with socket.socket(socket.AF_UNIX) as sock:
        set_timeout(sock, option, seconds)
        assert timeout_of(sock, option) == kept


@pytest.mark.integration
def test_a_netlink_socket_waits_until_its_deadline():
    with closing(KernelSocket(SPAN)) as sock:
        began = time.monotonic()
        with pytest.raises(BlockingIOError):
            sock.recv()
        assert SPAN / 2 < time.monotonic() - began < LIMIT


def test_a_connection_to_snmpd_has_a_timeout():
    with socket.create_server(("127.0.0.1", 0)) as snmpd:
        name = f"tcp:127.0.0.1:{snmpd.getsockname()[1]}"
        with master_socket.connect(name) as made:
            assert timeout_of(made, socket.SO_SNDTIMEO) == (master_socket.SOCKET_TIMEOUT, 0)


def test_a_packet_has_the_time_of_its_arrival():
    sender, receiver = socket.socketpair(type=socket.SOCK_DGRAM)
    with sender, receiver:
        receiver.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        before = time.time()
        sender.send(b"x")
        after = time.time()
        _, messages, _, _ = receiver.recvmsg(1, 64)
    # With 32 bits, glibc appends a copy that has a time of 64 bits
    (arrival,) = {read_time_stamp(stamp) for _, _, stamp in messages}
    assert before - 1e-6 <= arrival <= after + 1e-6


@pytest.mark.parametrize("layout", ["=II", "=QQ"])
def test_a_time_stamp_of_either_size_is_read_also_after_2038(layout):
    assert read_time_stamp(struct.pack(layout, 2**31, 250_000_000)) == 2**31 + 0.25


def test_a_filter_drops_the_other_packets():
    program = [(LOAD_BYTE, 0, 0, 0), (EQUAL, 0, 1, ord("y")), (RETURN, 0, 0, 1), (RETURN, 0, 0, 0)]
    sender, receiver = socket.socketpair(type=socket.SOCK_DGRAM)
    with sender, receiver:
        attach_filter(receiver, program)
        sender.send(b"n")
        sender.send(b"y")
        assert receiver.recv(1, socket.MSG_DONTWAIT) == b"y"
