"""Starts a loader of eBPF programs for a daemon with a user of its own, without a socket unit.

    python3 -m lvskeeper.kernel.bpf.prepare RUN_DIR USER

Run it as root before the daemon. The loader goes on in the background until its socket in RUN_DIR
is removed or replaced.
"""

import contextlib
import os
import pwd
import socket
import sys
from pathlib import Path
from typing import Final

from lvskeeper.kernel.bpf.loader import OWN_SOCKET, answer

POLL_INTERVAL: Final = 2.0
"""Seconds between two checks that the socket file is still in place."""


def listen(path: Path, user: int) -> socket.socket:
    """Return a socket at *path* that only *user* and root can use."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    # Bind as the user, who owns the folder and could redirect root with a symlink.
    os.seteuid(user)
    mask = os.umask(0o177)
    try:
        path.unlink(missing_ok=True)
        listener.bind(os.fspath(path))
    finally:
        os.umask(mask)
        os.seteuid(0)
    listener.listen()
    return listener


def serve(listener: socket.socket, path: Path, own: os.stat_result) -> None:
    """Answer requests until *path* is no longer the socket file that *own* describes."""
    listener.settimeout(POLL_INTERVAL)
    with contextlib.suppress(FileNotFoundError):
        while os.path.samestat(own, path.lstat()):
            with contextlib.suppress(OSError), listener.accept()[0] as connection:
                answer(connection)


def main() -> None:
    """Start the loader, and return when it listens."""
    path = Path(sys.argv[1], OWN_SOCKET).absolute()
    listener = listen(path, pwd.getpwnam(sys.argv[2]).pw_uid)
    own = path.lstat()
    if os.fork() == 0:
        os.setsid()
        os.chdir("/")
        for stream in range(3):  # the caller may wait for EOF on these streams
            os.dup2(os.open(os.devnull, os.O_RDWR), stream)
        serve(listener, path, own)


if __name__ == "__main__":
    main()
