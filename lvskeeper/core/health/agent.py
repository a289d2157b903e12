"""AGENT_CHECK: the answers of HAProxy's agents, one line of words.

https://docs.haproxy.org/3.1/configuration.html#5.2-agent-check

An agent may leave out what has not changed: ``75%`` does not end an earlier ``drain``.
"""

import re
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

MAX_ANSWER_SIZE: Final = 4096
"""Bytes. Longest answer."""
MAX_PERCENT: Final = 25_600
"""As in HAProxy."""
MAX_WEIGHT: Final = 65_535

_WEIGHT: Final = re.compile(r"[0-9]{1,9}%|weight:[0-9]{1,9}%?")
_SEPARATORS: Final = re.compile(r"[ \t,]+")


@final
class Said(Struct, frozen=True):
    """A word from an agent's answer, and since when it holds."""

    word: str
    since: float
    """Seconds since 1970, because it outlives a reboot."""


@final
class AgentState(Struct, frozen=True, omit_defaults=True):
    """The last word of an agent on each subject."""

    health: Said | None = None
    admission: Said | None = None
    share: Said | None = None
    reason: str = ""
    """Why it is down, if the agent has said so."""

    @property
    def up(self) -> bool:
        """Whether the server may stay in the table."""
        return self.health is None or self.health.word == "up"

    @property
    def words(self) -> tuple[Said, ...]:
        """The words that are in force."""
        return tuple(said for said in (self.health, self.admission, self.share) if said)

    def weight(self, configured: int) -> int | None:
        """Return the agent's weight for a server with weight *configured*, or ``None``."""
        if self.admission is not None and self.admission.word != "ready":
            return 0
        if self.share is None:
            return None
        text = self.share.word.removeprefix("weight:")
        number = int(text.removesuffix("%"))
        if not text.endswith("%"):
            return min(number, MAX_WEIGHT)
        weight = configured * min(number, MAX_PERCENT) // 100
        # HAProxy rounds down to 0, which would drain each server with the default weight
        lowest = 1 if number and configured else 0
        highest = max(configured, MAX_WEIGHT)
        return max(lowest, min(weight, highest))


SILENCE: Final = AgentState()
"""The state before the first answer."""


def read_agent(line: str, before: AgentState, now: float) -> AgentState | None:
    """Return the state after the answer *line*; ``None`` if it has no word that is known."""
    text, _, reason = line.partition("#")
    words: dict[str, str] = {}
    known = False
    for word in _SEPARATORS.split(text.strip().lower()):
        if word in {"up", "down", "fail", "failed", "stopped"}:
            words["health"] = word
        elif word in {"ready", "drain", "maint"}:
            words["admission"] = word
        elif _WEIGHT.fullmatch(word):
            words["share"] = word
        elif not word.startswith("maxconn:"):  # `uthreshold` limits connections
            continue
        known = True
    news = {
        subject: Said(word, now)
        for subject, word in words.items()
        if (last := getattr(before, subject)) is None or last.word != word
    }
    state = replace(before, **news)
    if "health" in words:
        state = replace(state, reason="" if state.up else reason.strip() or words["health"])
    return state if known else None


def is_valid(state: AgentState) -> bool:
    """Return whether a *state* from a file has a weight that an agent can have said."""
    return state.share is None or _WEIGHT.fullmatch(state.share.word) is not None
