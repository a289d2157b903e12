"""A laboratory in which the same real servers work with NAT, FULLNAT and DR.

They stand in both networks of the director, and have the virtual addresses on their loopback.
"""

import contextlib
from collections.abc import Iterator
from typing import Final

from lvskeeper.lab.netns import Namespace
from lvskeeper.lab.topology import BACK, Laboratory, Plan

LIPS: Final = "local_address_group lips {\n  10.0.0.10-13 back\n  fd00::10-13 back\n}\n"
ALIASES: Final = 3
"""IPv4 addresses of each server."""


def server_address(number: int, alias: int = 0, *, ipv6: bool = False) -> str:
    """Return an address of the server *number*, counted from 1."""
    return f"fd00::1{number}0" if ipv6 else f"10.0.0.1{number}{alias}"


def real_servers(lab: Laboratory) -> tuple[Namespace, ...]:
    return lab.directors[1:]


@contextlib.contextmanager
def flat_network(servers: int) -> Iterator[Laboratory]:
    """Yield the laboratory; all of its directors but the first are real servers."""
    with Laboratory(Plan(directors=1 + servers, servers=0, lips=False)) as lab:
        for number, space in enumerate(real_servers(lab), 1):
            six = server_address(number, ipv6=True)
            # Replies from these addresses, as with NAT, return through the director.
            commands = [
                f"addr add {six}/64 dev {BACK} nodad",
                "route add 192.0.2.0/24 via 10.0.0.1 table 100",
                "route add 2001:db8:c::/64 via fd00::1 table 100",
            ]
            for alias in range(ALIASES):
                address = server_address(number, alias)
                commands += [
                    f"addr add {address}/24 dev {BACK}",
                    f"rule add from {address} table 100",
                ]
            # Datagrams to the LIPs must come from the address that was asked.
            space.ip(*commands, f"route add 10.0.0.8/29 dev {BACK} src {server_address(number)}")
            space.run(["ip", "-6", "rule", "add", "from", six, "table", "100"])
        yield lab
