"""Reads the lines of ``-R``. A saved table is mostly lines of one form, which are read faster."""

from collections.abc import Sequence
from typing import Final

from lvskeeper.core.ipvsadm.command_line import parse
from lvskeeper.core.ipvsadm.encode import service
from lvskeeper.core.ipvsadm.request import INET, ROUTE, TUNNEL, Names, Request

_LAST_WEIGHT: Final = 0x7FFFFFFF


class RestoreReader:
    """Parses command lines, and collects the servers of a service in one request.

    The lines of these servers differ only in address, port and weight.
    """

    def __init__(self, names: Names, program: str) -> None:
        self._names: Final = names
        self._program: Final = program
        self._latest: Request | None = None
        """The latest request that may get more servers."""
        self._more: list[tuple[bytes, int, int]] = []
        self._start = ""
        """The common prefix of the lines that add a server to that request."""
        self._method = ""
        """The option of their forwarding method."""
        self._port: int | None = None
        """The port of the service, if its servers must have the same one."""

    def read(self, line: str, waiting: Sequence[Request]) -> Request | None:
        """Return the request in *line*, which follows the requests *waiting* to be carried out.

        Returns None if the line is empty, or if its server was added to the last waiting request.
        Raises :class:`~lvskeeper.core.ipvsadm.request.CommandLineError`.
        """
        if (
            waiting
            and waiting[-1] is self._latest
            and line.startswith(self._start)
            and self._add(line[len(self._start) :].split())
        ):
            return None
        words = [word for word in line.partition("#")[0].split() if word != "ipvsadm"]
        if not words:
            return None
        request = parse(words, self._names, self._program)
        if (
            len(words) == 8
            and (words[0], words[3], words[6]) == ("-a", "-r", "-w")
            and request.server_family == INET
        ):
            self._latest, self._start, self._method = request, f"{' '.join(words[:4])} ", words[5]
            self._more = request.more = []
            shared = request.forward in {TUNNEL, ROUTE} and not request.fwmark
            self._port = request.port if shared else None
            request.service = service(request)
        return request

    def _add(self, words: Sequence[str]) -> bool:
        """Add a server to the latest request; return false if its line needs the full parser.

        *words* are its address and port, the forwarding method, ``-w`` and the weight.
        """
        if len(words) != 4 or words[1] != self._method or words[2] != "-w":
            return False
        where, _, _, weight = words
        host, _, port = where.rpartition(":")
        if not (port.isdecimal() and weight.isdecimal() and (port + weight).isascii()):
            return False
        address = self._names.host(host)
        number, capacity = int(port), int(weight)
        if address is None or number > 65535 or capacity > _LAST_WEIGHT:
            return False
        self._more.append((address, number if self._port is None else self._port, capacity))
        return True
