"""PING_CHECK: one echo request through a ping socket, which needs no privilege.

The process's group must be in ``net.ipv4.ping_group_range``, which also applies to IPv6. The kernel
sets identifier and checksum of the request, and delivers only replies to it. Old kernels have only
raw sockets: these need the IPv4 checksum, and deliver each ICMP message of the server, for IPv4
with the IP header.
"""

import struct
from typing import Final, final

from lvskeeper.checksum import internet_sum

TOKEN: Final = 24
"""Random bytes in a request, which identify its reply."""

_HEAD: Final = struct.Struct("!BBHHH")
_REQUEST, _REPLY = 8, 0
"""RFC 792."""
_REQUEST6, _REPLY6 = 128, 129
"""RFC 4443."""


@final
class PingQuestion:
    """The state machine of one echo request with a *token*, over IPv4 or *ipv6*."""

    needs_answer: Final = True

    def __init__(self, token: bytes, *, ipv6: bool) -> None:
        self._token = token
        self._ipv6 = ipv6
        self._request, self._reply = (_REQUEST6, _REPLY6) if ipv6 else (_REQUEST, _REPLY)

    def query(self) -> bytes:
        """Return the message; the kernel sets the ICMPv6 checksum."""
        message = _HEAD.pack(self._request, 0, 0, 0, 1) + self._token
        checksum = 0xFFFF - internet_sum(message)
        return _HEAD.pack(self._request, 0, checksum, 0, 1) + self._token

    def answer(self, data: bytes) -> bool:
        """Process a message; return whether it is the reply to this request."""
        has_ip_header = data and not self._ipv6 and data[0] >> 4 == 4
        start = 4 * (data[0] & 15) if has_ip_header else 0
        kind = data[start : start + 1]
        return kind == bytes((self._reply,)) and data[start + _HEAD.size :] == self._token
