"""The bfd role alone in a namespace, and its neighbours: FRR's bfdd and keepalived."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from tempfile import mkdtemp

import msgspec
from support.keepalived.program import pid_files
from support.vrrp import bfd_role
from support.vrrp.frr import USER
from support.vrrp.tshark import HAS_TSHARK
from support.waiting import LIMIT, wait_until

from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.lab.frr import control_socket

BFDD = shutil.which("bfdd", path="/usr/lib/frr:/usr/libexec/frr")
HAS_BFDD = BFDD is not None and shutil.which("vtysh") is not None
HAS_KEEPALIVED = shutil.which("keepalived") is not None


class Role:
    """The bfd role in *host*, and what it reports."""

    def __init__(self, host, folder, *specs, vrrp=None):
        """Start it; *vrrp* are the sessions that the router requests."""
        self._file = Path(folder, "role.json")
        self._configure(specs)
        command = [bfd_role.__file__, str(self._file)]
        if vrrp is not None:
            command.append(str(Path(folder, "vrrp.json")))
            Path(command[-1]).write_bytes(msgspec.json.encode(vrrp))
        self.lines = []
        self._process = host.python(*command, stdout=subprocess.PIPE)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()
        wait_until(lambda: self.lines, "the role does not start")
        self.pid, self.router = self.lines[0]["pid"], self.lines[0]["router"]

    def _configure(self, specs):
        self._file.write_bytes(msgspec.json.encode(BfdSpec(tuple(specs))))

    def _read(self):
        for line in self._process.stdout:
            self.lines.append(json.loads(line))

    def reload(self, *specs):
        self._configure(specs)
        self._process.send_signal(signal.SIGHUP)

    def view(self):
        """Return the present state of the role."""
        before = len(self.lines)
        self._process.send_signal(signal.SIGUSR1)

        def found():
            return [line for line in self.lines[before:] if "sessions" in line]

        wait_until(found, "the role does not answer")
        return found()[-1]

    def changes(self, name):
        """Return status and reason of each change of a session, or to a master on an interface."""
        return [
            (line["status"], line["reason"])
            for line in self.lines
            if name in (line.get("name"), line.get("interface"))
        ]

    def wait_for(self, status, reason="", names=("peer",)):
        """Wait until the last change of all sessions is to *status*, for this *reason*."""

        def fits(name):
            last = self.changes(name)[-1:]
            return last and last[0][0] == status and last[0][1].startswith(reason)

        wait_until(
            lambda: all(map(fits, names)),
            lambda: f"not {status} {reason}: {self.lines}",
        )

    def stop(self):
        """Stop it in order."""
        self._process.terminate()
        assert self._process.wait(LIMIT) == 0
        self._reader.join()

    def kill(self):
        for pid in (self.pid, self.router):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._process.kill()
        self._process.wait(LIMIT)
        self._reader.join()


class Bfdd:
    """zebra and bfdd in *host*, with the sessions of *config*."""

    def __init__(self, host, config):
        self._host = host
        # Not below pytest's folder, where FRR's user may not go
        self._folder = Path(mkdtemp())
        shutil.chown(self._folder, USER)
        (self._folder / "zebra.conf").touch()
        (self._folder / "bfdd.conf").write_text(config)
        self._running = []
        for daemon in ("zebra", "bfdd"):
            self._start(daemon)

    def _start(self, daemon):
        folder = self._folder
        command = [
            str(Path(BFDD).with_name(daemon)), "--config_file", f"{folder}/{daemon}.conf",
            "--pid_file", f"{folder}/{daemon}.pid", "--vty_socket", str(folder),
            "--socket", f"{folder}/zserv", "--vty_port", "0",
            "--user", USER, "--group", USER, "--log", "stdout",
        ]  # fmt: skip
        if daemon == "bfdd":
            command += control_socket(BFDD, folder)
        with (folder / "log").open("a") as log:
            self._running.append(self._host.popen(command, stdout=log, stderr=log))
        wait_until((folder / f"{daemon}.vty").exists, f"{daemon} does not start")

    @property
    def pid(self):
        return self._running[-1].pid

    def query(self, *commands):
        """Run *commands* in vtysh and return the output."""
        words = [word for command in commands for word in ("-c", command)]
        return self._host.run(
            ["vtysh", "--vty_socket", str(self._folder), "-d", "bfdd", *words], check=False
        ).stdout

    def wait_for(self, **fields):
        """Wait until all sessions have all of *fields*; ``_`` stands for ``-``."""
        wanted = {name.replace("_", "-"): value for name, value in fields.items()}

        def sessions():
            return json.loads(self.query("show bfd peers json") or "[]")

        wait_until(
            lambda: (found := sessions()) and all(wanted.items() <= one.items() for one in found),
            lambda: f"not {wanted}: {sessions()}",
            pause=0.1,
        )

    def kill(self):
        for child in reversed(self._running):
            child.kill()
            child.wait(LIMIT)
        self._running.clear()

    def close(self):
        self.kill()
        shutil.rmtree(self._folder)


class Keepalived:
    """keepalived in *host*; a VRRP instance follows its sessions, or it would start none."""

    def __init__(self, host, folder, sessions, options=("--log-detail",)):
        self._folder = Path(folder)
        names = " ".join(sessions)
        file = self._folder / "keepalived.conf"
        file.write_text(
            "".join(f"bfd_instance {name} {{\n{text}\n}}\n" for name, text in sessions.items())
            + "vrrp_instance one {\n interface eth0\n virtual_router_id 5\n priority 100\n"
            " virtual_ipaddress { 192.0.2.100 }\n track_bfd {\n"
            + "".join(f"  {name}\n" for name in names.split())
            + " }\n}\n"
        )
        self._log = (self._folder / "keepalived.log").open("w+")
        self._process = host.popen(
            ["keepalived", "--dont-fork", "--log-console", "--no-syslog", *options,
             "--use-file", str(file),
             *pid_files(self._folder)],
            stdout=self._log, stderr=self._log,
        )  # fmt: skip

    @property
    def pid(self):
        """Return the process that runs the sessions."""
        file = self._folder / "bfd_pid"
        # keepalived 2.3 creates the file empty, before it starts the process.
        wait_until(lambda: file.exists() and file.read_text(), "keepalived does not start")
        return int(file.read_text())

    def log(self):
        return (self._folder / "keepalived.log").read_text()

    def wait_for(self, state):
        """Wait until the last state that a session has entered is *state*."""
        begin = "(peer) Entering "

        def fits():
            return self.log().rpartition(begin)[2].startswith(state)

        wait_until(fits, lambda: f"not {state}:\n{self.log()}")

    def kill(self):
        """Kill all its processes, the parent first: it would start another child."""
        self._process.send_signal(signal.SIGSTOP)
        for kind in ("vrrp_", "bfd_"):
            with contextlib.suppress(OSError, ValueError):  # not started yet
                os.kill(int((self._folder / f"{kind}pid").read_text()), signal.SIGKILL)
        self._process.kill()
        self._process.wait(LIMIT)
        self._log.close()


@contextlib.contextmanager
def checked_by_tshark(host, folder):
    """Let tshark check all BFD packets on eth0 of *host*, if it is installed."""
    if not HAS_TSHARK:
        yield
        return
    file = str(Path(folder, "wire.pcap"))
    wire = host.popen(["tshark", "-q", "-i", "eth0", "-w", file, "-f", "udp"])
    wait_until(Path(file).exists, "tshark does not start")
    try:
        yield
    finally:
        wire.terminate()
        wire.wait(LIMIT)
    seen = host.run(["tshark", "-r", file, "-Y", "bfd"]).stdout.splitlines()
    assert len(seen) > 20
    faults = host.run(["tshark", "-r", file, "-Y", "_ws.malformed || _ws.expert"]).stdout
    assert not faults


@contextlib.contextmanager
def ending(made) -> Iterator:
    """Yield *made*, and kill it at the end."""
    try:
        yield made
    finally:
        getattr(made, "close", made.kill)()
