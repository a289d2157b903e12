"""``python -m lvskeeper.lab.warm_server MODULE ARGUMENT...`` runs MODULE with warm starts.

It forks the server that :mod:`lvskeeper.lab.warm` asks, and runs MODULE as ``python -m`` does. The
server is forked before MODULE runs, so it has none of MODULE's handlers and hooks.
"""

import atexit
import contextlib
import gc
import importlib
import json
import os
import runpy
import select
import shutil
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn

from lvskeeper.kernel.bpf.toa_server import root_cgroup
from lvskeeper.kernel.system.older_kernels import pidfd_open
from lvskeeper.lab import warm
from lvskeeper.lab.syscalls import MS_REC, MS_SLAVE, mount, umount

PRELOADED: Final = (
    "cli.entry", "cli.main", "cli.commands.run", "config.load", "daemon.compile.director",
    "daemon.director.role", "daemon.supervisor.supervisor", "lab.servers", "lab.clients.traffic",
    "observe.logs.log_file", "observe.logs.setup",
)  # fmt: skip
"""What every daemon needs."""
LOADED_WHEN_IDLE: Final = (
    "daemon.router.role",
    "daemon.compile.router",
    "daemon.compile.bfd",
    "daemon.compile.cluster",
    "config.builder.vrrp",
    "config.builder.secrets",
    "config.lint.vrrp",
    "config.lint.bfd",
    "config.lint.tracked_services",
    "daemon.bfd.role",
    "daemon.control.http_server",
    "cli.client",
    "cli.commands.status",
    "cli.commands.explain",
    "cli.commands.reload",
    "lab.clients.survivors",
    "doctor.needs",
)
"""Imported while the server is idle. A fork imports any other module itself, just more slowly."""
IDLE_DELAY: Final = 2.0
"""Seconds without a caller before the server imports more, because an import delays callers."""
ORDER_BYTES: Final = 1 << 20
STREAMS: Final = 3


@contextlib.contextmanager
def serving() -> Iterator[None]:
    """Start programs warm in this block."""
    # With several CPUs, the server imports while MODULE starts. With one, import before the fork,
    # so that the work is done only once.
    if len(os.sched_getaffinity(0)) == 1:
        _preload()
        for name in LOADED_WHEN_IDLE:
            _load(name)
    # A TemporaryDirectory would also be removed at the end of each fork
    path = Path(tempfile.mkdtemp(prefix="lvskeeper-warm-"), "socket")
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(str(path))
            listener.listen()
            owner = pidfd_open(os.getpid())
            if os.fork() == 0:
                _serve(listener, owner)
            os.close(owner)
        with warm.using(path):
            yield
    finally:
        shutil.rmtree(path.parent)


def _preload() -> None:
    importlib.import_module("pyroute2")
    for name in PRELOADED:
        _load(name)


def _load(name: str) -> None:
    gc.disable()
    module = importlib.import_module(f"lvskeeper.{name}")
    if name == "config.builder.vrrp":
        # pydantic would build its validators again in each fork
        for model in module.MODELS.values():
            model.model_rebuild()
    # Otherwise garbage collection in a fork would copy every page that has an object.
    gc.freeze()
    gc.enable()


def _serve(listener: socket.socket, owner: int) -> NoReturn:
    """Give each caller a process of its own, until the process *owner* has ended."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    _preload()
    rest, pause = list(LOADED_WHEN_IDLE), IDLE_DELAY
    watched = [listener.fileno(), owner]
    while owner not in (ready := select.select(watched, [], [], pause if rest else None)[0]):
        pause = IDLE_DELAY if ready else 0
        if not ready:
            _load(rest.pop(0))
            continue
        with listener.accept()[0] as caller:
            if os.fork() == 0:
                listener.close()
                os.close(owner)
                _attend(caller)
    os._exit(0)


def _attend(caller: socket.socket) -> NoReturn:
    """Start the caller's program, and send its exit status."""
    status = 1
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        data, descriptors, _, _ = socket.recv_fds(
            caller, ORDER_BYTES, STREAMS + len(warm.NAMESPACES)
        )
        order = json.loads(data)
        _inherit(order, descriptors)
        # setns() to a PID namespace affects only children, so fork once more.
        if (pid := os.fork()) == 0:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            caller.send(b"%d" % os.getpid())
            caller.close()
            status = _run(order["argv"])
        else:
            os.closerange(0, STREAMS)
            caller.send(b"%d" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    except BaseException:  # noqa: BLE001 - the last frame of this process
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(status)


def _inherit(order: Mapping[str, Any], descriptors: Sequence[int]) -> None:
    """Take over what a child of the caller would inherit, and do what ``ip netns exec`` does."""
    for number in range(STREAMS):
        os.dup2(descriptors[number], number)
    if order["cgroup"] != warm.own_cgroup():
        (root_cgroup() / order["cgroup"] / "cgroup.procs").write_text("0")
    os.setpriority(os.PRIO_PROCESS, 0, order["nice"])
    for descriptor in descriptors[STREAMS:]:
        os.setns(descriptor)
    with Path("/run/netns", order["namespace"]).open("rb") as network:
        os.setns(network.fileno())
    os.unshare(os.CLONE_NEWNS)
    mount("", "/", "none", MS_SLAVE | MS_REC)
    umount("/sys")
    mount(order["namespace"], "/sys", "sysfs")
    for descriptor in descriptors:
        os.close(descriptor)
    os.chdir(order["cwd"])
    os.environ.clear()
    os.environ.update(order["env"])
    tempfile.tempdir = None
    sys.path[:1] = [order["cwd"], *filter(None, os.environ.get("PYTHONPATH", "").split(":"))]


def _run(argv: Sequence[str]) -> int:
    """Run a module as the interpreter does, with its streams and its end; return its status."""
    by_line = 1 if os.isatty(1) or os.environ.get("PYTHONUNBUFFERED") else -1
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout = os.fdopen(1, "w", by_line, closefd=False)
    sys.stderr = os.fdopen(2, "w", 1, errors="backslashreplace", closefd=False)
    status = 1
    try:
        _run_module(argv)
        status = 0
    except SystemExit as end:
        if isinstance(end.code, int | None):
            status = int(end.code or 0)
        else:
            print(end.code, file=sys.stderr)
    except BaseException:  # noqa: BLE001 - the interpreter prints it, too
        sys.excepthook(*sys.exc_info())
    threading._shutdown()  # type: ignore[attr-defined] # noqa: SLF001 - it has no public name
    atexit._run_exitfuncs()  # noqa: SLF001 - nor has this
    sys.stdout.flush()
    return status


def _run_module(argv: Sequence[str]) -> None:
    sys.argv = list(argv)
    if not hasattr(sys.modules.get(argv[0]), "__path__"):
        sys.modules.pop(argv[0], None)  # it runs again, as __main__
    runpy.run_module(argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    with serving():
        _run_module(sys.argv[1:])
