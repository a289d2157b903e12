"""The table of all kinds of problems, in docs/troubleshooting.md."""

from typing import Final

from lvskeeper.observe.problem_kinds import TO_DOCTOR, ProblemKind

_HEAD: Final = (
    "| kind | meaning | for clients | what to do | stops `--is-ready` |\n"
    "| --- | --- | --- | --- | --- |\n"
)


def with_kinds(page: str) -> str:
    """Return the text of *page* with the current rows in the table that ends it."""
    rows = (
        f"| `{kind.label}` | {kind.meaning} | {kind.effect} "
        f"| {kind.step.format('NAME').removesuffix(TO_DOCTOR)} "
        f"| {'yes' if kind.stops_ready else 'no'} |\n"
        for kind in sorted(ProblemKind, key=lambda kind: kind.label)
    )
    return page[: page.index(_HEAD)] + _HEAD + "".join(rows)
