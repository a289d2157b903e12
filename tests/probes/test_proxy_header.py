"""Which checks begin with a PROXY header, and what it says."""

import asyncio
import socket

import pytest

from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.probes.run_once import run_checks
from lvskeeper.units import parse_address

SERVICE = """virtual_server 192.0.2.1 {0} {{
    protocol TCP
    lb_kind NAT
    proxy_protocol v2
    real_server 10.0.0.1 {0} {{
        TCP_CHECK {{
            {1}
        }}
    }}
}}
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("host", "family", "head"),
    [("127.0.0.1", socket.AF_INET, b"\x21\x11\0\x0c"), ("::1", socket.AF_INET6, b"\x21\x21\0\x24")],
)
def test_it_has_the_command_proxy_and_the_addresses_of_the_check(host, family, head):
    with socket.create_server((host, 0), family=family) as server:
        address, port = parse_address(host), server.getsockname()[1]
        asyncio.run(run_checks([CheckSpec(CheckKind.TCP, address, port, proxy_header=True)], {}))
        sock, peer = server.accept()
        with sock:
            ends = 2 * address + peer[1].to_bytes(2) + port.to_bytes(2)
            assert sock.recv(100) == b"\r\n\r\n\0\r\nQUIT\n" + head + ends


@pytest.mark.parametrize(
    ("lines", "sends"),
    [
        ("", True),
        ("connect_port 80", True),
        ("connect_port 81", False),
        ("connect_port 80\nconnect_ip 10.0.0.2", False),
        ("connect_port 81\nproxy_protocol v2", True),
        ("connect_port 80\nproxy_protocol no", False),
    ],
)
def test_a_check_follows_its_keyword_or_what_the_file_says_of_its_port(tmp_path, lines, sends):
    file = tmp_path / "lvskeeper.conf"
    file.write_text(SERVICE.format(443, lines) + SERVICE.format(80, ""))
    spec = read_director(load_file(str(file)).spec)
    assert spec.virtual_servers[0].real_servers[0].checks[0].proxy_header is sends
