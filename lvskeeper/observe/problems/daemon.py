"""Problems of the daemon itself: its processes and its configuration."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.text_table import format_age
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.snapshot import DEATH_TIMEOUT, DaemonView

OFTEN: Final = 3
"""This many restarts indicate a persistent problem."""


def of_daemon(daemon: DaemonView) -> Iterator[Problem]:
    """Yield the processes that keep dying, and a failed reload."""
    for role in daemon.roles:
        if role.deaths >= OFTEN:
            text = f"the {role_title(role.name)} has died {role.deaths} times in the last"
            yield Problem.of(Kind.PROCESS_DIES, role.name, f"{text} {DEATH_TIMEOUT / 60:g} minutes")
    if daemon.reload_result not in {"", "applied"}:
        text = f"the last reload, {format_age(daemon.reload_age)} ago, has failed"
        yield Problem.of(Kind.RELOAD_FAILED, "", text, daemon.last_reload)


def of_mistake(code: str, text: str, hint: str = "") -> Problem:
    """Return the problem for a warning about the configuration."""
    off = f"Then reload. If it is intended, add `warnings_off {code}` to global_defs."
    return Problem.of(Kind.FILE_MISTAKE, code, text, remedy=hint and f"{hint} {off}")
