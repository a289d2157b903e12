"""Reads the files of the kernel that are polled, at a fraction of the cost of ``pathlib``."""

import os
from typing import Final

_READ_SIZE: Final = 8192


def read_proc_file(path: str) -> bytes:
    """Return the content of *path*. Raises ``OSError``."""
    descriptor, parts = os.open(path, os.O_RDONLY), []
    try:
        while part := os.read(descriptor, _READ_SIZE):
            parts.append(part)
    finally:
        os.close(descriptor)
    return b"".join(parts)
