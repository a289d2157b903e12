"""The list of problems as a metric."""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from lvskeeper.observe.metrics.metric import Facts, Metric, Sample
from lvskeeper.observe.problem_kinds import ProblemKind


def _problems(facts: Facts) -> Iterable[Sample]:
    found = Counter(
        (problem.kind.value, problem.subject, problem.cost.value)
        for problem in facts.snapshot.problems
    )
    return ((labels, float(number)) for labels, number in found.items())


PROBLEM_METRICS: Final = (
    Metric(
        "lvskeeper_problems",
        "The problems that `lvskeeper status` lists; absent while there is none. `cost` is outage "
        "(clients come to this director and are not served), risk or none. `kind` is one of "
        f"{', '.join(kind.value for kind in ProblemKind)}.",
        ("kind", "subject", "cost"),
        _problems,
    ),
)
