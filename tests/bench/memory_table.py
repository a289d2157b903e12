"""An IPVS table in memory for hosts without ip_vs: ``python -m bench.memory_table FOLDER``.

It answers at ``FOLDER/table``, and notes the time of each change of a real server in
``FOLDER/changes``. Like a kernel it must answer at once, so it decodes as little as it can.
"""

import signal
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Final, TextIO

from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer

from lvskeeper.core.ipvs.codec.decode import read_destination
from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.codec.family import GENL_ID_CTRL
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.types import Family
from lvskeeper.netlink import (
    GENERIC,
    HEADER,
    NLM_F_ACK,
    NLM_F_MULTI,
    NLMSG_DONE,
    NLMSG_ERROR,
    PAYLOAD,
    message,
)
from lvskeeper.units import format_endpoint

PLACEHOLDER: Final = b"\xa5\xc3\xf1\x1b"
"""Stands for the sequence number in a kept answer."""
OF_SERVICES: Final = {Command.NEW_SERVICE, Command.SET_SERVICE, Command.DEL_SERVICE}
OF_SERVERS: Final = {Command.NEW_DEST, Command.SET_DEST, Command.DEL_DEST, Command.GET_DEST}
ADDRESS: Final = slice(8, 12)
PORT: Final = slice(28, 30)
"""In the attribute of a real server."""
IN_DATAGRAM: Final = 100


class QuickTable:
    """A :class:`FakeIpvs` for the services. Real servers, IPv4 only, stay bytes."""

    def __init__(self, changes: TextIO) -> None:
        self._table, self._changes = FakeIpvs(MAINLINE), changes
        self._services, self._forms, self._servers = {}, {}, defaultdict(dict)

    def answer(self, request: bytes) -> list[bytes]:
        command = 0 if HEADER.unpack_from(request)[1] == GENL_ID_CTRL else request[16]
        if command in OF_SERVERS:
            return self._of_servers(Command(command), request)
        if command in OF_SERVICES:
            self._services.clear()
        if command != Command.GET_SERVICE:
            return self._table.answer(request)
        if (body := request[16:]) not in self._services:
            self._services[body] = self._table.answer(request[:8] + PLACEHOLDER + request[12:])
        return [part.replace(PLACEHOLDER, request[8:12]) for part in self._services[body]]

    def _of_servers(self, command: Command, request: bytes) -> list[bytes]:
        _, kind, flags, sequence, _ = HEADER.unpack_from(request)
        end = PAYLOAD + int.from_bytes(request[PAYLOAD : PAYLOAD + 2], sys.byteorder)
        servers, given = self._servers[request[PAYLOAD:end]], request[end:]
        if command is Command.GET_DEST:
            head = GENERIC.pack(Command.NEW_DEST, 1, 0)
            parts = [message(kind, NLM_F_MULTI, sequence, head + it) for it in servers.values()]
            groups = (parts[at : at + IN_DATAGRAM] for at in range(0, len(parts), IN_DATAGRAM))
            return [*map(b"".join, groups), message(NLMSG_DONE, NLM_F_MULTI, sequence, bytes(4))]
        name = format_endpoint(given[ADDRESS], int.from_bytes(given[PORT]))
        if command is Command.DEL_DEST:
            del servers[name]
        else:
            if (settings := given[ADDRESS.stop :]) not in self._forms:
                server = read_destination(request, 0, len(request), Family.INET)
                self._forms[settings] = self._table._format_destination(server)
            form = self._forms[settings]
            servers[name] = form[: ADDRESS.start] + given[ADDRESS] + form[ADDRESS.stop :]
        if command is not Command.SET_DEST:
            self._changes.write(f"{time.time()} {command.name} {name}\n")
        return [message(NLMSG_ERROR, 0, sequence, bytes(4) + request[:16])] * bool(
            flags & NLM_F_ACK
        )


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    with (
        (folder / "changes").open("w", buffering=1) as file,
        TableServer(QuickTable(file), folder / "table"),
    ):
        signal.pause()
