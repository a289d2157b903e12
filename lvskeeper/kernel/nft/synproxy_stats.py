"""Reads the counters of SYN cookies, from a stock kernel or a FULLNAT kernel."""

from pathlib import Path
from typing import Final

from lvskeeper.core.fullnat.counters import parse_extended, parse_synproxy

ROOT: Final = Path("/proc/net")
"""Shows the network namespace of the process."""

STOCK: Final = "stat/synproxy"
"""Exists once the module nf_synproxy_core is loaded."""

EXTENDED: Final = "ip_vs_ext_stats"
"""Exists only in FULLNAT kernels."""

MAX_SIZE: Final = 1 << 20
"""Characters. Most that is read; 50 counters of 256 CPUs take 150 kB."""


def read_counters(root: Path = ROOT) -> dict[str, int]:
    """Return the counters by the kernel's names; empty if this kernel has none.

    Raises nothing, because each of the two files is optional. Costs some 50 microseconds.
    """
    return parse_synproxy(_text(root / STOCK)) | parse_extended(_text(root / EXTENDED))


def _text(path: Path) -> str:
    try:
        with path.open(encoding="ascii", errors="replace") as file:
            return file.read(MAX_SIZE)
    except OSError:
        return ""
