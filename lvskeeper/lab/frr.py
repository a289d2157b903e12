"""Runs FRR's routing daemons in a namespace of the laboratory."""

import contextlib
import json
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, Final, Self, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab.netns import Namespace

USER: Final = "frr"
"""The daemons change to this user."""
START_TIMEOUT: Final = 60.0
"""Seconds that a daemon may take to start; an emulated machine is slow."""
_PLACES: Final = "/usr/lib/frr:/usr/libexec/frr"
_OWN_RUN: Final = 'mkdir -p /run/frr; mount --bind "$0" /run/frr; exec "$@"'
"""Starts a daemon with a folder of its own as /run/frr, where mgmtd always puts its sockets."""


def has_frr() -> bool:
    """Return whether FRR is installed."""
    return shutil.which("zebra", path=_PLACES) is not None and shutil.which("vtysh") is not None


def need_frr() -> None:
    """Raise :class:`OperatorError` if FRR is not installed."""
    if not has_frr():
        raise OperatorError(
            "FRR is not installed",
            status=ExitStatus.UNSUPPORTED,
            hint="Run `apt-get install frr`; the laboratory needs its programs, not its service.",
        )


def control_socket(bfdd: str, folder: Path) -> list[str]:
    """Return the option that puts the control socket of *bfdd* into *folder*; FRR 10 has none."""
    offered = subprocess.run([bfdd, "--help"], check=True, capture_output=True, text=True).stdout
    return ["--bfdctl", f"{folder}/bfdd.sock"] if "--bfdctl" in offered else []


@final
class Frr:
    """zebra and *daemons* with one ``frr.conf``; a context manager that ends them."""

    def __init__(self, host: Namespace, config: Path, *daemons: str) -> None:
        self._host = host
        self._config = config
        # Since FRR 10, zebra gets its configuration from mgmtd
        managed = ["mgmtd"] if shutil.which("mgmtd", path=_PLACES) else []
        self._daemons = (*managed, "zebra", *daemons)
        self._running: dict[str, subprocess.Popen[str]] = {}

    def __enter__(self) -> Self:
        need_frr()
        # FRR's user cannot enter most folders of other users, so it gets its own.
        self._folder = Path(tempfile.mkdtemp(prefix="lvskeeper-frr-"))
        shutil.chown(self._folder, USER)
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        shutil.rmtree(self._folder, ignore_errors=True)

    def start(self) -> None:
        """Start all daemons, and give them the configuration."""
        for daemon in self._daemons:
            self._start(daemon)
        done = self._vtysh("-f", str(self._config))
        if done.returncode:
            raise RuntimeError(f"vtysh -f {self._config}: {done.stdout}{done.stderr}\n{self.log}")

    def kill(self) -> None:
        """Kill all daemons, so that none can notify its neighbours."""
        for child in reversed(self._running.values()):
            child.kill()
        for child in self._running.values():
            child.wait()
        self._running.clear()

    def query(self, command: str) -> Any:
        """Return the JSON output of a command such as ``show ip route json``."""
        with contextlib.suppress(ValueError):
            return json.loads(self._vtysh("-c", command).stdout)
        return {}

    def next_hops(self, address: str) -> frozenset[str]:
        """Return the gateways to which the kernel sends packets to *address*."""
        routes: dict[str, list[dict[str, Any]]] = self.query("show ip route json")
        return frozenset(
            hop["ip"]
            for route in routes.get(f"{address}/32", ())
            if route.get("selected")
            for hop in route["nexthops"]
            if hop.get("fib") and "ip" in hop
        )

    def wait_for_next_hops(self, address: str, gateways: frozenset[str], limit: float) -> None:
        """Wait until packets to *address* go to exactly these *gateways*.

        Raises ``TimeoutError`` after *limit* seconds.
        """
        deadline = time.monotonic() + limit
        while (found := self.next_hops(address)) != gateways:
            if time.monotonic() > deadline:
                raise TimeoutError(
                    f"{address} goes to {set(found)}, not to {set(gateways)}\n{self.log}"
                )
            time.sleep(0.1)

    @property
    def log(self) -> str:
        """What the daemons have logged."""
        return (self._folder / "log").read_text()

    def _vtysh(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = ["vtysh", "--vty_socket", str(self._folder), "--config_dir", str(self._folder)]
        return self._host.run([*command, *words], check=False)

    def _start(self, name: str) -> None:
        program = shutil.which(name, path=_PLACES)
        assert program is not None, f"FRR has no {name}"
        folder, vty = self._folder, self._folder / f"{name}.vty"
        vty.unlink(missing_ok=True)  # left by a killed daemon
        command = [
            "unshare", "--mount", "sh", "-ec", _OWN_RUN, str(folder),
            program, "--pid_file", f"{folder}/{name}.pid", "--vty_socket", str(folder),
            "--socket", f"{folder}/zserv", "--vty_port", "0",
            "--user", USER, "--group", USER, "--log", "stdout",
        ]  # fmt: skip
        if name != "mgmtd":
            (folder / f"{name}.conf").touch()
            command += ["--config_file", f"{folder}/{name}.conf"]
        if name == "bfdd":
            command += control_socket(program, folder)
        with (folder / "log").open("a") as log:
            child = self._running[name] = self._host.popen(command, stdout=log, stderr=log)
        deadline = time.monotonic() + START_TIMEOUT
        while not vty.exists():
            if child.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{name} does not start:\n{self.log}")
            time.sleep(0.05)
