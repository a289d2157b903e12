"""Changes the network namespace of a process, for ``net_namespace`` and ``net_namespace_ipvs``.

A namespace belongs to a thread, and to the threads and processes that it starts afterwards. An open
socket stays in the namespace where it was opened.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from threading import get_native_id
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError

FOLDER: Final = Path("/run/netns")
"""Where ``ip netns`` keeps the namespaces with a name."""
FIRST: Final = Path("/proc/1/ns/net")
"""The namespace of the machine's first process, which has no name."""


def _current() -> Path:
    """Return the namespace of this thread; Linux has ``/proc/thread-self`` only since 3.17."""
    return Path(f"/proc/self/task/{get_native_id()}/ns/net")


def enter_namespace(name: str, keyword: str = "net_namespace") -> bool:
    """Change to the network namespace *name*; return False if this thread is there already.

    The empty name stands for the namespace of the machine's first process. Raises
    :class:`~lvskeeper.errors.OperatorError` if there is no such namespace, or if the process has no
    right to enter it.
    """
    path = FOLDER / name if name else FIRST
    what = f"the network namespace {name}" if name else "the machine's first network namespace"
    try:
        if os.path.samestat(path.stat(), _current().stat()):
            return False
        with path.open("rb") as file:
            change_namespace(file.fileno())
    except FileNotFoundError:
        raise OperatorError(
            f"there is no network namespace {name}",
            status=ExitStatus.NOT_FOUND,
            hint=f"Create it with `ip netns add {name}`, or correct {keyword}.",
        ) from None
    except PermissionError:
        hint = "Run the command as root."
        if keyword == "net_namespace":
            hint += f" For the service, set NetworkNamespacePath={path} in its unit."
        else:
            hint += (
                " For the service, docs/guides/namespaces.md lists the lines that its unit needs."
            )
        raise OperatorError(
            f"no right to enter {what}: that needs CAP_SYS_ADMIN",
            status=ExitStatus.PERMISSION,
            hint=hint,
        ) from None
    except OSError as error:
        raise OperatorError(
            f"cannot enter {what}: {os.strerror(error.errno or 0)}",
            status=ExitStatus.KERNEL,
            hint=f"{path} must be a namespace made by `ip netns add`.",
        ) from error
    return True


def join_process(process: int) -> None:
    """Change to the network namespace of *process*. Raises ``OSError``."""
    with Path(f"/proc/{process}/ns/net").open("rb") as file:
        if not os.path.samestat(os.fstat(file.fileno()), _current().stat()):
            change_namespace(file.fileno())


@contextlib.contextmanager
def inside_ipvs_namespace(name: str | None) -> Iterator[bool]:
    """Run the block in the IPVS namespace *name*; with ``None``, stay in the current namespace.

    Yield whether the thread changed its namespace. Raises as :func:`enter_namespace` does.
    """
    if name is None:
        yield False
        return
    with _current().open("rb") as before:
        moved = enter_namespace(name, "net_namespace_ipvs")
        try:
            yield moved
        finally:
            if moved:
                change_namespace(before.fileno())


@final
class _Outside:
    """Lets a thread work in the namespace *outside* for a moment, and then again *inside*."""

    def __init__(self, outside: int, inside: int) -> None:
        self._outside: Final = outside
        self._inside: Final = inside

    def __enter__(self) -> None:
        change_namespace(self._outside)

    def __exit__(self, *_: object) -> None:
        change_namespace(self._inside)


_ipvs: str | None = None
_outside: contextlib.AbstractContextManager[None] = contextlib.nullcontext()


def choose_ipvs_namespace(name: str | None) -> bool:
    """Choose the namespace *name* for IPVS in processes forked later; ``None`` keeps this one.

    Return whether that is another namespace than the present one. Raises as
    :func:`enter_namespace` does.
    """
    global _ipvs  # noqa: PLW0603 - children inherit it
    with inside_ipvs_namespace(name) as elsewhere:
        _ipvs = name if elsewhere else None
    return _ipvs is not None


def ipvs_namespace() -> str | None:
    """Return the namespace that was chosen for IPVS; ``None`` if it is the present one."""
    return _ipvs


def separate_ipvs() -> None:
    """Enter the namespace of IPVS for good, if the parent process has chosen one.

    Health checks and scripts return to the original namespace through :func:`outside_ipvs`. Call
    this function before the process starts a thread. Raises as :func:`enter_namespace` does.
    """
    global _outside  # noqa: PLW0603 - like the namespace, it belongs to the whole process
    if _ipvs is not None:
        before = os.open(_current(), os.O_RDONLY | os.O_CLOEXEC)
        enter_namespace(_ipvs, "net_namespace_ipvs")
        _outside = _Outside(before, os.open(_current(), os.O_RDONLY | os.O_CLOEXEC))


def outside_ipvs() -> contextlib.AbstractContextManager[None]:
    """Let this thread open sockets and start programs in the namespace of checks and scripts.

    The block must not await anything. It does nothing where IPVS has no namespace of its own.
    """
    return _outside


def ipvs_is_separate() -> bool:
    """Return whether this process works in a namespace of IPVS, apart from checks and scripts."""
    return isinstance(_outside, _Outside)


def change_namespace(descriptor: int) -> None:
    """Change this thread to the network namespace *descriptor*. Raises ``OSError``."""
    os.setns(descriptor, os.CLONE_NEWNET)


def leave_for_new_namespace() -> None:
    """Let this thread work in a new, empty network namespace; raises ``OSError`` on failure."""
    os.unshare(os.CLONE_NEWNET)
