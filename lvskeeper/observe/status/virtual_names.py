"""The names by which an operator may call a virtual server."""

from collections.abc import Collection, Iterable


def names_of(
    name: str, services: Iterable[str] = (), addresses: Iterable[str] = ()
) -> frozenset[str]:
    """Return the names that mean the virtual server *name*.

    These are its name in status and its services (``tcp 192.0.2.1:80``), each with or without the
    first word, and its addresses.
    """
    full = {name, *services}
    short = {candidate.partition(" ")[2] for candidate in full} - {""}
    return frozenset(full | short | {*addresses})


def first_unknown(wanted: Iterable[str], known: Collection[frozenset[str]]) -> str:
    """Return the first name in *wanted* that no set in *known* contains; empty if there is none."""
    return next((name for name in wanted if not any(name in names for names in known)), "")
