"""Real servers and clients that exchange checked data of any size, over TCP and UDP.

A TCP server greets with its number. Each request then names its own size, the size of the response
and a delay. A UDP server returns each datagram behind its number.
"""

import asyncio
import contextlib
import socket
import struct
import threading
from functools import partial

from support.networks.fullnat_net import namespace
from support.traffic.single_requests import family_of

from lvskeeper.lab.topology import real_server

PORT = 8090
"""Of the real servers."""
MOST = 1 << 20
"""Bytes of a request or a response."""
_HEAD = struct.Struct("!IIf")
_PATTERN = bytes(range(251)) * (MOST // 251 + 1)


class Servers:
    """Serves the *ports* of all real servers in a thread; as a context manager it stops that."""

    def __init__(self, spaces, ports=(PORT,)):
        self._spaces, self._ports = spaces, ports
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._listening, self._datagrams, self._clients = {}, [], set()

    def __enter__(self):
        self._thread.start()
        for number in range(1, len(self._spaces) + 1):
            for port in self._ports:
                self.listen(number, port)
            self._call(self._answer_datagrams(number))
        return self

    def __exit__(self, *_):
        self._call(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def listen(self, number, port):
        """Let a server accept connections at *port*."""
        with namespace(self._spaces[number - 1].name):
            sock = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
        server = asyncio.start_server(partial(self.serve, number), sock=sock)
        self._listening[number, port] = self._call(server)

    def refuse(self, number, port):
        """Undo :meth:`listen`; open connections go on."""
        self._loop.call_soon_threadsafe(self._listening.pop((number, port)).close)

    def _call(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _close(self):
        for one in (*self._listening.values(), *self._datagrams):
            one.close()
        for task in self._clients:
            task.cancel()
        await asyncio.gather(*self._clients, return_exceptions=True)
        await asyncio.sleep(0)

    async def _answer_datagrams(self, number):
        class Echo(asyncio.DatagramProtocol):
            def connection_made(self, transport):
                self.transport = transport

            def datagram_received(self, data, address):
                self.transport.sendto(bytes([number]) + data, address)

        for address in real_server(number):
            with namespace(self._spaces[number - 1].name):
                sock = socket.socket(family_of(address), socket.SOCK_DGRAM)
            sock.bind((address, PORT))
            transport, _ = await self._loop.create_datagram_endpoint(Echo, sock=sock)
            self._datagrams.append(transport)

    async def serve(self, number, reader, writer):
        self._clients.add(task := asyncio.current_task())
        task.add_done_callback(self._clients.discard)
        # Clients that a director has reset leave without a word.
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        with (
            contextlib.suppress(OSError, EOFError, asyncio.CancelledError),
            contextlib.closing(writer),
        ):
            writer.write(bytes([number]))
            while True:
                up, down, delay = _HEAD.unpack(await reader.readexactly(_HEAD.size))
                if up > MOST or await reader.readexactly(up) != _PATTERN[:up]:
                    return
                if delay:
                    await asyncio.sleep(delay)
                writer.write(_PATTERN[:down])


class _Client:
    kind = socket.SOCK_STREAM

    def __init__(self, space, vip, port, source=""):
        with namespace(space.name):
            self.socket = socket.socket(family_of(vip), self.kind)
        self.socket.setblocking(False)
        self.socket.bind((source, 0))
        self._place, self._loop = (vip, port), asyncio.get_running_loop()
        self.server = 0
        """The number of its real server."""

    def close(self, *, reset=False):
        if reset:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.close()


class Stream(_Client):
    """A TCP client."""

    async def open(self):
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await self._loop.sock_connect(self.socket, self._place)
        (self.server,) = await self._receive(1)

    async def exchange(self, up=20, down=20, delay=0.0):
        await self._loop.sock_sendall(self.socket, _HEAD.pack(up, down, delay) + _PATTERN[:up])
        assert await self._receive(down) == _PATTERN[:down]

    async def _receive(self, size):
        found = b""
        while len(found) < size:
            if not (more := await self._loop.sock_recv(self.socket, size - len(found))):
                raise ConnectionAbortedError("the server has closed the connection")
            found += more
        return found


class Datagrams(_Client):
    """A UDP client, which repeats its request each second."""

    kind = socket.SOCK_DGRAM
    _sent = 0

    async def open(self):
        self.socket.connect(self._place)
        await self.exchange()

    async def exchange(self, up=20, down=20, delay=0.0):
        """The response is as long as the request, which may have up to three fragments."""
        await asyncio.sleep(delay)
        self._sent += 1
        request = self._sent.to_bytes(4) + _PATTERN[: min(up, down, 4000)]
        while True:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(1):
                    with contextlib.suppress(ConnectionRefusedError):
                        self.socket.send(request)
                    self.server = await self._response(request)
                    return

    async def _response(self, request):
        while True:
            with contextlib.suppress(ConnectionRefusedError):
                response = await self._loop.sock_recv(self.socket, 5000)
                if response[1:5] == request[:4]:
                    assert response[1:] == request
                    return response[0]
