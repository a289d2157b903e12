"""Gives the clients and real servers of the demonstration precedence over the directors."""

import contextlib
import os
from collections.abc import Iterator
from typing import Final

PRECEDENCE: Final = 5
"""Steps of niceness; five give a process three times the share of a busy CPU."""


@contextlib.contextmanager
def higher_priority() -> Iterator[None]:
    """Raise the priority of the processes and threads that this thread starts in the block.

    Real clients and servers have machines of their own. Here they share the CPUs with the daemons,
    and their waiting would count as a director's outage.
    """
    before = os.getpriority(os.PRIO_PROCESS, 0)
    with contextlib.suppress(PermissionError):  # a container may lack CAP_SYS_NICE
        os.setpriority(os.PRIO_PROCESS, 0, before - PRECEDENCE)
    try:
        yield
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, before)
