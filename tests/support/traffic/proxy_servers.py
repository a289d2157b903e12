"""nginx and HAProxy that expect PROXY headers, and clients that check each address and byte."""

import contextlib
import itertools
import math
import random
import socket
import subprocess
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from support.waiting import wait_until

from lvskeeper.lab.netns import Namespace, inside

NGINX, HAPROXY, COOKIES, GREETER, TLS, PLAIN = 8180, 8181, 8182, 8183, 8184, 8190
"""Ports of the real server. All but the last expect the header; only `GREETER` speaks first."""
WAIT_TIMEOUT: Final = 120.0
POOL: Final = random.Random(1).randbytes(1 << 18)
_PUTS: Final = itertools.count()
"""Numbers the uploads: each has its own name, and the same size in every run."""

_NGINX: Final = """\
user root; daemon off; master_process off; pid {folder}/pid; error_log {folder}/error.log;
events {{ worker_connections 2048; }}
http {{
  access_log off; root {folder}; dav_methods PUT; client_body_temp_path {folder}/body;
  proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  client_header_timeout 120s; client_body_timeout 120s;
  server {{
    listen [::]:8180 ipv6only=off proxy_protocol;
    listen [::]:8182 ipv6only=off proxy_protocol;
    listen [::]:8184 ipv6only=off proxy_protocol ssl;
    ssl_certificate {folder}/tls.pem; ssl_certificate_key {folder}/tls.pem;
    add_header X-Ends "$proxy_protocol_addr $proxy_protocol_port $proxy_protocol_server_addr $proxy_protocol_server_port";
  }}
  server {{ listen [::]:8190 ipv6only=off; }}
}}
"""  # noqa: E501 - one value of nginx
_HAPROXY: Final = """\
global
  maxconn 500
  nbthread 1
defaults
  timeout connect 120s
  timeout client 120s
  timeout server 120s
listen web
  mode http
  bind :8181,[::]:8181 v6only accept-proxy tfo
  http-response set-header X-Ends "%ci %cp %fi %fp"
  server nginx 127.0.0.1:8190
listen greeter
  bind :8183,[::]:8183 v6only accept-proxy
  server python 127.0.0.1:8191 send-proxy
"""


def _greet(listener: socket.socket) -> None:
    """Send each client the line with its address that HAProxy has sent."""
    with contextlib.suppress(OSError):
        while True:
            with listener.accept()[0] as client, contextlib.suppress(ConnectionError):
                client.sendall(client.recv(200))


@contextlib.contextmanager
def proxy_servers(host: Namespace, folder: Path) -> Iterator[None]:
    """Run the servers in *host*, until it is removed. They store what clients put in *folder*."""
    folder.mkdir()
    (folder / "index.html").write_text("well")
    (folder / "nginx.conf").write_text(_NGINX.format(folder=folder))
    (folder / "haproxy.cfg").write_text(_HAPROXY)
    words = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=rs"
    files = ["-keyout", folder / "tls.pem", "-out", folder / "tls.pem"]
    subprocess.run([*words.split(), *files], check=True, capture_output=True)
    host.popen(["nginx", "-p", str(folder), "-e", "error.log", "-c", "nginx.conf"])
    host.popen(["haproxy", "-db", "-q", "-f", str(folder / "haproxy.cfg")])
    with inside(host.name, partial(socket.create_server, ("127.0.0.1", 8191))) as listener:
        threading.Thread(target=_greet, args=(listener,), daemon=True).start()
        wait_until(
            lambda: all(f":{port} " in host.run(["ss", "-tln"]).stdout for port in (TLS, GREETER)),
            "the servers do not listen", limit=WAIT_TIMEOUT, pause=0.2,
        )  # fmt: skip
        yield
        listener.shutdown(socket.SHUT_RDWR)


def ends_of(client: socket.socket) -> list[str]:
    return [str(one) for one in (*client.getsockname()[:2], *client.getpeername()[:2])]


def put(client: socket.socket, folder: Path, most: int = 100) -> None:
    """Store up to *most* bytes; the server must have these, and the right addresses."""
    number = next(_PUTS)
    size = round(math.exp(random.Random(number).uniform(0, math.log(most))))
    name, body = f"{number:016x}", POOL[-size:]
    head = f"PUT /{name} HTTP/1.1\r\nHost: laboratory\r\nContent-Length: {size}\r\n\r\n"
    client.sendall(head.encode() + body)
    reply = b""
    while b"\r\n\r\n" not in reply:
        reply += (data := client.recv(1000))
        assert data, reply
    assert f"x-ends: {' '.join(ends_of(client))}\r\n" in reply.decode().lower(), reply
    assert (folder / name).read_bytes() == body
    (folder / name).unlink()


def read_greeting(client: socket.socket) -> None:
    """The greeting must have the right addresses."""
    _, _, source, target, source_port, target_port = client.recv(200).decode().split()
    assert [source, source_port, target, target_port] == ends_of(client)
