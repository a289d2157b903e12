"""Lets the laboratory's real servers see the clients behind FULLNAT, without affecting the host.

The eBPF programs are attached to a cgroup of the laboratory, and pinned in its own file system.
"""

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.toa_server import root_cgroup
from lvskeeper.lab.warm import own_cgroup

CGROUP_TIMEOUT: Final = 60.0
"""Seconds until the processes of the cgroup have ended."""


@final
@dataclass(frozen=True, slots=True)
class Place:
    """Where the programs are pinned, and the cgroup that they are attached to."""

    pins: Path
    cgroup: Path

    @contextlib.contextmanager
    def joined(self) -> Iterator[None]:
        """Join the cgroup during the block, so that new processes and sockets belong to it."""
        own = own_cgroup()
        _join(self.cgroup)
        try:
            yield
        finally:
            _join(root_cgroup() / own)


@contextlib.contextmanager
def toa_place(folder: Path) -> Iterator[Place]:
    """Create a cgroup, and a bpf file system in *folder*; remove both, with all pins, on exit.

    Raises :class:`OperatorError` if this machine does not allow it.
    """
    mount = folder / "bpf"
    with contextlib.ExitStack() as stack:
        try:
            mount.mkdir()
            cgroup = Path(tempfile.mkdtemp(prefix="lvsk-", dir=root_cgroup()))
            stack.callback(_remove, cgroup)
            subprocess.run(["mount", "-t", "bpf", "bpf", mount], check=True, capture_output=True)
        except (OSError, subprocess.CalledProcessError) as error:
            raise OperatorError(
                f"this machine has no place for the programs of TOA: {error}",
                status=ExitStatus.UNSUPPORTED,
            ) from error
        stack.callback(lambda: subprocess.run(["umount", mount], check=True))
        stack.callback(shutil.rmtree, mount / "toa", ignore_errors=True)
        yield Place(mount / "toa", cgroup)


def _join(cgroup: Path) -> None:
    (cgroup / "cgroup.procs").write_text(str(os.getpid()), encoding="ascii")


def _remove(cgroup: Path) -> None:
    """Remove the cgroup; killed processes leave it a little later."""
    deadline = time.monotonic() + CGROUP_TIMEOUT
    while True:
        try:
            cgroup.rmdir()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.01)
        else:
            return
