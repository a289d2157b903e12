"""Benchmark of a real server that fails and returns, as 80 clients see it. It needs ip_vs.

Three services, with NAT, FULLNAT and DR, have three servers each, and ``wlc``. A client connects,
asks, asks again two seconds later, closes, and rests for two seconds. After an error it comes back
half a second later. The first server of each service fails just after one of its checks.
"""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from threading import Thread
from typing import Final, NamedTuple

from support.keepalived.program import pid_files
from support.networks.flat_network import LIPS, flat_network, real_servers, server_address
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.topology import VIPS4, Laboratory

CLIENTS: Final = 80
PAUSE: Final = 2.0
AFTER_ERROR: Final = 0.5
WAIT_TIMEOUT: Final = 20.0
"""Seconds after which a client gives up."""
SLOW_START: Final = 20
WINDOW: Final = 40
"""How many new connections count for the share of a returning server: two seconds' worth."""
OPTIONS: Final = f"on_server_down reset\nslow_start {SLOW_START}\n"
NGINX: Final = """\
user root; daemon off; master_process off; pid {folder}/pid; error_log {folder}/error.log;
events {{ worker_connections 2048; }}
http {{
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .;
  scgi_temp_path .;
  server {{
    listen {port} backlog=1024;
    location / {{ return 200 '{name}.'; }}
    location /check {{ access_log {folder}/checks; return 200; }}
  }}
}}
"""


class Service(NamedTuple):
    """A virtual server; each has its own port, and its own addresses on the servers."""

    kind: str
    alias: int

    @property
    def port(self) -> int:
        return 80 + self.alias

    def text(self, more: str) -> str:
        check = "HTTP_GET {\nurl {\npath /check\n}\nconnect_timeout 3\n}\n"
        servers = "".join(
            f"real_server {server_address(number, self.alias)} {self.port} {{\n{check}}}\n"
            for number in (1, 2, 3)
        )
        more += "laddr_group_name lips\n" if self.kind == "FNAT" else ""
        return (
            f"virtual_server {VIPS4[self.alias]} {self.port} {{\nprotocol TCP\nlb_algo wlc\n"
            f"lb_kind {self.kind}\ndelay_loop 6\nretry 1\ndelay_before_retry 1\n{more}{servers}}}\n"
        )


SERVICES: Final = (Service("NAT", 0), Service("FNAT", 1), Service("DR", 2))


class WebServer:
    """An nginx of one service."""

    def __init__(self, space: Namespace, name: str, port: int, folder: Path) -> None:
        self._space, self._port, self._folder = space, port, folder / f"{name}-{port}"
        self._folder.mkdir()
        (self._folder / "conf").write_text(NGINX.format(folder=self._folder, port=port, name=name))
        self._start()

    def _start(self) -> None:
        files = ["-p", str(self._folder), "-e", "error.log", "-c", "conf"]
        self._process = self._space.popen(["nginx", *files])

    def _nft(self, text: str) -> None:
        self._space.run(["nft", "-f", "-"], input_text=text)

    def checks(self) -> int:
        return (self._folder / "checks").stat().st_size

    @contextlib.contextmanager
    def failing(self, how: str) -> Iterator[None]:
        """Let it fail meanwhile."""
        table = f"table inet silent{self._port}"
        if how == "refuses":
            self._process.kill()
        elif how == "hangs":
            self._process.send_signal(signal.SIGSTOP)
        else:
            chain = f"type filter hook input priority 0; tcp dport {self._port} drop;"
            self._nft(f"{table} {{ chain input {{ {chain} }}; }}")
        yield
        self._process.kill()
        self._process.wait()
        self._start()
        if how == "stops":
            self._nft(f"delete {table}")


