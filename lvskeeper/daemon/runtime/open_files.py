"""Raises the limit of open files of a role."""

import resource
from typing import Final

MAX_FILES: Final = 65_536
"""An instance with a VMAC needs five descriptors, a BFD session one. The usual limit is 1,024."""
FIRST_LIMIT: Final = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
"""The soft limit with which the daemon was started."""


def allow_open_files(number: int = MAX_FILES) -> int:
    """Let this process open *number* files, or what the hard limit allows; return how many."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return number
    limit = number if hard == resource.RLIM_INFINITY else min(hard, number)
    if soft < limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit
