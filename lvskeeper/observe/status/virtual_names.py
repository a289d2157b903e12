"""The names by which an operator may call a virtual server."""

from collections.abc import Collection, Iterable


def names_of(
    name: str, services: Iterable[str] = (), addresses: Iterable[str] = ()
) -> frozenset[str]:
    """Return the names that mean the virtual server *name*.

    That is its name in status, each of its services (``tcp 192.0.2.1:80``), both also without
    their first word, and each of its addresses.
    """
    full = {name, *services}
    short = {candidate.partition(" ")[2] for candidate in full} - {""}
    return frozenset(full | short | {*addresses})


def first_unknown(wanted: Iterable[str], known: Collection[frozenset[str]]) -> str:
    """Return the first of *wanted* that is a name in none of *known*; empty if there is none."""
    return next((name for name in wanted if not any(name in names for names in known)), "")
