"""Where the laboratory keeps its files: in the checkout, or else in the user's cache."""

from pathlib import Path
from typing import Final

_TOP: Final = Path(__file__).resolve().parents[3]
IN_CHECKOUT: Final = (_TOP / "packaging/kernel.sh").exists()
_CACHE: Final = _TOP / ".cache" if IN_CHECKOUT else Path.home() / ".cache/lvskeeper"

CACHE: Final = _CACHE / "lab"
"""Unpacked kernel images, and the log of the console."""
FETCHED: Final = _CACHE / "kernels"
"""Folder where ``packaging/kernel.sh`` unpacks kernels that are not installed."""
