"""A problem: something that is wrong now, with its cost for clients and its remedy."""

from typing import final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.observe.problem_kinds import ELSEWHERE, Cost, ProblemKind


@final
class Problem(Struct, frozen=True):
    """One problem. Make it with :meth:`of` or :meth:`headed`, which add the facts of its kind."""

    kind: ProblemKind
    text: str
    subject: str = ""
    """The name of what has it; empty for the daemon."""
    cause: str = ""
    lasted: float | None = None
    """Seconds, if they are known."""
    cost: Cost = Cost.RISK
    effect: str = ""
    """The cost as a sentence."""
    remedy: str = ""
    command: str = ""
    """The remedy as a shell command, if one is enough."""
    affects: tuple[str, ...] = ()
    """The names of other things whose explanations show it."""
    is_ordered: bool = False
    """Whether an operator has asked for it."""
    outputs: tuple[str, ...] = ()
    """What scripts have printed, as it stands in the cause. It may hold a secret."""
    role: str = ""
    """The process that does not answer."""
    of_file: bool = False
    """Whether it is a file that cannot be used."""

    @classmethod
    def of(
        cls,
        kind: ProblemKind,
        subject: str,
        text: str,
        cause: str = "",
        lasted: float | None = None,
        *,
        remedy: str = "",
        command: str = "",
        affects: tuple[str, ...] = (),
        is_ordered: bool = False,
        outputs: tuple[str, ...] = (),
    ) -> Problem:
        """Return a problem of *kind*; a *remedy* replaces the usual step of that kind."""
        return cls(
            kind,
            text,
            subject,
            cause,
            lasted,
            kind.cost,
            kind.effect,
            remedy or command or kind.step.format(subject),
            command,
            affects,
            is_ordered,
            outputs,
            role=subject if kind is ProblemKind.PROCESS_SILENT else "",
            of_file=kind is ProblemKind.FILE_UNUSABLE,
        )

    @classmethod
    def headed(
        cls, kind: ProblemKind, text: str, remedy: str = "", subject: str = "", *, heading: str = ""
    ) -> Problem:
        """Return a problem whose text begins with *heading*, or with that of its *kind*."""
        heading = heading or kind.heading
        names_a_feature = kind not in {ProblemKind.KERNEL_REFUSES, ProblemKind.FILE_UNUSABLE}
        subject = subject or (heading if names_a_feature else "")
        return cls.of(kind, subject, f"{heading}: {text}", remedy=remedy)

    @property
    def has_usual_remedy(self) -> bool:
        """Whether nothing better is known than the step of its kind."""
        return self.remedy == self.kind.step.format(self.subject)

    @property
    def sentence(self) -> str:
        """What is wrong, and why."""
        return f"{self.text}: {self.cause}" if self.cause else self.text

    @property
    def plain_cause(self) -> str:
        """The cause without what scripts have printed."""
        cause = self.cause
        for output in sorted(self.outputs, key=len, reverse=True):
            cause = cause.replace(f": {output}", "")
        return cause

    def observed(self, cost: Cost, effect: str) -> Problem:
        """Return it with another *cost* and *effect* than those of its kind."""
        return replace(self, cost=cost, effect=effect)

    def without_clients(self) -> Problem:
        """Return it for a director whose clients go to another one."""
        return self.observed(Cost.RISK, ELSEWHERE) if self.cost is Cost.OUTAGE else self
