"""The table of all kinds of problems, in docs/troubleshooting.md."""

from typing import Final

from lvskeeper.observe.problem_kinds import TO_DOCTOR, ProblemKind

_HEAD: Final = "| kind | what it means | what to do |\n| --- | --- | --- |\n"


def with_kinds(page: str) -> str:
    """Return the text of *page* with the current table, and the list after it, at its end."""
    kinds = sorted(ProblemKind, key=lambda kind: kind.value)
    rows = "".join(
        f"| `{kind.value}` | {kind.meaning} {kind.effect} "
        f"| {kind.step.format('NAME').removesuffix(TO_DOCTOR)} |\n"
        for kind in kinds
    )
    ignored = ", ".join(f"`{kind.value}`" for kind in kinds if not kind.stops_ready)
    ready = (
        "A problem makes `lvskeeper status --is-ready` fail, unless your own order causes it, or "
        f"it has one of these kinds:\n{ignored}.\n"
    )
    return f"{page[: page.index(_HEAD)]}{_HEAD}{rows}\n{ready}"
