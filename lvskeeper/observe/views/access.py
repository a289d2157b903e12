"""The state of access rules, and the orders of ``lvskeeper deny``."""

from typing import final

from msgspec import Struct


@final
class RefusedView(Struct, frozen=True):
    """The access rules of a virtual server, and what they have refused."""

    virtual_server: str
    rules: str
    packets: dict[str, int]
    """Refused packets by keyword; ``command`` is ``lvskeeper deny``."""
    busiest: dict[str, int]
    """The addresses with the most refused packets, around the last refusal."""
    last_age: float | None = None
    """Seconds since the last refusal that this director has seen."""
    wave_age: float | None = None
    """Seconds since the present wave of refusals began."""


@final
class DenialView(Struct, frozen=True):
    """An order of ``lvskeeper deny``."""

    network: str
    age: float
    seconds_left: float | None
    by: str
    reason: str


@final
class AccessView(Struct, frozen=True):
    """Which clients a director refuses."""

    refused: tuple[RefusedView, ...] = ()
    denials: tuple[DenialView, ...] = ()


@final
class DenyResult(Struct, frozen=True):
    """The answer to ``lvskeeper deny``."""

    denials: tuple[DenialView, ...]
    nodes: dict[str, str] = {}
    """The other nodes, each with the reason why it lacks the order; empty if it has it."""
    not_stored: str = ""
    """Why the orders could not be stored; they are in force regardless."""
    changed: bool = True
    """False if this director already was in the ordered state."""
