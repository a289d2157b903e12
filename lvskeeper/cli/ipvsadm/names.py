"""Names of hosts and ports for ``lvskeeper ipvs``, from the system's resolver."""

import contextlib
import socket
from typing import Any, Final, final

from lvskeeper.core.ipvsadm.request import SCTP, TCP, UDP

_PROTOCOLS: Final = {TCP: "tcp", UDP: "udp", SCTP: "sctp"}

_OCTETS: Final = tuple(map(str, range(256)))
"""The decimal text of each byte; four look-ups take half as long as inet_ntoa(3)."""


def numeric(address: bytes, port: int, _protocol: int = 0) -> str:
    """Return ``192.0.2.1:80`` or ``[2001:db8::1]:80``."""
    if len(address) == 4:
        first, two, three, four = address
        return f"{_OCTETS[first]}.{_OCTETS[two]}.{_OCTETS[three]}.{_OCTETS[four]}:{port}"
    return f"[{socket.inet_ntop(socket.AF_INET6, address)}]:{port}"


def plain_address(address: bytes) -> str:
    """Return the usual text of an address."""
    return socket.inet_ntop(socket.AF_INET if len(address) == 4 else socket.AF_INET6, address)


@final
class Resolver:
    """Looks up names, each one once."""

    def __init__(self) -> None:
        self._addresses: dict[str, bytes | None] = {}
        self._hosts: dict[bytes, str] = {}
        self._services: dict[tuple[int, int], str] = {}

    def host(self, text: str) -> bytes | None:
        """Return the IPv4 address of *text*, a number or a host name; None if there is none."""
        try:
            return socket.inet_aton(text)
        except OSError:
            pass
        if text not in self._addresses:
            self._addresses[text] = _resolve(text)
        return self._addresses[text]

    def address6(self, text: str) -> bytes | None:
        """Return the IPv6 address in *text*, None if it is something else."""
        try:
            return socket.inet_pton(socket.AF_INET6, text)
        except OSError:
            return None

    def port(self, name: str, protocol: int) -> int | None:
        """Return the port of a service such as ``http``, None if it is unknown."""
        try:
            return socket.getservbyname(name, _PROTOCOLS[protocol])
        except OSError, KeyError:
            return None

    def label(self, address: bytes, port: int, protocol: int) -> str:
        """Return host and service by name, or by number if they have none."""
        host = self._hosts.get(address)
        if host is None:
            host = plain_address(address)
            with contextlib.suppress(OSError):
                host = socket.gethostbyaddr(host)[0]
            self._hosts[address] = host
        service = self._services.get((port, protocol))
        if service is None:
            try:
                service = socket.getservbyport(port, _PROTOCOLS[protocol])
            except OSError, KeyError:
                service = str(port)
            self._services[port, protocol] = service
        return f"{host}:{service}" if len(address) == 4 else f"[{host}]:{service}"


def _resolve(name: str) -> bytes | None:
    if not name:
        return None
    try:
        # Pass bytes, because for a str Python would load its Unicode tables.
        encoded: Any = name.encode("utf-8", "surrogateescape")
        return socket.inet_aton(socket.gethostbyname(encoded))
    except OSError:
        return None
