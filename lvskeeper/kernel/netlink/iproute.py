"""Runs requests of pyroute2, which is imported on first use: that takes 0.2 s and 12 MiB."""

import asyncio
import gc
from collections.abc import Awaitable, Callable
from typing import Any

lazy import pyroute2

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.own_loop import run_in_own_loop


def with_route[T](work: Callable[[Any], Awaitable[T]], failure: str, deadline: float | None) -> T:
    """Do *work* with an ``AsyncIPRoute`` in the network namespace of this thread, and block.

    Raises :class:`OperatorError` with the text *failure*, also after *deadline* seconds.
    """
    connect = pyroute2.AsyncIPRoute  # the import does not count against the deadline

    async def run() -> T:
        async with asyncio.timeout(deadline), connect() as route:
            return await work(route)

    try:
        return run_in_own_loop(run)
    except (OSError, pyroute2.NetlinkError, pyroute2.NetlinkDecodeError) as error:
        reason = str(error) or "the kernel does not answer"
        raise OperatorError(f"{failure}: {reason}", status=ExitStatus.KERNEL) from error
    finally:
        # pyroute2 leaves reference cycles. A reload pauses the garbage collector and then freezes
        # all objects, so the cycles would never be freed.
        if not gc.isenabled():
            gc.collect(0)
