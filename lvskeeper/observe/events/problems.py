"""The events that follow the list of problems."""

from typing import Annotated, ClassVar, final, override

from lvskeeper.observe.events.event import Event, Level


@final
class ProblemBegan(Event, frozen=True):
    """`lvskeeper status` lists a new problem, or one with another cost or count than before.

    Its level is error if clients fail, unless your own order causes that.
    """

    NAME: ClassVar = "problem_began"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It is the problem itself; `problem_ended` reports its end."
    CURE: ClassVar = "Follow `remedy`."
    IS_FOR_MONITORS: ClassVar = True
    kind: Annotated[str, "its [kind](../troubleshooting.md#each-kind-of-problem)"]
    subject: Annotated[str, "what has it; absent for the daemon"]
    cost: Annotated[str, "outage, risk or none"]
    text: Annotated[str, "what is wrong, and why"]
    remedy: Annotated[str, "what to do"]
    count: Annotated[int | None, "how many problems have this kind and subject, if several"] = None
    ordered: Annotated[bool | None, "whether an operator has asked for it"] = None

    @property
    @override
    def level(self) -> Level:
        return Level.ERROR if self.cost == "outage" and not self.ordered else self.LEVEL


@final
class ProblemEnded(Event, frozen=True):
    """`lvskeeper status` no longer lists any problem of this kind and subject."""

    NAME: ClassVar = "problem_ended"
    LEVEL: ClassVar = Level.NOTICE
    IS_FOR_MONITORS: ClassVar = True
    kind: Annotated[str, "as in `problem_began`, like the next four"]
    subject: Annotated[str, "what had it"]
    cost: Annotated[str, "outage, risk or none"]
    text: Annotated[str, "what was wrong"]
    remedy: Annotated[str, "what was advised"]
    lasted: Annotated[str, "how long it was in the list"]
