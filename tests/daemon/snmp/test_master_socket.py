"""The names of snmpd's socket, as `snmp_socket` takes them."""

import socket

import pytest

from lvskeeper.daemon.snmp.master_socket import read_endpoint


@pytest.mark.parametrize(
    ("name", "endpoint"),
    [
        ("tcp:192.0.2.1:7", (socket.SOCK_STREAM, "192.0.2.1", "7")),
        ("UDP:host", (socket.SOCK_DGRAM, "host", "705")),
        ("tcp6:[::1]:7", (socket.SOCK_STREAM, "::1", "7")),
        ("tcp6:[::1]", (socket.SOCK_STREAM, "::1", "705")),
        ("tcp:7", (socket.SOCK_STREAM, "localhost", "7")),
        ("host:7", (socket.SOCK_STREAM, "host", "7")),
    ],
)
def test_names_of_sockets(name, endpoint):
    assert read_endpoint(name) == endpoint
