"""A pytest plugin that checks the marker with which a test names its target.

A test without one runs with `make test`, whose result must depend only on the code.
"""

import inspect
from collections.abc import Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import Final

import pytest

TARGETS: Final = frozenset({"integration", "long", "package"})
"""Each of these markers takes a test out of `make test`."""
WAITING: Final = frozenset({"asyncio", "monotonic", "sleep", "wait_until"})
"""A test with one of these names depends on the load, unless it has the steady clock."""
MEASURING: Final = frozenset({
    "loop_delays", "perf_counter", "process_time", "real_time", "thread_time", "unqueued_time",
})  # fmt: skip
"""The steady clock does not replace these."""


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


@cache
def _names(test: FunctionType) -> set[str]:
    """Return the names that *test* uses, also through other functions of its file."""
    test = inspect.unwrap(test.hypothesis.inner_test if hasattr(test, "hypothesis") else test)
    names, left = set(), [test]
    while left:
        new = set(_names_in(left.pop().__code__)) - names
        names |= new
        left += [
            used
            for used in map(test.__globals__.get, new)
            if isinstance(used, FunctionType) and used.__globals__ is test.__globals__
        ]
    return names


def why_unsteady(item: pytest.Function) -> str:
    """Return how the machine's load, kernel or programs can change the result, or nothing."""
    markers = {marker.name for marker in item.iter_markers()}
    if "ipvs" in markers:
        # All are steady in the VM, but `make test` has time only for the claims
        return "" if "claim" in markers else "needs ip_vs and shows no claim"
    if "root" in markers:
        return "needs root, and so the machine's kernel"
    if "skipif" in markers:
        return "has `skipif`, and so depends on the machine"
    names = _names(item.function)
    if measuring := names & MEASURING:
        return f"measures time with `{min(measuring)}`"
    return _why_it_waits(item, names)


def _why_it_waits(item: pytest.Function, names: set[str]) -> str:
    if (clock := item.get_closest_marker("steady_clock")) is not None:
        skips_waits = clock.kwargs.get("skip", True) and not clock.kwargs.get("off")
        return "" if skips_waits else "waits for real timers in spite of `steady_clock`"
    if item.get_closest_marker("asyncio") is not None:
        return "runs an event loop on the real clock"
    if waiting := names & WAITING:
        return f"uses `{min(waiting)}` on the real clock"
    return ""


def mistake_of(item: pytest.Function) -> str:
    """Return what is wrong with the target of a test, or nothing."""
    markers = {marker.name for marker in item.iter_markers()}
    if targets := markers & TARGETS:
        if "claim" in markers:
            return f"shows a claim, so it must run with `make test`: remove `{min(targets)}`"
        return ""
    if not (reason := why_unsteady(item)):
        return ""
    if "claim" in markers:
        return f"shows a claim, so it must run with `make test`, but it {reason}"
    return f"{reason}: add @pytest.mark.integration"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    # Before `-m` chooses: no target would choose a test that needs ip_vs and lacks its marker
    mistakes = {
        f"{item.nodeid.partition('[')[0]} {mistake}"
        for item in items
        if (mistake := mistake_of(item))
    }
    if mistakes:
        title = "these tests are in the wrong target (tests/README.md, Which target runs a test):"
        raise pytest.UsageError("\n".join([title, *sorted(mistakes)]))
