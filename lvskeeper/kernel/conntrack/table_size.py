"""Reads how full the conntrack table is from sysctls, which does not load the module."""

from typing import Final

from lvskeeper.kernel.system.sysctls import read_number

NEARLY_FULL: Final = 0.9
"""From this share of the limit on, a new connection may find no room at any moment."""

LIMIT: Final = "net/netfilter/nf_conntrack_max"

SMALL_TABLE: Final = 65536
"""The kernel's default of the limit on machines with 1 to 4 GiB."""


def smallest_for(wanted: int) -> int:
    """Return the smallest limit that is no problem for a configuration that *wanted* so many.

    Even small pools have more ports than a default table, so they say little about the load.
    """
    return min(wanted, SMALL_TABLE)


def entry_limit() -> int:
    """Return ``nf_conntrack_max``, 0 if connection tracking is not loaded."""
    return read_number(LIMIT) or 0


def entries() -> int:
    """Return how many connections the kernel tracks in this network namespace."""
    return read_number("net/netfilter/nf_conntrack_count") or 0


def is_nearly_full() -> bool:
    """Return whether the table of this network namespace is full, or will be soon."""
    return (count := entries()) > 0 and 0 < NEARLY_FULL * entry_limit() <= count
