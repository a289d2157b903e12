"""The virtual server of conf/first.conf in front of nginx, which restarts, fails, hangs or is full.

Each service has its own nginx on each server, so that all of them can run at the same time.
"""

import asyncio
import contextlib
import os
import re
import signal
import socket
import time
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from support.networks.flat_network import real_servers
from support.paths import ROOT
from support.traffic.dying_servers import Service, Visit, Visits
from support.waiting import until

from lvskeeper.lab.netns import inside

FIRST = (ROOT / "conf/first.conf").read_text()
CLIENT_TIMEOUT = 10.0
RESTART_DELAY = 0.3
"""Seconds from the end of nginx to the start of its successor."""
START_TIMEOUT = 120.0
NGINX = """
daemon off; user root; pid {folder}/pid; error_log stderr crit;
events {{ worker_connections 1024; }}
http {{
  access_log off; keepalive_timeout 1h;
  client_body_temp_path {folder}/t; proxy_temp_path {folder}/t; fastcgi_temp_path {folder}/t;
  uwsgi_temp_path {folder}/t; scgi_temp_path {folder}/t;
  limit_req_zone $server_port zone=all:32k rate={capacity}r/s;
  server {{
    listen {port};
    add_header X-Server {number};
    limit_req zone=all burst=511;
    if (-f {folder}/fails) {{ return 500; }}
    location = / {{ empty_gif; access_log {folder}/checks; }}
    location /page {{ empty_gif; }}
  }}
}}
"""
"""Above its capacity, requests wait in one queue, as they do for a program behind nginx."""


class Nginx:
    def __init__(self, space, folder, **settings):
        self._space, self._folder, self._port = space, folder, settings["port"]
        folder.mkdir(parents=True)
        (folder / "conf").write_text(NGINX.format(folder=folder, **settings))

    async def start(self):
        command = ["nginx", "-e", "stderr", "-c", str(self._folder / "conf")]
        self._process = await asyncio.to_thread(self._space.popen, command)
        await until(self._listens, limit=START_TIMEOUT)

    def _listens(self):
        with inside(self._space.name, socket.socket) as sock:
            return not sock.connect_ex(("127.0.0.1", self._port))

    async def restart(self):
        self._process.send_signal(signal.SIGQUIT)
        await until(lambda: self._process.poll() is not None, limit=START_TIMEOUT)
        await asyncio.sleep(RESTART_DELAY)
        await self.start()

    async def next_check(self):
        size = (log := self._folder / "checks").stat().st_size
        await until(lambda: log.stat().st_size > size, limit=START_TIMEOUT)

    def answer_500(self):
        (self._folder / "fails").touch()

    def hang(self):
        pid = self._process.pid
        os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), signal.SIGSTOP)


@dataclass
class WebService(Service):
    method: str = "FNAT"
    count: int = 2
    capacity: int = 100_000
    """Requests a second of each server."""
    file: str = field(default=FIRST, repr=False)

    @property
    def used(self):
        return self.addresses[: self.count]

    def text(self, more="redispatch"):
        """Return the block of the first configuration with its addresses; *more* is the keyword."""
        block = self.file[self.file.index("virtual_server ") :]
        head, server = re.match(r"(?s)(.*?)(    real_server .*?\n    }\n)", block).groups()
        head = head.replace("192.0.2.10 80", f"{self.vip} {self.port}").replace("redispatch", more)
        if self.method == "NAT":
            head = head.replace("FNAT", "NAT").replace("laddr_group_name lips", "")
            # keepalived refuses `retry 0` in a virtual server, and accepts it in a check.
            head, server = head.replace("retry 0", ""), server.replace("url {", "retry 0\nurl {")
        servers = (server.replace("192.0.2.21 80", f"{at} {self.port}") for at in self.used)
        return f"{head}{''.join(servers)}}}\n"

    async def start(self, lab, folder):
        settings = {"port": self.port, "capacity": self.capacity}
        self.servers = [
            Nginx(space, folder / f"{self.port}-{number}", number=number, **settings)
            for number, space in enumerate(real_servers(lab)[: self.count], 1)
        ]
        for server in self.servers:
            await server.start()

    async def ask(self, sock):
        """Return the number of the server that answers on *sock*; 0 for an error."""
        sock.send(b"GET /page HTTP/1.1\r\nHost: web\r\n\r\n")
        answer = await asyncio.get_running_loop().sock_recv(sock, 4096)
        return int(found[1]) if (found := re.search(rb"X-Server: (\d)", answer)) else 0

    async def visit(self):
        began = time.monotonic()
        try:
            async with asyncio.timeout(CLIENT_TIMEOUT):
                return await super().visit()
        except TimeoutError:
            return Visit(time.monotonic() - began, 0, "timeout")

    async def keep_connection(self, delay, end):
        """Send a request each second until *end*, and return how many fail."""
        failed = 0
        await asyncio.sleep(delay)
        while time.monotonic() < end:
            with contextlib.suppress(OSError), await self._in_time(self.connect()) as sock:
                while await self._in_time(self.ask(sock)):
                    await asyncio.sleep(1)
                    if time.monotonic() >= end:
                        return failed
            failed += 1
            await asyncio.sleep(1)
        return failed

    _in_time = staticmethod(partial(asyncio.wait_for, timeout=CLIENT_TIMEOUT))

    async def visits_in_restarts(self, pause, rate):
        """Return the visits while the servers restart one by one, with *pause* between them."""

        async def restart():
            for server in self.servers:
                await server.restart()
                await asyncio.sleep(pause)

        restarting, tasks = asyncio.create_task(restart()), []
        while not restarting.done():
            tasks.append(asyncio.create_task(self.visit()))
            await asyncio.sleep(1 / rate)
        await restarting
        return Visits(await asyncio.gather(*tasks))
