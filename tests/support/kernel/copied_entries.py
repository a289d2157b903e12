"""Writes conntrack entries as conntrackd does for the connections of a peer."""

import contextlib

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import tuple_of
from lvskeeper.kernel.netlink.channel import NetlinkChannel
from lvskeeper.kernel.nft.nfnetlink import NESTED, open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, attribute

ANSWERED, ESTABLISHED, TIMEOUT = 14, b"\3", 432_000
NAT_DESTINATION, NAT_ADDRESS, NAT_PORTS, NAT_PORT = 13, 1, 3, 1


def add_copies(clients, service, server):
    """Add an open TCP connection over IPv4 for each client, in the caller's namespace."""
    ports = attribute(NAT_PORTS | NESTED, attribute(NAT_PORT, server.port.to_bytes(2)))
    state = attribute(ct.INFO_TCP | NESTED, attribute(ct.TCP_STATE, ESTABLISHED))
    rest = (
        attribute(NAT_DESTINATION | NESTED, attribute(NAT_ADDRESS, server.address) + ports)
        + attribute(ct.ENTRY_STATUS, ANSWERED.to_bytes(4))
        + attribute(ct.ENTRY_TIMEOUT, TIMEOUT.to_bytes(4))
        + attribute(ct.PROTOCOL_INFO | NESTED, state)
    )
    with contextlib.closing(NetlinkChannel(open_netfilter_socket)) as channel:
        for client in clients:
            flow = Flow(client.address, service.address, Protocol.TCP, (client.port, service.port))
            body = tuple_of(ct.TUPLE_ORIGINAL, flow) + tuple_of(ct.TUPLE_REPLY, flow.reply) + rest
            number = channel.sequence()
            message = request(ct.CT_NEW, NLM_F_CREATE | NLM_F_ACK, number, Family.INET, body)
            channel.call(message, number)
