"""The loopback addresses. Many containers and servers have IPv6 switched off."""

import socket
from typing import Final

import pytest


def _has_ipv6() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


HAS_IPV6: Final = _has_ipv6()
NEEDS_IPV6: Final = pytest.mark.skipif(not HAS_IPV6, reason="this kernel has IPv6 switched off")
IPV6_MARKS: Final = (pytest.mark.integration, NEEDS_IPV6)
"""For one case of a test whose other cases run with `make test`."""
LOOPBACKS: Final = ("127.0.0.1", pytest.param("::1", marks=IPV6_MARKS))
