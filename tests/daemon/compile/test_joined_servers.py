"""Real servers with several ports: with DR they are one entry, with NAT they are not."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.units import format_address

TEXT = """
virtual_server 192.0.2.1 80 {{
  lb_kind {method}
  protocol TCP
  delay_loop 9
  real_server 198.51.100.1 80 {{
    weight 3
    TCP_CHECK {{ }}
  }}
  real_server 198.51.100.2 80 {{
    TCP_CHECK {{ }}
  }}
  real_server 198.51.100.1 81 {{
    weight 5
    connect_timeout 2
    retry 7
    TCP_CHECK {{ }}
    PING_CHECK {{ }}
    SMTP_CHECK {{ host {{ connect_ip 198.51.100.7 }} }}
  }}
}}
"""


@pytest.mark.parametrize(
    ("method", "expected"),
    [
        ("DR", [("198.51.100.1", 80, 3, [80, 81, 0, 80]), ("198.51.100.2", 80, 1, [80])]),
        (
            "NAT",
            [
                ("198.51.100.1", 80, 3, [80]),
                ("198.51.100.2", 80, 1, [80]),
                ("198.51.100.1", 81, 5, [81, 0, 81]),
            ],
        ),
    ],
)
def test_ports_of_one_address(method, expected):
    files = MemoryFiles({"/a.conf": TEXT.format(method=method)})
    loaded = load("/a.conf", files)
    assert not loaded.errors
    (virtual,) = compile_director(loaded.config).virtual_servers
    servers = virtual.real_servers
    assert [
        (format_address(one.address), one.port, one.weight, [check.port for check in one.checks])
        for one in servers
    ] == expected
    last = [check for one in servers for check in one.checks][-1 if method == "NAT" else 3]
    assert (last.retry, last.smtp.hosts[0].port, last.smtp.hosts[0].connect_timeout) == (7, 81, 2.0)
    assert len(last.smtp.hosts) == 1
