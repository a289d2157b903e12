"""The page docs/reference/events.md."""

import inspect
from typing import get_type_hints

from lvskeeper.observe.events.catalogue import catalogue
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import LEVEL_NAMES

_HEAD = """\
# Events

Each line of the log is one event. It has a timestamp, the level, the name, the process that logged
it (`role`), and the fields below. Names and fields are stable. `lvskeeper run --log-format` selects
the format, for example `console`, `json` or `keyvalue`.

Each warning and error names the [kind of problem](../troubleshooting.md#each-kind-of-problem) that
`lvskeeper status` lists while its cause lasts, or says why it leaves none. Unless an event has
a step of its own, here or in its field `hint`, follow that of its kind. For a monitor,
[`problem_began`](#problem_began) and [`problem_ended`](#problem_ended) are enough.

This page is generated from `lvskeeper/observe/events/`.
"""


def render() -> str:
    """Return the page."""
    kinds = [*catalogue()]
    contents = " · ".join(f"[{kind.NAME}](#{kind.NAME})" for kind in kinds)
    return "\n".join([_HEAD, contents, "", *map(_section, kinds)])


def _section(kind: type[Event]) -> str:
    meaning = " ".join(inspect.cleandoc(kind.__doc__ or "").split())
    lines = [f"## {kind.NAME}", "", f"*{LEVEL_NAMES[kind.LEVEL]}* · {meaning}", ""]
    if kind.CURE:
        lines += [f"**What to do:** {kind.CURE}", ""]
    if kind.PROBLEMS:
        labels = " or ".join(f"`{problem.value}`" for problem in kind.PROBLEMS)
        lines += [f"**Problem while it lasts:** {labels}. {kind.MOMENTARY}".rstrip(), ""]
    elif kind.MOMENTARY:
        lines += [f"**No lasting problem:** {kind.MOMENTARY}", ""]
    hints = get_type_hints(kind, include_extras=True)
    lines += ["| field | meaning |", "| --- | --- |"]
    for name in kind.field_names():
        lines.append(f"| `{name}` | {hints[name].__metadata__[0]} |")
    return "\n".join([*lines, ""])
