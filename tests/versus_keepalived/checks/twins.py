"""Runs keepalived and lvskeeper on the same real servers, and compares their tables."""

import json
import select
import signal
import subprocess
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Final, final

from support.keepalived.config_dump import library
from support.keepalived.program import pid_files
from support.paths import TESTS
from support.traffic.http_servers import certificates

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace
from versus_keepalived.checks import farm, lvskeeper_table
from versus_keepalived.checks.explained import is_explained
from versus_keepalived.checks.prompt import ENDING, prompt
from versus_keepalived.checks.services import DELAY_LOOP, LOCAL, TIMEOUT, Maker, Service, Site

SETTLING: Final = 2 * (TIMEOUT + 1) + 2 * DELAY_LOOP + 3 * farm.PAUSE
"""Seconds after which every check must have noticed a change: with a retry, and a slow answer."""
WAIT_TIMEOUT: Final = 15.0
"""Seconds more that a busy machine may take."""

PATH: Final = {"PYTHONPATH": str(TESTS)}

type Table = dict[str, dict[str, int]]
"""The weight of each real server, by virtual server."""


@final
@dataclass(frozen=True)
class Difference:
    """A virtual server whose real servers differ."""

    service: Service
    behaviours: dict[str, list[str]]
    """All behaviours of each real server so far."""
    keepalived: dict[str, int]
    lvskeeper: dict[str, int]

    @property
    def explained(self) -> bool:
        """Whether the documentation explains it."""
        earlier = self.service.has_hysteresis
        return self.service.is_weightless or any(
            is_explained(
                self.service.servers[address], behaviours[:number], self.service.text_of(address)
            )
            for address, behaviours in self.behaviours.items()
            for number in range(1 if earlier else len(behaviours), len(behaviours) + 1)
        )

    def __str__(self) -> str:
        return (
            f"{self.service.text}behaviour  {self.behaviours}\n"
            f"keepalived {self.keepalived}\nlvskeeper  {self.lvskeeper}\n"
        )


@final
class Twins:
    """Both programs, and the real servers."""

    def __init__(self, space: Namespace, site: Site, maker: Maker, stack: ExitStack) -> None:
        self._space: Final = space
        self._site: Final = site
        self._maker: Final = maker
        self._record: Final = site.folder / "record"
        self._behaviours: dict[str, list[str]] = {address: [] for address in site.kinds}
        self._changes = 0
        self.lvskeeper: Table = {}
        files = [f"{site.folder}/kinds.json", f"{site.folder}/both.pem"]
        self._farm = space.popen(
            [*ENDING, *module(farm), *files],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=PATH,
        )  # fmt: skip
        stack.callback(_end, self._farm)
        self.change(all_well=True)
        log = stack.enter_context((site.folder / "keepalived.log").open("w"))
        self._keepalived = space.popen(
            [*prompt(), "keepalived", "-n", "-C", "-l", "-f", str(site.config),
             *pid_files(site.folder)],
            stdout=log, stderr=subprocess.STDOUT,
            env={"LD_PRELOAD": str(site.folder / "no_ipvs.so"), "IPVS_RECORD": str(self._record)},
        )  # fmt: skip
        stack.callback(_end, self._keepalived)
        self._director = space.popen(
            [*ENDING, *module(lvskeeper_table), str(site.config)],
            stdout=subprocess.PIPE,
            env=PATH,
        )
        stack.callback(_end, self._director)
        # Its imports have no real-time priority, and can take a minute beside other jobs
        select.select([self._director.stdout], [], [])
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self._director.stdout is not None
        for line in self._director.stdout:
            service, servers = json.loads(line)
            self.lvskeeper[service] = servers

    def change(self, *, all_well: bool = False) -> None:
        """Let the real servers choose another behaviour, or be well."""
        orders, routes = {}, []
        self._changes += 1
        unchanged = {
            server for service in self._site.services for server in service.unchanged(self._changes)
        }
        for address, kind in self._site.kinds.items():
            behaviour = LOCAL[kind][0] if kind in LOCAL else "ok"
            if not all_well:
                behaviour = self._maker.behaviour(kind)
                if address in unchanged:
                    behaviour = self._behaviours[address][-1]
            self._behaviours[address].append(behaviour)
            if kind == "PING":
                way = "local" if behaviour == "ok" else behaviour
                device = "dev lo" if behaviour == "ok" else ""
                routes.append(f"route replace {way} {address}/32 table local {device}")
            elif kind in LOCAL:
                self._site.set_number(address, behaviour)
            else:
                orders[address] = behaviour
        if routes:
            self._space.ip(*routes)
        assert self._farm.stdin is not None
        assert self._farm.stdout is not None
        self._farm.stdin.write(json.dumps(orders) + "\n")
        self._farm.stdin.flush()
        assert self._farm.stdout.readline() == "\n", "the real servers have ended"

    def compare(self) -> list[Difference]:
        """Return the differences that remain once both have noticed the last change.

        It waits only for those that the documentation does not explain.
        """
        time.sleep(SETTLING)
        deadline = time.monotonic() + WAIT_TIMEOUT
        while True:
            found = self._differences()
            if all(one.explained for one in found) or time.monotonic() > deadline:
                return found
            time.sleep(0.5)

    def _differences(self) -> list[Difference]:
        assert self._keepalived.poll() is None, "keepalived has ended"
        assert self._director.poll() is None, "lvskeeper has ended"
        theirs = read_record(self._record)
        return [
            Difference(
                service,
                {address: self._behaviours[address] for address in service.servers},
                theirs[service.endpoint],
                self.lvskeeper.get(service.endpoint, {}),
            )
            for service in self._site.services
            if theirs[service.endpoint] != self.lvskeeper.get(service.endpoint)
        ]


def read_record(file: Path) -> Table:
    """Return the table that keepalived has made, from its commands."""
    table: Table = defaultdict(dict)
    for line in file.read_text().splitlines():
        command, service, server, weight = line.split()
        if command == "delete":
            table[service].pop(server, None)
        elif command == "edit" or server not in table[service]:
            table[service][server] = int(weight)
    return table


def module(one: ModuleType) -> list[str]:
    """Return the command that runs a module."""
    return [sys.executable, "-m", one.__name__]


def _end(process: subprocess.Popen[str]) -> None:
    process.send_signal(signal.SIGTERM)
    process.wait(30)


@contextmanager
def twins(folder: Path, maker: Maker, count: int) -> Iterator[Twins]:
    """Yield both programs with *count* new services, all of whose real servers are well."""
    certificates(folder)
    pem = (folder / "server.key").read_text() + (folder / "server.pem").read_text()
    (folder / "both.pem").write_text(pem)
    library(folder)
    (folder / "record").touch()
    site = Site(folder, [maker.service() for _ in range(count)])
    space = Namespace(f"{netns.laboratory_prefix()}-twins")
    try:
        netns.run_ip(batch=[f"netns add {space.name}"])
        space.ip("link set lo up", "route add local 10.0.0.0/8 dev lo")
        # As in a director: UDP_CHECK pings the host of a silent server.
        netns.set_sysctls(space.name, {"ipv4/ping_group_range": "0 2147483647"})
        with ExitStack() as stack:
            yield Twins(space, site, maker, stack)
    finally:
        netns.delete([space.name])
        space.reap()
