"""Writes files atomically, among them the state files of the runtime directory."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from lvskeeper.errors import ExitStatus, NotStoredError, OperatorError
from lvskeeper.kernel.system.older_kernels import network_namespace
from lvskeeper.kernel.system.safe_paths import located


def write_whole(
    path: Path, content: bytes, *, mode: int = 0o600, sync: bool = False, overwrite: bool = True
) -> None:
    """Write *content* to *path*. Readers see the old file or the new one, never a part of it.

    With *sync* that is also true after the machine has crashed. The file gets *mode*, whatever the
    umask is. Raises ``OSError``; without *overwrite* ``FileExistsError`` if the file exists.
    """
    with located(path) as entry:
        draft = entry.with_name(f".{path.name}.{os.getpid()}")
        draft.unlink(missing_ok=True)  # left by a killed process with the same process ID
        try:
            number = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            with os.fdopen(number, "wb") as file:
                os.fchmod(number, mode)
                file.write(content)
                if sync:
                    file.flush()
                    os.fsync(number)
            if overwrite:
                draft.replace(entry)
            else:
                os.link(draft, entry, follow_symlinks=False)
        finally:
            with contextlib.suppress(OSError):
                draft.unlink()


def save_state(path: Path, content: bytes) -> None:
    """Write the state file *path*, for the daemon's own user only.

    Raises :class:`OperatorError` if it cannot be written.
    """
    with storing(path):
        write_whole(path, content, sync=True)


@contextlib.contextmanager
def storing(path: Path) -> Iterator[None]:
    """Raise :class:`NotStoredError` if the block cannot write the state file *path*."""
    try:
        yield
    except OSError as error:
        raise NotStoredError(
            f"{path}: {error.strerror}",
            status=ExitStatus.KERNEL,
            hint=f"{path.parent} must be writable and have free space.",
        ) from error


def unreadable_states(folder: Path) -> Iterator[OperatorError]:
    """Yield an error for each state file in *folder* that cannot be read."""
    for path in sorted(folder.glob("*.json")):
        try:
            path.open("rb").close()
        except FileNotFoundError:
            pass
        except OSError as error:
            yield OperatorError(
                f"{path}: {error.strerror}; the daemon has started without what it stored there",
                status=ExitStatus.PERMISSION,
                hint="Look for earlier services and orders. `lvskeeper reload` ends this report.",
            )


def this_kernel() -> str:
    """Return a text that identifies the boot and the network namespace."""
    boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    return f"{boot} {network_namespace()}"
