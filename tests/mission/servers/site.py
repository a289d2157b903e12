"""A new network with one program on its director, and the real servers of some services."""

import asyncio
import contextlib
import signal
import socket
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from mission.servers.clients import ADDRESSES, Clients
from mission.servers.services import Pool, haproxy_text, keepalived_text
from support.keepalived.program import pid_files
from support.networks.flat_network import flat_network, real_servers, server_address
from support.traffic.dying_servers import RealServer
from support.waiting import LIMIT

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside

SHARED = 3
"""Machines that all services use: two real servers and the sorry server."""


class Server(RealServer):
    """A server program, which answers UDP too."""

    def __init__(self, lab, number, port):
        self._lab, self._datagrams, self._checked = lab, None, asyncio.Event()
        super().__init__(real_servers(lab)[number - 1], number, server_address(number), port)

    async def next_check(self):
        """Return the time of the next check that passes."""
        self._checked.clear()
        try:
            await asyncio.wait_for(self._checked.wait(), LIMIT)
        except TimeoutError:
            raise AssertionError(f"no check reaches {self.address}:{self.port}") from None
        return time.monotonic()

    def recover(self):
        super().recover()
        self._datagrams = inside(self.space.name, partial(socket.socket, type=socket.SOCK_DGRAM))
        self._datagrams.bind((self.address, self.port))
        self._open.add(self._datagrams)
        self._loop.add_reader(self._datagrams, self._answer_datagram)

    def crash(self):
        """End the program: its kernel closes the open connections, and refuses new ones."""
        self.fail("refuses")
        self.close()

    async def power_off(self):
        await asyncio.to_thread(self._lab.cut, 1 + self.number, seen=False)

    async def power_on(self):
        await asyncio.to_thread(self._lab.mend, 1 + self.number)

    def _answer_datagram(self):
        self._datagrams.sendto(b"%d" % self.number, self._datagrams.recvfrom(100)[1])

    def _read(self, sock, received):
        before = self.checks
        super()._read(sock, received)
        if self.checks > before:
            self._checked.set()


class Cell:
    """One service with its servers and clients.

    The incident hits a machine that only this service uses, so it can follow this service's checks.
    """

    def __init__(self, lab, service, position):
        self.service, self.clients = service, Clients(service)
        numbers = (*range(1, SHARED + 1), SHARED + 1 + position)
        self.servers = [Server(lab, number, service.port) for number in numbers]
        *self.others, self.sorry, self.victim = self.servers

    def pool(self, *, with_victim, added=False):
        real = [server.address for server in (*self.others, *[self.victim] * with_victim)]
        return Pool(self.service, real, self.sorry.address, self.victim.address * added)


class Director:
    """Runs one of the three programs. Only lvskeeper's virtual servers get the lines *more*."""

    def __init__(self, space, program, folder, more):
        self._space, self._program, self._folder = space, program, folder
        self._file = folder / "director.conf"
        self._text = {
            "keepalived": keepalived_text,
            "HAProxy": haproxy_text,
            "lvskeeper": partial(keepalived_text, more=more),
        }[program]
        self.daemon = Daemon(space, self._file, folder / "run")
        self.daemon.options.extend(["--log-level", "info"])
        self._process = None

    def start(self, pools):
        self._file.write_text(self._text(pools))
        if self._program == "lvskeeper":
            self.daemon.start(wait=False)
            return
        command = ["haproxy", "-W", "-db"]
        if self._program == "keepalived":
            command = ["keepalived", "-n", "-C", "--no-syslog", *pid_files(self._folder)]
        self._process = self._space.popen(
            [*command, "-f", str(self._file)], stderr=subprocess.DEVNULL
        )

    def reload(self, pools):
        self._file.write_text(self._text(pools))
        if self._program == "lvskeeper":
            self.daemon.reload()
        else:
            number = signal.SIGUSR2 if self._program == "HAProxy" else signal.SIGHUP
            self._process.send_signal(number)


def play(incident, program, services, *, shift=0.0, more=()):
    """Return the figures of each of *services*. The requests come *shift* seconds later."""

    async def run():
        with contextlib.ExitStack() as stack:
            cells = [Cell(lab, service, position) for position, service in enumerate(services)]
            for server in (server for cell in cells for server in cell.servers):
                stack.callback(server.close)
            await incident(director, cells, shift)
        return {cell.service: cell.clients.figures for cell in cells}

    with tempfile.TemporaryDirectory() as folder, flat_network(SHARED + len(services)) as lab:
        lab.client.ip(*(f"addr add {address}/24 dev eth0" for address in ADDRESSES))
        director = Director(lab.director, program, Path(folder), more)
        with director.daemon:
            try:
                figures = inside(lab.client.name, lambda: asyncio.run(run()))
            except Exception as error:
                error.add_note(f"{program}, {incident.__name__}\n{director.daemon.noise}")
                error.add_note(str(director.daemon.events("reload_refused")))
                raise
            assert not director.daemon.events("role_died"), director.daemon.noise
            return figures
