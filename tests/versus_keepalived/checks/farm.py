"""Real servers that behave as ordered, each at an address of its own.

It reads lines of JSON, ``{ADDRESS: BEHAVIOUR}``, and answers each with an empty line once it holds.
"""

import asyncio
import json
import socket
import ssl
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from scapy.layers.dns import DNS, DNSRR

from versus_keepalived.checks.prompt import be_prompt

PAUSE: Final = 1.0
"""Seconds before each piece of a slow answer: less than the checks wait for one."""
PORTS: Final = {"HTTP": 8080, "SSL": 8443, "SMTP": 25, "TCP": 9000, "UDP": 7, "DNS": 53}
PAGE: Final = b"the page\n"
HEAD: Final = b"HTTP/1.0 200 OK\r\n"


HTTP: Final[dict[str, tuple[bytes | float | None, ...]]] = {
    "ok": (HEAD + b"Content-Length: 9\r\n\r\n" + PAGE,),
    "ok without length": (HEAD + b"\r\n" + PAGE,),
    "chunked": (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"4\r\nthe \r\n5\r\npage\n\r\n0\r\n\r\n",
    ),
    "ok, stays open": (HEAD + b"Content-Length: 9\r\n\r\n" + PAGE, None),
    "busy": (b"HTTP/1.0 503 Busy\r\nContent-Length: 0\r\n\r\n",),
    "missing": (b"HTTP/1.0 404 Not Found\r\n\r\nno page",),
    "redirect": (b"HTTP/1.0 302 Found\r\nLocation: http://192.0.2.9/\r\n\r\n",),
    "no content": (b"HTTP/1.0 204 No Content\r\n\r\n",),
    "slow": (PAUSE, HEAD, PAUSE, b"Content-Length: 9\r\n\r\nthe", PAUSE, b" page\n"),
    "stalls in the head": (HEAD, None),
    "stalls in the body": (HEAD + b"Content-Length: 9\r\n\r\nthe", None),
    "silent": (None,),
    "closes": (),
    "closes in the head": (HEAD + b"Content-Le",),
    "too short": (HEAD + b"Content-Length: 99\r\n\r\n" + PAGE,),
    "too long": (HEAD + b"Content-Length: 3\r\n\r\n" + PAGE,),
    "no number as length": (HEAD + b"Content-Length: x\r\n\r\n" + PAGE,),
    "two lengths": (HEAD + b"Content-Length: 4\r\nContent-Length: 9\r\n\r\n" + PAGE,),
    "other page": (HEAD + b"Content-Length: 6\r\n\r\nother\n",),
    "not HTTP": (b"SSH-2.0-OpenSSH_9.2\r\n",),
    "lines without CR": (HEAD.replace(b"\r", b"") + b"Content-Length: 9\n\n" + PAGE,),
    "endless": (HEAD + b"\r\n", *(0.2, b"more ") * 200),
}
"""What a web server sends: bytes, pauses, and ``None`` to wait for ever; then it closes."""
SMTP: Final[dict[str, tuple[bytes | float | None, ...]]] = {
    "ok": (b"220 mail\r\n", b"250 mail\r\n", b"221 bye\r\n"),
    "several lines": (b"220-mail\r\n220 ready\r\n", b"250-mail\r\n250 ready\r\n", b"221 bye\r\n"),
    "no service": (b"554 no service\r\n", b"503 no\r\n", b"221 bye\r\n"),
    "no HELO": (b"220 mail\r\n", b"550 no\r\n", b"221 bye\r\n"),
    "no answer to QUIT": (b"220 mail\r\n", b"250 mail\r\n"),
    "silent": (None,),
    "closes": (),
    "not SMTP": (b"SSH-2.0-OpenSSH_9.2\r\n",),
    "slow": (PAUSE, b"220 mail\r\n", PAUSE, b"250 mail\r\n", PAUSE, b"221 bye\r\n"),
}
"""The replies of a mail server; after each one it reads a line."""
DATAGRAMS: Final = ("ok", "silent", "refuses")
TCP: Final = ("ok", "refuses", "closes")
DNS_ANSWERS: Final = ("ok", "no record", "server failure", "no such name", "silent", "refuses")
BEHAVIOURS: Final = {
    "HTTP": (*HTTP, "refuses", "resets", "resets in the body"),
    "SSL": (*HTTP, "refuses", "resets", "resets in the body", "no TLS"),
    "SMTP": (*SMTP, "refuses", "resets"),
    "TCP": TCP,
    "UDP": DATAGRAMS,
    "DNS": DNS_ANSWERS,
}


