"""Settings of the C library's heap."""

import contextlib
import ctypes
from typing import Final

_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8
"""``malloc.h``"""
_LARGE: Final = 260 * 1024
"""Bytes. asyncio allocates 256 KiB for each read of a socket, which must not cost a mapping."""


def return_large_blocks() -> None:
    """Give the memory of large blocks back to the system as soon as they are free.

    By default glibc does so only until the first large block is freed. It then takes large blocks
    from the heap, which keeps their pages: a configuration of 10,000 real servers left 17 MB there.
    """
    _set(_M_MMAP_THRESHOLD, _LARGE)


def share_one_heap() -> None:
    """Let all new threads use the heap of the main thread.

    Otherwise each thread keeps the memory of its largest job, so a pool grows until every thread
    has had that job. The router must not call this: its real-time thread would wait for other
    threads to release the heap.
    """
    _set(_M_ARENA_MAX, 1)


def _set(parameter: int, value: int) -> None:
    with contextlib.suppress(AttributeError):  # other C libraries do not have it
        ctypes.CDLL(None).mallopt(parameter, value)
