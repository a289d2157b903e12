"""Lets jobs that run side by side share what takes long to build."""

import contextlib
import fcntl
from collections.abc import Iterator

from support.paths import ROOT

CHECKOUT = "checkout"
"""The lock of each build that writes into the checkout: the eBPF objects, and dist/."""


@contextlib.contextmanager
def locked(name: str) -> Iterator[None]:
    """Wait until no other process builds *name*; then look whether that one has built it."""
    folder = ROOT / ".cache/locks"
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / name).open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield
