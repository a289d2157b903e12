"""Parts of the small tables whose sets are filled by packets, and only read by the daemon.

Elements end by their timeouts. A change by the daemon would be a transaction, which every watcher
of the ruleset notices, and which makes ``fast_path`` learn its flows again.
"""

from collections.abc import Iterable
from typing import Final

from lvskeeper.core.fullnat.nft_parts import FAMILY
from lvskeeper.kernel_names import numbered

MAX_ELEMENTS: Final = 65_536
"""Limit of each set that packets fill. A smaller one would also be allocated at once."""
ENDED: Final = "timeout 1ms"
"""Ends an element. Before Linux 6.5, ``delete`` in a rule could leak it and fill the set."""
COLLECTED_OFTEN: Final = " gc-interval 250ms;"
"""Ended elements count for the size until the kernel collects them."""
CLOCK_TOLERANCE: Final = 0.05
"""Seconds. The kernel counts in ticks, and leaves an ended element a last one."""
ALIVE: Final = "alive"
"""A set that has TCP's number for as long as the daemon sends a marked segment now and then."""


def timed(timeout: float, size: int = MAX_ELEMENTS) -> str:
    """Return the options of a set or map whose elements end after *timeout* seconds."""
    return f"size {size}; flags dynamic,timeout; timeout {timeout * 1000:.0f}ms;"


def timed_set(name: str, key: str, timeout: float, more: str = "") -> str:
    """Return the declaration of such a set."""
    return f"set {name} {{ {key}; {timed(timeout)}{more} }}"


def chain_lines(name: str, rules: Iterable[str], hook: str = "") -> list[str]:
    """Return a chain; with a *hook* and its priority, it receives packets from the kernel."""
    head = [f"type filter hook {hook}; policy accept;"] if hook else []
    return [f"chain {name} {{", *(f"\t{rule}" for rule in (*head, *rules)), "}"]


def table_text(name: str, lines: Iterable[str]) -> str:
    """Return this daemon's table *name*."""
    body = "".join(f"\t{line}\n" for line in lines)
    return f"table {FAMILY} {numbered(name)} {{\n{body}}}\n"
