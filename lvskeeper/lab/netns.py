"""Network namespaces that are always removed at the end.

A namespace is named ``lvsk-PID-NUMBER-ROLE``. The process ID shows the owner, so that a later
laboratory can remove what a killed one has left. Nothing outside such namespaces is changed.
"""

import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab import warm

PREFIX: Final = "lvsk"
FOLDER: Final = Path("/run/netns")
NETWORK_VARIABLES: Final = ("http_proxy", "https_proxy", "all_proxy", "no_proxy")
"""Environment variables that a laboratory must not inherit, because it cannot reach a proxy."""
NETLINK_TOOLS: Final = frozenset({"conntrack", "ip", "ipvsadm", "nft"})
"""These tools need no mount namespace, and ``ip netns exec`` would take longer than they do."""
_numbers = itertools.count(1)


def laboratory_prefix() -> str:
    """Return a prefix for namespace names that no other laboratory uses."""
    return f"{PREFIX}-{os.getpid()}-{next(_numbers)}"


def run_ip(*arguments: str, batch: Sequence[str] = ()) -> None:
    """Run ``ip`` once, with *batch* as its script; raise :class:`OperatorError` if it fails."""
    command = ["ip", *arguments, *(["-batch", "-"] if batch else [])]
    done = subprocess.run(
        command, input="\n".join(batch) + "\n", text=True, capture_output=True, check=False
    )
    if done.returncode:
        raise OperatorError(
            f"{' '.join(command)} failed: {done.stderr.strip()}",
            status=ExitStatus.PERMISSION if os.geteuid() else ExitStatus.KERNEL,
            hint="Run it as root." if os.geteuid() else "The laboratory needs network namespaces.",
        )


def remove_leftovers() -> list[str]:
    """Remove namespaces whose owner is dead; return their names."""
    gone = []
    for path in FOLDER.glob(f"{PREFIX}-*-*"):
        owner = path.name.split("-")[1]
        if owner.isdigit() and not Path("/proc", owner).exists():
            gone.append(path.name)
    delete(gone)
    return gone


def delete(names: Iterable[str]) -> None:
    """Kill every process in the namespaces *names* and remove them; ignore missing ones."""
    there = {}
    for name in names:
        with contextlib.suppress(FileNotFoundError):
            there[(FOLDER / name).stat().st_ino] = name
    if not there:
        return
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "ns/net").stat().st_ino in there:
                os.kill(int(process.name), signal.SIGKILL)
    # -force: continue if another program has removed one of them in the meantime
    with contextlib.suppress(OperatorError):
        run_ip("-force", batch=[f"netns delete {name}" for name in there.values()])


def inside[Result](name: str, work: Callable[[], Result]) -> Result:
    """Run *work* in the namespace *name*; return its result or raise its exception.

    A separate thread enters the namespace and ends there, so no process is needed. A socket stays
    in the namespace in which it was created.
    """
    results: list[Result] = []
    failures: list[Exception] = []

    def step_in() -> None:
        try:
            descriptor = os.open(FOLDER / name, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.setns(descriptor)
            finally:
                os.close(descriptor)
            results.append(work())
        except Exception as error:  # noqa: BLE001 - the caller's thread raises it again
            failures.append(error)

    thread = threading.Thread(target=step_in)
    thread.start()
    thread.join()
    if failures:
        raise failures[0]
    return results[0]


def set_sysctls(name: str, values: Mapping[str, str]) -> None:
    """Write files below ``/proc/sys/net`` of the namespace *name*: ``{"ipv4/ip_forward": "1"}``."""

    def write() -> None:
        for key, value in values.items():
            Path("/proc/sys/net", key).write_text(value)

    inside(name, write)


@final
class Namespace:
    """One namespace: ``run`` and ``popen`` run commands in it; its processes end with it.

    The topology that it belongs to creates and deletes it.
    """

    def __init__(self, name: str) -> None:
        self.name: Final = name
        self._children: list[subprocess.Popen[Any]] = []

    def reap(self) -> None:
        """Wait for the processes that were started here, after :func:`delete`."""
        for child in self._children:
            if child.poll() is None:
                child.kill()
            child.wait()
            for stream in (child.stdin, child.stdout, child.stderr):
                if stream is not None:
                    with contextlib.suppress(OSError):  # unwritten data for a dead process
                        stream.close()
        self._children.clear()

    def ip(self, *batch: str) -> None:
        """Run ``ip`` commands in this namespace, all of them in one process."""
        run_ip("-n", self.name, batch=batch)

    def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command that runs *argv* in this namespace."""
        return ["ip", "netns", "exec", self.name, *argv]

    def run(
        self,
        argv: Sequence[str],
        *,
        check: bool = True,
        timeout: float = 60.0,
        input_text: str | None = None,
        env: Mapping[str, str] | None = None,
    ) -> subprocess.CompletedProcess[str]:
        """Run *argv* to its end and return its output as text.

        With *check*, raise ``CalledProcessError`` if it fails, after printing its stderr.
        """
        with self._start(
            argv,
            env,
            stdin=subprocess.DEVNULL if input_text is None else subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as child:
            try:
                out, err = child.communicate(input_text, timeout)
            except BaseException:
                child.kill()
                raise
        done = subprocess.CompletedProcess(child.args, child.wait(), out, err)
        if check and done.returncode:
            print(done.stderr, file=sys.stderr)
            done.check_returncode()
        return done

    def popen(
        self,
        argv: Sequence[str],
        *,
        stdin: int | IO[Any] | None = subprocess.DEVNULL,
        stdout: int | IO[Any] | None = None,
        stderr: int | IO[Any] | None = None,
        env: Mapping[str, str] | None = None,
    ) -> subprocess.Popen[str]:
        """Start *argv*; it is killed with the namespace at the latest.

        ``ip netns exec`` replaces itself with the command, so the returned process is the command.
        """
        child = self._start(argv, env, stdin=stdin, stdout=stdout, stderr=stderr)
        self._children.append(child)
        return child

    def _start(
        self, argv: Sequence[str], extra: Mapping[str, str] | None, **streams: Any
    ) -> subprocess.Popen[str]:
        env = _environment(extra)
        if argv[0] in NETLINK_TOOLS:
            return inside(self.name, lambda: subprocess.Popen(argv, env=env, text=True, **streams))
        return warm.start(self.name, argv, env, **streams)

    def python(
        self,
        *arguments: str,
        stdout: int | IO[Any] | None = None,
        stderr: int | IO[Any] | None = None,
        stdin: int | IO[Any] | None = subprocess.DEVNULL,
    ) -> subprocess.Popen[str]:
        """Start this interpreter here: ``python("-m", "lvskeeper.lab.clients.traffic", ...)``."""
        return self.popen([sys.executable, *arguments], stdin=stdin, stdout=stdout, stderr=stderr)


def _environment(extra: Mapping[str, str] | None) -> dict[str, str]:
    base = {name: value for name, value in os.environ.items()
            if name.lower() not in NETWORK_VARIABLES}  # fmt: skip
    return base | dict(extra or {})