@dataclass
class Clients:
    """The clients of one service, and what happened to them."""

    service: Service
    servers: list[str] = field(default_factory=list)
    """The server of each new connection."""
    errors: list[int] = field(default_factory=list)
    """The client of each."""
    longest: float = 0.0
    """Seconds from a request to its answer, with all errors in between."""
    waiting: dict[int, float] = field(default_factory=dict)
    """By client: when it began to ask."""
    late: float = 0.0
    """The longest time in seconds that a client overslept; it shows how busy the machine was."""
    ended: bool = False

    def run(self, number: int) -> None:
        """Be one client, in a thread: asyncio would keep an emulated machine too busy."""
        # Threads that share the interpreter cost less on one processor, and leave the rest free.
        os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
        time.sleep(number * 2 * PAUSE / CLIENTS)
        while not self.ended:
            try:
                self._visit(number)
            except OSError:
                self.errors.append(number)
                self._rest(AFTER_ERROR)
            else:
                self._rest(PAUSE)

    def _rest(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        time.sleep(seconds)
        self.late = max(self.late, time.monotonic() - end)

    def _visit(self, number: int) -> None:
        self.waiting.setdefault(number, time.monotonic())
        with socket.socket() as connection:
            connection.settimeout(WAIT_TIMEOUT)
            connection.connect((VIPS4[self.service.alias], self.service.port))
            self.servers.append(self._ask(number, connection))
            self._rest(PAUSE)
            self._ask(number, connection)

    def _ask(self, number: int, connection: socket.socket) -> str:
        began = self.waiting.setdefault(number, time.monotonic())
        connection.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
        if not (page := connection.recv(1000)):
            raise ConnectionResetError
        del self.waiting[number]
        self.longest = max(self.longest, time.monotonic() - began)
        return page[-4:-1].decode()

    def calm(self) -> bool:
        """Return whether no client has waited for more than a second."""
        return all(time.monotonic() - began < 1 for began in [*self.waiting.values()])

    def greatest_share(self, server: str) -> float:
        starts = range(len(self.servers) - WINDOW)
        return max(self.servers[at : at + WINDOW].count(server) for at in starts) / WINDOW


def next_check(server: WebServer) -> None:
    before = server.checks()
    wait_until(lambda: server.checks() > before, "no check", limit=60, pause=0.1)


def measure(service: Service, server: WebServer, ramp: float) -> dict[str, str]:
    """Let *server* fail in each way; return the cells of the table by row.

    It takes *ramp* seconds until it has its whole share again.
    """
    clients = Clients(service)
    threads = [Thread(target=clients.run, args=(one,), daemon=True) for one in range(CLIENTS)]
    for thread in threads:
        thread.start()
    time.sleep(3 * PAUSE)
    cells, shares = {}, []
    for how in ("refuses", "stops", "hangs"):
        next_check(server)
        time.sleep(0.4)
        clients.errors, clients.longest = [], 0.0
        with server.failing(how):
            time.sleep(15)  # until the checks have decided
            wait_until(clients.calm, "clients still wait", limit=90, pause=0.5)
            cells[how] = f"{len(set(clients.errors))}, {clients.longest:.1f} s"
            print(f"     {service.kind}, {how}: {cells[how]}", file=sys.stderr, flush=True)
            clients.servers = []
        wait_until(lambda: "rs1" in clients.servers, "it does not return", limit=60, pause=0.5)
        time.sleep(ramp + 2 * PAUSE)
        shares.append(clients.greatest_share("rs1"))
        print(f"     {service.kind}, returns: {shares[-1]:.0%}", file=sys.stderr, flush=True)
    clients.ended = True
    for thread in threads:
        thread.join()
    return cells | {"returns": f"{max(shares):.0%}", "overslept": f"{clients.late:.1f} s"}


@contextlib.contextmanager
def director(lab: Laboratory, who: str, services: list[Service], folder: Path) -> Iterator[None]:
    file = folder / "director.conf"
    text = "".join(one.text(OPTIONS if "options" in who else "") for one in services)
    if who == "keepalived":
        file.write_text(text)
        command = ["keepalived", "-n", "-C", "--no-syslog", "-f", str(file), *pid_files(folder)]
        lab.director.popen(command, stderr=subprocess.DEVNULL)
        table = partial(lab.director.run, ["ipvsadm", "-Sn"])
        wait_until(
            lambda: table().stdout.count(" -r ") == 3 * len(services),
            lambda: table().stdout, limit=60, pause=0.5,
        )  # fmt: skip
        yield
    else:
        file.write_text(LIPS + text)
        with Daemon(lab.director, file, folder / "run") as daemon:
            daemon.start()
            yield


def column(who: str) -> dict[Service, dict[str, str]]:
    """Measure all services that *who* can serve, one at a time: the clients share its machine."""
    services = [one for one in SERVICES if who != "keepalived" or one.kind != "FNAT"]
    with tempfile.TemporaryDirectory() as name, flat_network(3) as lab:
        folder = Path(name)
        first, *_ = [
            [WebServer(space, f"rs{number}", one.port, folder) for one in services]
            for number, space in enumerate(real_servers(lab), 1)
        ]

        def measure_all() -> list[dict[str, str]]:
            ramp = SLOW_START if "options" in who else 0
            return [measure(*pair, ramp) for pair in zip(services, first, strict=True)]

        with director(lab, who, services, folder):
            found = inside(lab.client.name, measure_all)
    return dict(zip(services, found, strict=True))


def main() -> None:
    """Print the table."""
    columns = {who: column(who) for who in ("keepalived", "lvskeeper", "with the options")}
    print(f"     clients of {CLIENTS} with an error, longest wait; share of a server that returns")
    print("overslept: the longest delay of a client after a pause; such delays add to waits")
    print(f"     {'':16}" + "".join(f"{who:>18}" for who in columns))
    for service in SERVICES:
        for row in ("refuses", "stops", "hangs", "returns", "overslept"):
            cells = (found.get(service, {}).get(row, "-") for found in columns.values())
            print(f"     {service.kind:6}{row:10}" + "".join(f"{cell:>18}" for cell in cells))


if __name__ == "__main__":
    main()
