"""Runs a coroutine in a thread that has no event loop."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, final


@final
class _Loop(asyncio.SelectorEventLoop):
    def __del__(self) -> None:
        """Do nothing: asyncio would try to close a half-built loop, and print a traceback."""


def run_in_own_loop[T](work: Callable[[], Coroutine[Any, Any, T]]) -> T:
    """Like :func:`asyncio.run`, but a lack of descriptors only raises ``OSError``."""
    with asyncio.Runner(loop_factory=_Loop) as runner:
        return runner.run(work())