@final
class Server:
    """One real server."""

    def __init__(self, kind: str, address: str, tls: ssl.SSLContext | None) -> None:
        self.kind = kind
        self.behaviour = "refuses"
        self._where = (address, PORTS[kind])
        self._tls = tls
        self._server: asyncio.Server | None = None
        self._socket: socket.socket | None = None
        self._talks: set[asyncio.Task[None]] = set()

    async def behave(self, behaviour: str) -> None:
        """Behave so from now on, also towards clients that are connected."""
        self.behaviour = behaviour
        for talk in self._talks:
            talk.cancel()
        if self.kind in {"UDP", "DNS"}:
            self._listen_for_datagrams()
        elif behaviour == "refuses":
            if self._server is not None:
                self._server.close()
                self._server = None
        else:
            tls = None if behaviour in {"no TLS", "resets"} else self._tls
            if self._server is not None:
                self._server.close()
            self._server = await asyncio.start_server(
                self._serve, *self._where, ssl=tls, reuse_address=True, backlog=256
            )

    def _listen_for_datagrams(self) -> None:
        loop = asyncio.get_running_loop()
        if self._socket is not None:
            loop.remove_reader(self._socket)
            self._socket.close()
            self._socket = None
        if self.behaviour != "refuses":
            self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
            self._socket.setblocking(False)
            self._socket.bind(self._where)
            loop.add_reader(self._socket, self._answer, self._socket)

    def _answer(self, sock: socket.socket) -> None:
        data, peer = sock.recvfrom(4096)
        if self.behaviour == "silent":
            return
        if self.kind == "DNS":
            asked = DNS(data)
            code = {"server failure": 2, "no such name": 3}.get(self.behaviour, 0)
            record = None
            if self.behaviour == "ok":
                record = DNSRR(rrname=asked.qd.qname, type="A", rdata="192.0.2.7", ttl=60)
            data = bytes(DNS(id=asked.id, qr=1, rcode=code, qd=asked.qd, an=record))
        sock.sendto(data, peer)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._talks.add(task)
        try:
            with suppress(OSError, asyncio.IncompleteReadError):
                await self._talk(reader, writer)
        except asyncio.CancelledError:
            pass
        finally:
            self._talks.discard(task)
            writer.close()

    async def _talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.behaviour == "resets":
            _reset(writer)
        elif self.behaviour == "no TLS":
            writer.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        elif self.kind == "SMTP":
            await _say(SMTP[self.behaviour], reader, writer)
        elif self.kind != "TCP":
            await reader.readuntil(b"\r\n\r\n")
            if self.behaviour == "resets in the body":
                writer.write(HEAD + b"Content-Length: 99\r\n\r\n" + PAGE)
                await asyncio.sleep(0.1)
                _reset(writer)
            else:
                await _say(HTTP[self.behaviour], None, writer)


async def _say(
    parts: tuple[bytes | float | None, ...],
    reader: asyncio.StreamReader | None,
    writer: asyncio.StreamWriter,
) -> None:
    """Send *parts*; wait for a line from *reader* after each one."""
    for part in parts:
        if part is None:
            await asyncio.Event().wait()
        elif isinstance(part, float):
            await asyncio.sleep(part)
        else:
            writer.write(part)
            await writer.drain()
            if reader is not None:
                await reader.readline()


def _reset(writer: asyncio.StreamWriter) -> None:
    """Close the connection by a reset, unless the client has closed it."""
    if sock := writer.get_extra_info("socket"):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


async def main() -> None:
    """Run the servers of the file on the command line, ``{ADDRESS: KIND}``, with a certificate."""
    text, certificate = sys.argv[1:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)
    servers = {
        address: Server(kind, address, tls if kind == "SSL" else None)
        for address, kind in json.loads(Path(text).read_text()).items()  # noqa: ASYNC240 - at the start
    }
    reader = asyncio.StreamReader(limit=1 << 24)
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        for address, behaviour in json.loads(line).items():
            await servers[address].behave(behaviour)
        sys.stdout.write("\n")
        sys.stdout.flush()


if __name__ == "__main__":
    be_prompt()
    asyncio.run(main())
