"""Loads eBPF programs for the daemon, even if the daemon lacks the privilege to load them.

Such a daemon sends a keyword to the loader, a short-lived privileged process. The loader loads the
object of the keyword, and returns the descriptors of its programs and maps. It reads no
configuration, and accepts no path and no code. ``lvskeeper-bpf.socket`` starts this module for each
connection, with the socket as standard input.
"""

import contextlib
import errno
import json
import os
import socket
import struct
import subprocess
from pathlib import Path
from typing import Final

from lvskeeper import __version__
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import Descriptors, Programs
from lvskeeper.kernel.bpf.objects import OBJECTS, BpfObject
from lvskeeper.kernel.system.capabilities import effective

SOCKET_UNIT: Final = "lvskeeper-bpf.socket"
SOCKET: Final = Path("/run/lvskeeper-bpf.sock")
OWN_SOCKET: Final = "bpf.sock"
"""In the runtime directory: the socket of a loader that systemd has not started."""
TIMEOUT: Final = 25.0
"""Seconds. Time limit of a request; a usual one takes less than a second."""
RETRY_INTERVAL: Final = 60.0
"""Seconds until programs that the kernel refused are tried again."""

_MAX_BYTES: Final = 16 << 10
_MAX_DESCRIPTORS: Final = 64
_CREDENTIALS: Final = struct.Struct("iII")
"""``struct ucred``: process, user, group."""
KEPT: Final = Path("/usr/lib/lvskeeper/in-use")
"""The package's copies of the versions that run; further builds of a version add a plus sign."""
_CONNTRACK: Final = Path("/proc/sys/net/netfilter")


def obtain(wanted: BpfObject, run_dir: Path | None = None, inherited: int = 0) -> Descriptors:
    """Return new programs and maps. Raises :class:`OperatorError`.

    *inherited* is the id of a map that the new programs reuse, if it still exists.
    """
    if wanted.conntrack:
        _require_conntrack()
    if not effective().isdisjoint({"SYS_ADMIN", "BPF"}):
        return _load(wanted, inherited)
    return query_loader(wanted, run_dir, inherited)


def query_loader(wanted: BpfObject, run_dir: Path | None = None, inherited: int = 0) -> Descriptors:
    """Return what the loader has loaded; see :func:`obtain`."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(TIMEOUT)
        _connect(connection, run_dir)
        try:
            connection.send(f"{wanted.keyword} {inherited} {__version__}".encode())
            data, numbers, flags, _ = socket.recv_fds(connection, _MAX_BYTES, _MAX_DESCRIPTORS)
        except OSError as error:
            raise _no_answer(error.strerror or f"not within {TIMEOUT:g} s") from error
    for number in numbers:
        os.set_inheritable(number, False)
    if not data or flags & socket.MSG_CTRUNC:
        for number in numbers:
            os.close(number)
        raise _no_answer("this process has too many open files" if data else "it has ended")
    answer = json.loads(data)
    if "message" in answer:
        status = ExitStatus(answer["status"])
        raise OperatorError(answer["message"], status=status, hint=answer["hint"])
    rest = iter(numbers)
    return Descriptors(
        *({name: next(rest) for name in answer[kind]} for kind in ("maps", "programs"))
    )


def _connect(connection: socket.socket, run_dir: Path | None) -> None:
    if run_dir is not None and not connection.connect_ex(os.fspath(run_dir / OWN_SOCKET)):
        return
    if number := connection.connect_ex(os.fspath(SOCKET)):
        hint = f"Run `systemctl restart {SOCKET_UNIT}`. Without systemd, run it as root"
        raise OperatorError(
            "this process may not load eBPF programs, and the loader does not answer at "
            f"{SOCKET}: {os.strerror(number)}",
            status=ExitStatus.PERMISSION,
            hint="Run it as root." if number == errno.EACCES else f"{hint} with CAP_SYS_ADMIN.",
        )


def _no_answer(reason: str) -> OperatorError:
    return OperatorError(
        f"no answer from the loader of eBPF programs: {reason}",
        status=ExitStatus.KERNEL,
        hint="`journalctl -u 'lvskeeper-bpf@*'` shows its log.",
    )


def answer(connection: socket.socket) -> None:
    """Answer one request, as the loader. Raises ``OSError`` if the other side is silent or gone."""
    connection.settimeout(TIMEOUT)
    request = connection.recv(_MAX_BYTES)
    try:
        _require_daemon(connection)
        loaded = _load(*_read(request))
    except OperatorError as error:
        refusal = {"message": error.message, "hint": error.hint, "status": error.status}
        connection.send(json.dumps(refusal).encode())
        return
    with contextlib.closing(loaded):
        names = {"maps": list(loaded.maps), "programs": list(loaded.programs)}
        numbers = [*loaded.maps.values(), *loaded.programs.values()]
        socket.send_fds(connection, [json.dumps(names).encode()], numbers)


def _require_daemon(connection: socket.socket) -> None:
    """Refuse scripts: they have the daemon's user, but not its capabilities."""
    found = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    process = _CREDENTIALS.unpack(found)[0]
    # Any user can gain all capabilities in a new user namespace.
    if "NET_ADMIN" not in effective(process) or _user_map(process) != _user_map("self"):
        raise OperatorError(
            "the loader of eBPF programs serves only processes with CAP_NET_ADMIN",
            status=ExitStatus.PERMISSION,
            hint="Run it as root.",
        )


def _user_map(process: int | str) -> bytes:
    """Return the uid map of *process*; user namespaces differ in it unless root made both."""
    try:
        return Path(f"/proc/{process}/uid_map").read_bytes()
    except FileNotFoundError:
        return b""  # a kernel without user namespaces


def _read(request: bytes) -> tuple[BpfObject, int, Path | None]:
    keyword, _, rest = request.partition(b" ")
    number, _, version = rest.partition(b" ")
    for known in OBJECTS:
        if known.keyword.encode() == keyword and number.isdigit() and len(number) <= 10:
            return known, int(number), _programs_of(os.fsdecode(version))
    raise OperatorError(
        "the loader does not know these eBPF programs",
        status=ExitStatus.UNSUPPORTED,
        hint="Restart lvskeeper: it may be another version than the installed one.",
    )


def _programs_of(version: str) -> Path | None:
    """Return the programs that the package keeps for a running daemon of *version*."""
    kept = KEPT.glob("*/lvskeeper/bpf")
    return next((folder for folder in kept if folder.parents[1].name.rstrip("+") == version), None)


def _load(wanted: BpfObject, inherited: int, folder: Path | None = None) -> Descriptors:
    earlier = (wanted.inherits, inherited) if wanted.inherits and inherited else None
    with contextlib.closing(Programs(wanted.name, inherited=earlier, folder=folder)) as programs:
        return programs.descriptors()


def _require_conntrack() -> None:
    if not _CONNTRACK.exists():
        with contextlib.suppress(OSError):
            subprocess.run(["modprobe", "--quiet", "nf_conntrack"], check=False)
    if not _CONNTRACK.exists():
        raise OperatorError(
            "conntrack is not loaded", status=ExitStatus.UNSUPPORTED, hint="modprobe nf_conntrack"
        )


if __name__ == "__main__":
    # The other side has ended, or is silent.
    with contextlib.suppress(ConnectionError, FileNotFoundError, ProcessLookupError, TimeoutError):
        answer(socket.socket(fileno=0))
