"""Network interfaces by name."""

import fcntl
import os
import socket
from struct import Struct
from typing import Final, final

import msgspec

from lvskeeper.errors import ExitStatus, OperatorError

_SIOCGIFNAME: Final = 0x8910
_REQUEST: Final = Struct("@16si20x")
"""``struct ifreq``: the name and the index."""


@final
class InterfaceGoneError(OperatorError):
    """The interface does not exist, or no longer exists. Open it again once it is back."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"interface {name} does not exist",
            status=ExitStatus.KERNEL,
            hint="Create it, or correct its name in the VRRP instance.",
        )


@final
class Interface(msgspec.Struct, frozen=True):
    """A network interface at the time of its lookup."""

    name: str
    index: int


def find_interface(name: str) -> Interface:
    """Return the interface *name*. Raises :class:`InterfaceGoneError` if there is none."""
    try:
        return Interface(name, socket.if_nametoindex(name))
    except OSError:
        raise InterfaceGoneError(name) from None


def interface_name(sock: socket.socket, index: int) -> str:
    """Return the name of the interface *index*, asked through *sock*. Raises ``OSError``.

    ``if_indextoname`` opens a socket for each call, so it fails without a free descriptor.
    """
    answer = fcntl.ioctl(sock, _SIOCGIFNAME, _REQUEST.pack(b"", index))
    return os.fsdecode(answer.partition(b"\0")[0])
