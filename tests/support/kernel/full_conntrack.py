"""Keeps the conntrack table of one namespace full, as too many clients do; it changes no limit."""

import contextlib
import os
import socket
import threading

from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import tuple_of
from lvskeeper.kernel.nft.nfnetlink import NETLINK_NETFILTER, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.lab.netns import inside
from lvskeeper.netlink import NLM_F_CREATE, attribute

CLIENT = b"WHO?"
ANSWERED = 14
"""The status of an entry that the kernel does not evict."""
PROTOCOL = 253
"""For experiments (RFC 3692). conntrackd does not send it, so the peer's table stays as it is."""
BATCH = 500
PAUSE = 0.005


def _message_parts():
    flow = Flow(CLIENT, socket.inet_aton("203.0.113.1"), PROTOCOL)
    body = tuple_of(ct.TUPLE_ORIGINAL, flow) + tuple_of(ct.TUPLE_REPLY, flow.reply)
    body += attribute(ct.ENTRY_STATUS, ANSWERED.to_bytes(4))
    body += attribute(ct.ENTRY_TIMEOUT, (300).to_bytes(4))
    return request(ct.CT_NEW, NLM_F_CREATE, 0, socket.AF_INET, body).split(CLIENT)


@contextlib.contextmanager
def full_table(host, pause=PAUSE):
    """Fill it, and take each place that becomes free. The entries stay after the block."""

    def opened():
        paths = (f"/proc/sys/net/netfilter/nf_conntrack_{name}" for name in ("max", "count"))
        netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        return netlink, *(os.open(path, os.O_RDONLY) for path in paths)

    def send(count):
        netlink.send(b"".join(next(clients).to_bytes(4).join(parts) for _ in range(count)))

    def fill():
        while (room := int(os.pread(limit, 20, 0)) - int(os.pread(used, 20, 0))) > 0:
            send(min(room, BATCH))

    def press():
        while not over.wait(pause):
            send(1)  # it evicts an entry that is not assured, if the kernel finds any
            fill()

    parts, clients, over = _message_parts(), iter(range(0x64400000, 0x64800000)), threading.Event()
    netlink, limit, used = inside(host.name, opened)
    with netlink, contextlib.ExitStack() as stack:
        for descriptor in (limit, used):
            stack.callback(os.close, descriptor)
        fill()
        (thread := threading.Thread(target=press, daemon=True)).start()
        stack.callback(thread.join)
        stack.callback(over.set)
        yield
