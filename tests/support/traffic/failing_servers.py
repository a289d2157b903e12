"""A server for each kind of probe: ``python -m support.traffic.failing_servers FOLDER``.

All addresses answer. The word in ``FOLDER/fault`` makes them fail: hang, close or garble.
"""

import asyncio
import contextlib
import socket
import ssl
import sys
from pathlib import Path

HTTP, TLS, SMTP, ECHO, AGENT, DNS = 80, 443, 25, 7, 9777, 53
FAULTS = ("close", "hang", "garble")


async def http(reader, writer, fault):
    while True:
        request = await reader.readuntil(b"\r\n\r\n")
        status = b"500 No" if fault() else b"200 OK"
        writer.write(b"HTTP/1.1 %s\r\nContent-Length: 4\r\n\r\nwell" % status)
        if b"HTTP/1.0" in request:
            return


async def smtp(reader, writer, fault):
    writer.write(b"554 no\r\n" if fault() else b"220 here\r\n")
    while line := await reader.readline():
        writer.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")


async def echo(reader, writer, fault):
    data = await reader.read(100)
    writer.write(b"?" if fault() else data)


async def agent(_reader, writer, fault):
    writer.write(b"down\n" if fault() else b"up 80%\n")


def name_server(query):
    record = bytes.fromhex("c00c 0001 0001 00000001 0004 c0000201")
    question = query[12 : query.index(0, 12) + 5]
    return query[:2] + bytes.fromhex("8180 0001 0001 0000 0000") + question + record


async def serve(folder):
    fault = (folder / "fault").read_text

    def handler(talk):
        async def handle(reader, writer):
            with contextlib.suppress(OSError, EOFError), contextlib.closing(writer):
                if fault() == "hang":
                    await reader.read()
                elif fault() != "close":
                    await talk(reader, writer, fault)

        return handle

    def answer(sock, reply):
        data, client = sock.recvfrom(512)
        if fault() in {"", "garble"}:
            sock.sendto(b"?" if fault() else reply(data), client)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "server.pem", folder / "server.key")
    for port, talk in ((HTTP, http), (TLS, http), (SMTP, smtp), (ECHO, echo), (AGENT, agent)):
        tls = context if port == TLS else None
        await asyncio.start_server(handler(talk), port=port, ssl=tls, backlog=1024)
    for port, reply in ((ECHO, bytes), (DNS, name_server)):
        sock = socket.socket(type=socket.SOCK_DGRAM)
        sock.bind(("127.0.0.1", port))
        asyncio.get_running_loop().add_reader(sock, answer, sock, reply)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(serve(Path(sys.argv[1])))
