"""Keeps the other IPv4 addresses of a network while its first one is removed.

The kernel calls them secondary addresses. It removes them together with the first one unless
``promote_secondaries`` is set.
"""

import contextlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

ROOT: Final = Path("/proc/sys/net/ipv4/conf")


def keeps_secondaries(device: str, root: Path = ROOT) -> bool:
    """Return whether the first address of a network can leave *device* without the others."""
    files = (root / name / "promote_secondaries" for name in (device, "all"))
    with contextlib.suppress(OSError):
        return any(file.read_bytes().strip() != b"0" for file in files)
    return False


@contextlib.contextmanager
def kept_secondaries(devices: Iterable[str], root: Path = ROOT) -> Iterator[None]:
    """Set ``promote_secondaries`` of *devices* during the block if it is off.

    If the kernel forbids that, the addresses are lost.
    """
    changed: list[Path] = []
    for device in devices:
        file = root / device / "promote_secondaries"
        with contextlib.suppress(OSError):
            if file.read_bytes().strip() == b"0":
                file.write_bytes(b"1")
                changed.append(file)
    try:
        yield
    finally:
        for file in changed:
            with contextlib.suppress(OSError):
                file.write_bytes(b"0")
