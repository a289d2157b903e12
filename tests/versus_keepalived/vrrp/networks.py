"""Runs a case in both programs, lets each tracked item fail and recover, and compares them."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from support.keepalived.program import pid_files
from support.paths import TESTS

from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import format_address
from versus_keepalived.vrrp.files import Case, Item

ORIGINAL: Final = "keepalived"
"""The program of both directors of the first pair; the case chooses the second pair's."""
PRIORITY: Final = re.compile(r"\(([^)]+)\) Changing effective priority from \d+ to (\d+)")
STATE: Final = re.compile(r"\(([^)]+)\):? [Ee]ntering (\w+) (?:STATE|state)")
START_LIMIT: Final = 20.0
"""Seconds to wait for the first states; keepalived does not report a fault at the start."""
STOP_LIMIT: Final = 60.0
SLOWEST: Final = 25.0
"""Seconds after which a difference is none of time."""
_NO_BFD: Final = (
    "table inet lost { chain input { type filter hook input priority 0; udp dport 3784 drop; }; }"
)


class Routers:
    """The process that starts lvskeeper's routers."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "versus_keepalived.vrrp.routers"],
            stdin=subprocess.PIPE,
            text=True,
            cwd=TESTS,
        )
        self._lock = threading.Lock()

    def start(self, host: Namespace, file: Path, folder: Path) -> None:
        stdin = self._process.stdin
        assert stdin is not None
        with self._lock:
            stdin.write(f"{host.name} {file} {folder}\n")
            stdin.flush()

    def close(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.wait()


@dataclass
class Director:
    """One director: its namespace, its folder with the flags, and its log."""

    program: str
    number: int
    host: Namespace
    switch: Namespace
    folder: Path
    case: Case

    def fail(self, item: Item) -> None:
        match item.kind:
            case "interface":
                self.switch.ip(f"link set {port(item.name, self.host, self.case)} down")
            case "script":
                (self.folder / item.name).touch()
            case "file":
                (self.folder / item.name).write_text(f"{item.rises}\n")
            case "bfd":
                self.host.run(["nft", _NO_BFD])

    def heal(self, item: Item) -> None:
        match item.kind:
            case "interface":
                self.switch.ip(f"link set {port(item.name, self.host, self.case)} up")
            case "script":
                (self.folder / item.name).unlink(missing_ok=True)
            case "file":
                (self.folder / item.name).write_text("0\n")
            case "bfd":
                self.host.run(["nft", "delete table inet lost"])

    def stop(self) -> None:
        """End its program in order."""
        file = self.folder / "pid"
        os.kill(int(file.read_text()), signal.SIGTERM)
        until = time.monotonic() + STOP_LIMIT
        while file.exists():
            assert time.monotonic() < until, f"{self.program} does not end"
            time.sleep(0.2)
        (self.folder / "log").rename(self.folder / "first.log")

    @property
    def runs(self) -> bool:
        """Whether it was started, and not stopped since."""
        return (self.folder / "log").exists()

    def log(self) -> str:
        path = self.folder / "log"
        text = path.read_text() if path.exists() else ""
        return "".join(map(_as_keepalived, text.splitlines())) if text.startswith("{") else text

    def held(self) -> set[str]:
        """Return all addresses of its interfaces."""

        def read() -> set[str]:
            with RouteClient() as client:
                return {format_address(one.address) for one in client.addresses()}

        return netns.inside(self.host.name, read)


def _as_keepalived(line: str) -> str:
    """Return what a line of lvskeeper's log says of states, priorities and BFD."""
    event = json.loads(line) if line.startswith("{") else {}
    name = event.get("instance")
    match event.get("event"):
        case "vrrp_priority_changed":
            return f"({name}) Changing effective priority from {event['old']} to {event['new']}\n"
        case "vrrp_state_changed":
            priority = f"({name}) Changing effective priority from 0 to {event['priority']}"
            return f"{priority}\n({name}) Entering {event['new']} STATE ({event['cause']})\n"
        case str(kind) if kind.startswith("bfd_"):
            return f"{line}\n"  # only for the reader of a difference
        case _:
            return ""


@dataclass
class Pair:
    """Two directors."""

    case: Case
    directors: list[Director]

    def view(self) -> dict[str, object]:
        """Return who holds each address, and the effective priority of each instance."""
        found: dict[str, object] = {}
        held = [director.held() for director in self.directors]
        for vip in self.case.vips:
            found[vip] = [number for number, addresses in enumerate(held) if vip in addresses]
        for director in self.directors:
            if not director.runs:
                continue
            known = dict(PRIORITY.findall(director.log()))
            for name in self.case.bases:
                own = self.case.base(name, director.number)
                found[f"{name}@{director.number}"] = int(known.get(name, own))
        return found

    def started(self, director: Director) -> bool:
        """Return whether *director* has reported a state of each instance."""
        return {*self.case.bases} <= {name for name, _ in STATE.findall(director.log())}


@contextmanager
def pairs(case: Case, routers: Routers, folder: Path) -> Iterator[list[Pair]]:
    """Yield the pairs of both programs, started."""
    prefix = netns.laboratory_prefix()
    found = []
    names = []
    try:
        for name, programs in (("old", (ORIGINAL, ORIGINAL)), ("new", case.programs)):
            directors = []
            switch = Namespace(f"{prefix}-{name[0]}s")
            names.append(switch.name)
            for number in range(2):
                host = Namespace(f"{prefix}-{name[0]}{number}")
                names.append(host.name)
                place = folder / f"{name}{number}"
                place.mkdir(parents=True)
                directors.append(Director(programs[number], number, host, switch, place, case))
            _connect([director.host for director in directors], switch, case)
            found.append(Pair(case, directors))
        # With nopreempt, the first one stays master
        for number in range(2):
            _start_both(found, number, routers)
            if not number:
                time.sleep(4 * case.interval)
        yield found
    finally:
        netns.delete(names)
        for pair in found:
            for director in pair.directors:
                director.host.reap()


def _connect(hosts: list[Namespace], switch: Namespace, case: Case) -> None:
    """Join the directors by a switch, which also has the other ends of tracked interfaces."""
    netns.run_ip(batch=[f"netns add {host.name}" for host in (*hosts, switch)])
    others = [
        item.name
        for item in case.items.values()
        if item.kind == "interface" and item.name not in case.devices
    ]
    devices = [*case.devices, *others]
    netns.run_ip(
        batch=[
            f"link add {device} netns {host.name} type veth peer {port(device, host, case)} "
            f"netns {switch.name}"
            for device in devices
            for host in hosts
        ]
    )
    switch.ip(
        *(f"link add br{number} type bridge" for number in range(len(case.devices))),
        *(f"link set br{number} up" for number in range(len(case.devices))),
        *(
            f"link set {port(device, host, case)} master br{number}"
            for number, device in enumerate(case.devices)
            for host in hosts
        ),
        *(f"link set {port(device, host, case)} up" for device in devices for host in hosts),
    )
    for number, host in enumerate(hosts):
        host.ip(
            "link set lo up",
            *(f"link set {device} up" for device in devices),
            *(
                # keepalived stays in FAULT if the kernel still tries its source address
                f"addr add {address} dev {device}{' nodad' if ':' in address else ''}"
                for device, addresses in case.devices.items()
                for address in addresses[number].split()
            ),
        )


def port(device: str, host: Namespace, case: Case) -> str:
    """Return the name of the switch's port to *device* of *host*."""
    items = [name for name, item in case.items.items() if item.kind == "interface"]
    number = [*dict.fromkeys((*case.devices, *items))].index(device)
    return f"p{number}-{host.name[-2:]}"


def _start_both(both: list[Pair], number: int, routers: Routers) -> None:
    """Start the directors *number*, and wait until they know their states."""
    for pair in both:
        _start(pair.case, pair.directors[number], routers)
    until = time.monotonic() + START_LIMIT
    while time.monotonic() < until and not all(
        pair.started(pair.directors[number]) for pair in both
    ):
        time.sleep(0.5)


def _start(case: Case, director: Director, routers: Routers) -> None:
    (director.folder / "log").touch()
    for item in case.items.values():
        if item.kind not in {"interface", "bfd"}:
            director.heal(item)
    file = director.folder / "vrrp.conf"
    file.write_text(case.text(director.number, director.folder))
    if director.program == "lvskeeper" and not case.has_bfd:
        routers.start(director.host, file, director.folder)
        return
    # keepalived can send SIGKILL to its whole process group, which must not include the test
    words = ["setsid", "keepalived", "-n", "-l"]
    if director.program == "lvskeeper":
        words = [sys.executable, "-m", "lvskeeper", "run", "--compat", "keepalived", "--log-format",
                 "json", "--run-dir", str(director.folder / "run")]  # fmt: skip
    elif not case.has_bfd:
        words.append("-P")
    log: IO[str] = (director.folder / "log").open("w")
    with log:
        director.host.popen(
            [*words, "-f", str(file), *pid_files(director.folder)],
            stdout=log, stderr=log, env={"TMPDIR": str(director.folder)},
        )  # fmt: skip


def compare(case: Case, routers: Routers, folder: Path) -> list[str]:
    """Return the differences between both programs after each failure and each repair.

    At the end, the first director itself fails.
    """
    found: list[str] = []
    with pairs(case, routers, folder) as both:

        def step(what: str) -> None:
            if text := _difference(both, case.interval):
                found.append(f"{what}: {text}")

        step("start")
        for item in case.items.values():
            if item.kind == "process":
                continue
            for name, change in (("fails", Director.fail), ("recovers", Director.heal)):
                for pair in both:
                    change(pair.directors[0], item)
                step(f"{item.kind} {item.name} {name}")
        for pair in both:
            pair.directors[0].stop()
        if not case.has_bfd:
            # To its BFD neighbour, a stop of keepalived is a failure; lvskeeper ends the session
            step("the first director stops")
        _start_both(both, 0, routers)
        step("the first director starts")
        if found:
            found += (
                f"--- {director.program} {director.number}\n{director.log()[-1500:]}"
                for pair in both
                for director in pair.directors
            )
    return found


def _difference(both: list[Pair], interval: float) -> str:
    """Wait until both programs agree for a second; return what differs at the end."""
    began = time.monotonic()
    # A script runs each second, and a backup waits up to four intervals
    time.sleep(4 * interval + 1.5)
    same = 0
    views = [pair.view() for pair in both]
    while time.monotonic() < began + SLOWEST:
        same = same + 1 if views[0] == views[1] else 0
        if same == 2:
            return ""
        time.sleep(1.0)
        views = [pair.view() for pair in both]
    return "; ".join(
        f"{name} is {views[0][name]} with keepalived, {views[1][name]} with lvskeeper"
        for name in views[0]
        if views[0][name] != views[1][name]
    )
