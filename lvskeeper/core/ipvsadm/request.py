"""What one command line of ipvsadm asks for, and the numbers of the kernel's interface.

The attributes follow the netlink messages, not :class:`lvskeeper.core.ipvs.types.Service`: each
command is a process of its own, and dataclasses would take half of its start-up time.
"""

from collections.abc import Sequence
from sys import byteorder
from typing import Final, Protocol

INET: Final = 2
INET6: Final = 10
TCP: Final = 6
UDP: Final = 17
SCTP: Final = 132

PERSISTENT: Final = 0x0001
ONE_PACKET: Final = 0x0004
SCHED_1: Final = 0x0008
SCHED_2: Final = 0x0010
SCHED_3: Final = 0x0020
SYNPROXY: Final = 0x8000

MASQ: Final = 0
TUNNEL: Final = 2
ROUTE: Final = 3
FULLNAT: Final = 5

IPIP: Final = 0
GUE: Final = 1
GRE: Final = 2
TUNNEL_TYPES: Final = ("ipip", "gue", "gre")

HOST_MASK: Final = b"\xff\xff\xff\xff"
NO_MASK6: Final = (128).to_bytes(4, byteorder)


type Key = tuple[int, int, bytes, int, int]
"""What identifies a service: address family, protocol, address, port and firewall mark."""


class Names(Protocol):
    """Looks up names, and converts addresses between text and bytes."""

    def host(self, text: str) -> bytes | None:
        """Return the IPv4 address of *text*, a number or a host name; None if there is none."""

    def address6(self, text: str) -> bytes | None:
        """Return the IPv6 address in *text*, None if it is something else."""

    def port(self, name: str, protocol: int) -> int | None:
        """Return the port of a service such as ``http``, None if it is unknown."""


class CommandLineError(Exception):
    """A command line that ipvsadm refuses: the message, and the exit status."""

    def __init__(self, message: str, status: int = 2) -> None:
        super().__init__(message)
        self.status: Final = status


class OptionError(CommandLineError):
    """An unknown or incomplete option; a restore skips its line."""


class Request:
    """One command with its options; the values here are the defaults."""

    command = ""
    given: set[str]
    """Options that were given, by the names that messages use."""

    family = 0
    protocol = 0
    address = b""
    port = 0
    fwmark = 0

    scheduler = ""
    flags = 0
    persistence = 0
    netmask = HOST_MASK
    engine = ""
    sched_flags = ""
    synproxy: bool | None = None
    established: int | None = None

    service = b""
    """The encoded service, if it is known already."""

    server_family = 0
    server = b""
    server_port = 0
    forward = ROUTE
    weight = 1
    more: Sequence[tuple[bytes, int, int]] = ()
    """Address, port and weight of further servers, for which everything else is the same."""
    upper = 0
    lower = 0
    tunnel_type = IPIP
    tunnel_port = 0
    tunnel_flags = 0

    local = b""
    """Local address of -P and -Q."""

    timeouts = (0, 0, 0)

    state = ""
    interface = ""
    sync_id = 0
    payload = 0
    group = b""
    group_port = 0
    ttl = 0

    def __init__(self) -> None:
        self.given = set()

    @property
    def key(self) -> Key:
        """What identifies the service."""
        return self.family, self.protocol, self.address, self.port, self.fwmark
