"""One planned change, and its effect on clients."""

from collections.abc import Collection, Iterator, Mapping
from enum import StrEnum
from typing import Final, assert_never, final

from msgspec import Struct

from lvskeeper.core.ipvs.operation import DelService, Impact, Operation


@final
class Effect(StrEnum):
    """What a change does to clients, from harmless to severe."""

    NOTHING = "nothing"
    """No client can notice it."""
    IN_PLACE = "in place"
    """New connections use it; established ones continue."""
    CONNECTIONS = "affects connections"
    """Established connections may end or move to the peer."""
    INTERRUPTS = "interrupts"
    """A service or an address is unavailable, for a moment or permanently."""
    RESTART = "needs a restart"
    """It is only read when the daemon starts."""


SUMMARIES: Final = {
    Effect.CONNECTIONS: ("affects connections", "affect connections"),
    Effect.INTERRUPTS: ("interrupts a service", "interrupt services"),
    Effect.RESTART: ("needs a restart", "need a restart"),
}
"""The effects that a summary counts, in the singular and the plural."""


@final
class Change(Struct, frozen=True):
    """One change as text, and its effect."""

    what: str
    impact: Effect
    area: str = "services"
    """Its topic: services, checks, addresses, rules, vrrp, scripts or settings."""
    waiting: bool = False
    """It happens later, after a successful check or an election."""


type Meaning = tuple[str, Effect]
"""The keyword or another name of a field, and the effect of its change."""


def effect_of(operation: Operation) -> Effect:
    """Return the effect of an operation on the IPVS table."""
    if isinstance(operation, DelService):
        return Effect.INTERRUPTS
    match operation.impact:
        case Impact.NONE:
            return Effect.NOTHING
        case Impact.NEW_FLOWS:
            return Effect.IN_PLACE
        case Impact.BREAKS_FLOWS:
            return Effect.CONNECTIONS
        case other:
            assert_never(other)


def field_changes(
    old: object, new: object, meanings: Mapping[str, Meaning], prefix: str, area: str
) -> Iterator[Change]:
    """Yield a change for each field of *meanings* that differs between two structs of one type.

    Simple values are shown. Values that are long or may contain a secret are not.
    """
    for name, (words, effect) in meanings.items():
        before, after = getattr(old, name), getattr(new, name)
        if before != after:
            if isinstance(before, bool) or isinstance(after, bool):  # a switch that is not written
                before, after = ("default" if it is None else it for it in (before, after))
            shown = f" {_shown(before)} -> {_shown(after)}" if _simple(before, after) else ""
            verb = "" if shown else " changed"
            yield Change(f"{prefix}{words}{shown}{verb}", effect, area)


def other_changes(
    old: Struct, new: object, known: Collection[str], prefix: str
) -> Iterator[Change]:
    """Yield the changes of all fields that are not in *known*, so that no change is missing."""
    for name in old.__struct_fields__:
        if name not in known and getattr(old, name) != getattr(new, name):
            yield Change(f"{prefix}{name} changed", Effect.IN_PLACE, "settings")


def _simple(*values: object) -> bool:
    return all(value is None or isinstance(value, bool | int | float | str) for value in values)


def _shown(value: object) -> str:
    match value:
        case None | "":
            return "none"
        case bool():
            return "on" if value else "off"
        case float():
            return f"{value:g}"
        case _:
            return str(value)
