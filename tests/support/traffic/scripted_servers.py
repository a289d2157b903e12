"""Real servers whose clients say what they shall do, and a web server for checks in one."""

import contextlib
import selectors
import socket
import struct
import threading

from lvskeeper.lab.netns import inside

PAGE = b"HTTP/1.0 200 OK\r\nContent-Length: 64\r\n\r\n" + bytes(64)
ASK, CLOSE, RESET, WEB = b"?", b"q", b"r", b"GET / HTTP/1.0\r\n\r\n"
"""Requests. The answer to the first is the server's name; the last gets a page and a FIN.

`get 1000` asks for so many bytes.
"""
PROXY_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"


class ScriptedServers:
    """One thread serves all sockets, as long as the context lasts."""

    def __init__(self):
        self._ready = selectors.DefaultSelector()
        self.datagram_sockets = {}
        """By address and port."""
        self.last_peer = None
        """The source of the last datagram."""

    def listen(self, host, address, port, kind=socket.SOCK_STREAM):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sock = inside(host.name, lambda: socket.socket(family, kind))
        sock.bind((address, port))
        if kind == socket.SOCK_STREAM:
            sock.listen(1024)
        else:
            self.datagram_sockets[address, port] = sock
        act = self._accept if kind == socket.SOCK_STREAM else self._answer_datagram
        self._ready.register(sock, selectors.EVENT_READ, (act, address.encode()))

    def __enter__(self):
        self._stop, stopped = socket.socketpair()
        self._ready.register(stopped, selectors.EVENT_READ)
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.close()
        self._thread.join()
        for key in [*self._ready.get_map().values()]:
            key.fileobj.close()
        self._ready.close()

    def _serve(self):
        while True:
            for key, _ in self._ready.select():
                if key.data is None:
                    return
                act, name = key.data
                with contextlib.suppress(OSError):
                    act(key.fileobj, name)

    def _accept(self, listener, name):
        self._ready.register(listener.accept()[0], selectors.EVENT_READ, (self._answer, name))

    def _answer_datagram(self, sock, name):
        self.last_peer = sock.recvfrom(100)[1]
        sock.sendto(name, self.last_peer)

    def _answer(self, sock, name):
        request = b""
        with contextlib.suppress(OSError):
            request = sock.recv(1 << 16)
        if request.startswith(PROXY_SIGNATURE) and not (request := request[16 + request[15] :]):
            return
        if request.startswith(WEB[:4]):
            sock.send(PAGE)
        elif request.startswith(b"get "):
            sock.sendall(bytes(int(request[4:])))
            return
        elif request == RESET:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif request not in {b"", CLOSE}:
            if request.endswith(ASK):  # all else is an upload
                sock.send(name)
            return
        self._ready.unregister(sock)
        sock.close()


def talk(sock, request=ASK):
    """Return the answer to *request*, or the name of the error."""
    try:
        sock.sendall(request)
        return sock.recv(200).decode() or "closed"
    except OSError as error:
        return type(error).__name__
