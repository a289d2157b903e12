"""Describe an override, with the same text in every command and page."""

from typing import Final

from lvskeeper.observe.status.text_table import format_age
from lvskeeper.observe.views.director import OverrideView

MIN_SILENCE: Final = 2.0
"""Seconds; a shorter silence is not shown."""


def state_of(override: OverrideView) -> str:
    """Return the state that an override causes: ``draining``, ``weight 5`` or ``disabled``."""
    match override.kind, override.state:
        case "weight", _:
            return f"weight {override.weight}"
        case "disable", "drained":
            return "disabled, drained"
        case "disable", _:
            return "disabled"
        case _, state:
            return state


def silence_in_words(seconds: float) -> str:
    """Return what follows the number of a drain's connections."""
    return f", silent for {format_age(seconds)}" if seconds >= MIN_SILENCE else ""


def in_words(override: OverrideView) -> str:
    """Return the override with its progress, limits, author and reason."""
    text = state_of(override)
    if override.state == "draining" and override.connections is not None:
        text += f", {override.connections} open or closing connections left"
        text += silence_in_words(override.silent_for or 0)
    elif override.state == "drained" and override.connections:
        text += f", {override.connections} connections cut at the deadline"
    if override.deadline_in is not None:
        text += f", {format_age(override.deadline_in)} at most"
    if override.expires_in is not None:
        text += f", ends in {format_age(override.expires_in)}"
    if override.by:
        text += (
            f"; by {override.by}"
            if override.age < 1
            else f"; by {override.by} {format_age(override.age)} ago"
        )
    if override.reason:
        text += f": {override.reason}"
    return f"{text} ({override.note})" if override.note else text
