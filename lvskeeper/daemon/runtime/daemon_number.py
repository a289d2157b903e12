"""Gives each daemon in a network namespace its number; see :mod:`lvskeeper.kernel_names`.

A daemon binds an abstract unix socket that is named after its number. Such names are unique in a
network namespace, and disappear with their process. The runtime directory keeps the number, so that
the next start can adopt the tables.
"""

import contextlib
import errno
import socket
from pathlib import Path
from typing import Final

from lvskeeper.kernel.system.safe_paths import located
from lvskeeper.kernel_names import choose_number

LINK: Final = "daemon_number"
"""A symlink whose target is the number, which works on a full disk. Daemon 1 has no link."""
FURTHER: Final = range(2, 1000)


def stored_number(run_dir: Path) -> int:
    """Return the number of the last daemon in *run_dir*."""
    try:
        return int((run_dir / LINK).readlink().name)
    except OSError, ValueError:
        return 1


def claim_number(run_dir: Path) -> socket.socket:
    """Choose the stored number, or else the first free one; it is held until the socket closes."""
    stored = stored_number(run_dir)
    claim = socket.socket(socket.AF_UNIX)
    number = next((number for number in (stored, *FURTHER) if _bind(claim, number)), stored)
    choose_number(number)
    if number != stored:
        # The roles report a directory that cannot be written.
        with contextlib.suppress(OSError), located(run_dir / LINK) as link:
            link.unlink(missing_ok=True)
            link.symlink_to(str(number))
    return claim


def _bind(claim: socket.socket, number: int) -> bool:
    try:
        claim.bind(f"\0lvskeeper/{number}")
    except OSError as error:
        return error.errno != errno.EADDRINUSE  # a security module must not prevent the start
    return True
