"""Compares the release of a kernel with a version of Linux."""

import os
import re
from typing import Final

NFT_FULLNAT: Final = "5.2"
"""The first Linux on which nftables can provide FULLNAT."""


def is_at_least(version: str, release: str = os.uname().release) -> bool:
    """Return whether *release*, by default the running one, is *version* or newer."""
    return _numbers(release) >= _numbers(version)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)))
