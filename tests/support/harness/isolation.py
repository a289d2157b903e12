"""Gives a process its own network, process IDs and /run, so that it sees no other test."""

import contextlib
import os
import subprocess
from pathlib import Path

from lvskeeper.lab.syscalls import MS_BIND, MS_REC, MS_SLAVE, mount


def isolate_files() -> None:
    """Give this process an empty /run, with its own names of network namespaces, and no console."""
    os.unshare(os.CLONE_NEWNS)
    mount("", "/", "none", MS_SLAVE | MS_REC)
    mount("run", "/run", "tmpfs", options="mode=755")
    # keepalived logs there, too. A serial console stalls the whole machine while it writes.
    with contextlib.suppress(FileNotFoundError):
        mount(os.devnull, "/dev/console", "none", MS_BIND)


def keep_in_memory(folder: Path) -> None:
    """Put the empty *folder* on a tmpfs, like /run: a busy disk stalls a daemon that writes there.

    Call it after :func:`isolate_files`. The files end with this process.
    """
    mount("tmp", str(folder), "tmpfs", options=f"mode={folder.stat().st_mode & 0o7777:o}")


def isolate_network_and_processes() -> None:
    """Return in a new process. When it ends, so do the caller and all that it has started."""
    os.unshare(os.CLONE_NEWNS | os.CLONE_NEWPID | os.CLONE_NEWNET)
    _fork_and_wait()
    mount("proc", "/proc", "proc")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Process 1 ignores signals and inherits orphans, so the tests get another one
    _fork_and_wait()


def _fork_and_wait() -> None:
    if pid := os.fork():
        try:
            while os.wait()[0] != pid:
                pass
        finally:
            os._exit(0)
