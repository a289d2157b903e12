"""Plays a story with both programs. A difference counts only if each further play repeats it."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import product
from textwrap import indent
from typing import Final, NamedTuple

from versus_keepalived.script_timing import pair
from versus_keepalived.script_timing.limits import limit_of
from versus_keepalived.script_timing.stories import Story
from versus_keepalived.script_timing.timeline import (
    EXTRA,
    MISSING,
    Difference,
    Event,
    Timeline,
    differences,
    side_by_side,
)

MAX_PLAYS: Final = 3
"""A stall of the machine seldom hits the same step each time, but a fault of the program does."""
MAX_SHOWN: Final = 6
"""Differences that are printed for a step. One late event differs from each of the others."""


class Comparison(NamedTuple):
    """One step in one play of each program."""

    reference: list[Event]
    own: list[Event]
    unexplained: list[Difference]
    limits: set[str]

    @property
    def has_same_events(self) -> bool:
        return not any(one.kind in {MISSING, EXTRA} for one in self.unexplained)


def _closest(comparisons: list[Comparison]) -> Comparison:
    """Return the best comparison. Of its times, only those count that differ in each play."""
    complete = [one for one in comparisons if one.has_same_events]
    best = min(complete or comparisons, key=lambda one: len(one.unexplained))
    keys = [{difference.key for difference in one.unexplained} for one in complete]
    lasting = [one for one in best.unexplained if all(one.key in found for found in keys)]
    return best._replace(unexplained=lasting)


@dataclass
class Verdict:
    story: Story
    references: list[Timeline] = field(default_factory=list)
    owns: list[Timeline] = field(default_factory=list)
    error: str = ""

    def compare(self, number: int, reference: Timeline, own: Timeline) -> Comparison:
        step, events = self.story.steps[number], (reference.steps[number], own.steps[number])
        found = differences(*events, step.phase)
        limits = {one: limit_of(self.story, step, events[1], one) for one in found}
        unexplained = [one for one, limit in limits.items() if not limit]
        return Comparison(*events, unexplained, set(limits.values()) - {None})

    def closest(self) -> list[Comparison]:
        """Return for each step the plays that differ least, with the differences that count."""
        plays = list(product(self.references, self.owns))
        return [
            _closest([self.compare(number, *both) for both in plays])
            for number in range(len(self.story.steps) if plays else 0)
        ]

    @property
    def is_equal(self) -> bool:
        return not self.error and not any(step.unexplained for step in self.closest())

    def report(self, *, whole: bool = False) -> str:
        """Return the first file and the steps, with both timelines where they differ."""
        text = indent(self.story.text(self.story.steps[0].file), "    ")
        for number, step in enumerate(self.closest()):
            text += f"  step {number + 1}, {self.story.steps[number]}\n"
            if whole or step.unexplained:
                text += side_by_side(step.reference, step.own)
                text += "".join(f"    ! {one}\n" for one in step.unexplained[:MAX_SHOWN])
                text += "".join(f"    accepted: {limit}\n" for limit in sorted(step.limits))
        return text + self.error


def judge(
    story: Story, max_plays: int = MAX_PLAYS, play: Callable[[Story, str], Timeline] = pair.play
) -> Verdict:
    """Compare the timelines of *story*. Both programs run at once, so both meet the same load."""
    verdict = Verdict(story)
    for _ in range(max_plays):
        try:
            with ThreadPoolExecutor() as pool:
                reference, own = pool.map(play, [story] * 2, ["keepalived", "lvskeeper"])
        except pair.PlayError as error:
            verdict.error = str(error)
            break
        verdict.references.append(reference)
        verdict.owns.append(own)
        if verdict.is_equal:
            break
    return verdict
