"""Describe an override, with the same text in every command and page."""

from lvskeeper.observe.status.text_table import format_age
from lvskeeper.observe.status.views import OverrideView


def state_of(it: OverrideView) -> str:
    """Return the state that an override causes: ``draining``, ``weight 5`` or ``disabled``."""
    match it.kind, it.state:
        case "weight", _:
            return f"weight {it.weight}"
        case "disable", "drained":
            return "disabled, drained"
        case "disable", _:
            return "disabled"
        case _, state:
            return state


def in_words(it: OverrideView) -> str:
    """Return the override with its progress, limits, author and reason."""
    text = state_of(it)
    if it.state == "draining" and it.connections is not None:
        text += f", {it.connections} connections left"
    if it.deadline_in is not None:
        text += f", {format_age(it.deadline_in)} at most"
    if it.expires_in is not None:
        text += f", ends in {format_age(it.expires_in)}"
    if it.by:
        text += f"; by {it.by}" if it.age < 1 else f"; by {it.by} {format_age(it.age)} ago"
    if it.reason:
        text += f": {it.reason}"
    return f"{text} ({it.note})" if it.note else text
