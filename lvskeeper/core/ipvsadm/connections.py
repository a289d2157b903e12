"""Formats the connections in ``/proc/net/ip_vs_conn`` as ipvsadm lists them (``-Lc``)."""

from collections.abc import Iterable, Iterator
from typing import Final

from lvskeeper.core.ipvsadm.description import Label
from lvskeeper.core.ipvsadm.request import SCTP, TCP, UDP

PATH: Final = "/proc/net/ip_vs_conn"

CHUNK: Final = 500
"""How many lines are formatted before they are written."""
_CACHE: Final = 10_000
"""The largest number of formatted addresses that are cached."""

_PROTOCOLS: Final = {"TCP": TCP, "UDP": UDP, "SCTP": SCTP}


def title(*, engines: bool) -> str:
    """Return the lines above the connections; *engines* adds the data of persistence engines."""
    if engines:
        return (
            "IPVS connection entries\n"
            f"pro expire {'state':<11} {'source':<18} {'virtual':<18} {'destination':<18}"
            f" {'pe name':<16} pe_data\n"
        )
    return (
        "IPVS connection entries\n"
        f"pro expire {'state':<11} {'source':<18} {'virtual':<18} destination\n"
    )


type Connection = tuple[str, int, str, str, str, str, str]
"""Protocol, seconds until it expires, state, client, virtual service, real server, and name and
data of its persistence engine."""


def lines(found: Iterable[Connection], *, engines: bool) -> str:
    """Return the lines of connections; *engines* adds the data of persistence engines."""
    text = []
    for protocol, left, state, client, virtual, server, engine in found:
        minutes, seconds = divmod(left, 60)
        time = f"{minutes:02}:{seconds:02}"
        start = f"{protocol:<3} {time:<6} {state:<11} {client:<18} {virtual:<18} "
        text.append(
            f"{start}{server:<16} {engine}\n" if engines and engine else f"{start}{server}\n"
        )
    return "".join(text)


class ConnectionReader:
    """Reads the kernel's lines, in bounded memory.

    *head* is the first line of the file: FULLNAT kernels have two more columns, for the local
    address.
    """

    def __init__(self, head: str, label: Label) -> None:
        self._local: Final = "LocalIP" in head
        self._label: Final = label
        self._known: dict[tuple[str, str, str], str] = {}
        """Texts of virtual services and real servers, which are few."""

    def read(self, source: Iterable[str]) -> Iterator[Connection]:
        """Yield the connections in the lines of *source*; skip other lines."""
        for line in source:
            words = line.split()
            if self._local:
                del words[5:7]
            if len(words) < 9:
                continue
            protocol, client, port, virtual, virtual_port, server, server_port, state, left = words[
                :9
            ]
            yield (
                protocol,
                int(left),
                state,
                self._label(_address(client), int(port, 16), _PROTOCOLS.get(protocol, 0)),
                self._place(virtual, virtual_port, protocol),
                self._place(server, server_port, protocol),
                f"{words[9]:<18} {words[10]}" if len(words) > 10 else "",
            )

    def _place(self, address: str, port: str, protocol: str) -> str:
        key = address, port, protocol
        found = self._known.get(key)
        if found is None:
            if len(self._known) >= _CACHE:
                self._known.clear()
            found = self._label(_address(address), int(port, 16), _PROTOCOLS.get(protocol, 0))
            self._known[key] = found
        return found


def _address(text: str) -> bytes:
    """Return the address in ``C0000201`` or in ``2001:0db8:...`` with all its digits."""
    return bytes.fromhex(text if len(text) == 8 else text.replace(":", ""))
