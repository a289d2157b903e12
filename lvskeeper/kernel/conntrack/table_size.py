"""Reads how full the conntrack table is from sysctls, which does not load the module."""

from typing import Final

from lvskeeper.kernel.system.sysctls import read_number

NEARLY_FULL: Final = 0.9
"""From this share of the limit on, a new connection may find no room at any moment."""


def entry_limit() -> int:
    """Return ``nf_conntrack_max``, 0 if connection tracking is not loaded."""
    return read_number("net/netfilter/nf_conntrack_max") or 0


def entries() -> int:
    """Return how many connections the kernel tracks in this network namespace."""
    return read_number("net/netfilter/nf_conntrack_count") or 0


def is_nearly_full() -> bool:
    """Return whether the table of this network namespace is full, or will be soon."""
    return (count := entries()) > 0 and 0 < NEARLY_FULL * entry_limit() <= count
