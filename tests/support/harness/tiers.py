"""A pytest plugin that marks each test `integration` whose result can depend on more than the code.

`make test` runs the rest, except `long` tests. A test can also have the marker by hand.
"""

import inspect
from collections.abc import Iterator
from functools import cache
from types import CodeType, FunctionType
from typing import Final

import pytest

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


def is_steady(item: pytest.Function) -> bool:
    """Return whether the machine's load, kernel and programs cannot change the result."""
    markers = {marker.name for marker in item.iter_markers()}
    if "ipvs" in markers:
        return "claim" in markers  # the others are steady in the VM too, but take too long
    names = _names(item.function)
    if markers & {"root", "skipif"} or names & MEASURING:
        return False
    if (clock := item.get_closest_marker("steady_clock")) is not None:
        # With skip=False, it also waits for timers of the kernel or of other processes
        return clock.kwargs.get("skip", True) and not clock.kwargs.get("off")
    return "asyncio" not in markers and not names & WAITING


def pytest_itemcollected(item: pytest.Function) -> None:
    if not is_steady(item):
        item.add_marker(pytest.mark.integration)
    markers = {marker.name for marker in item.iter_markers()}
    if "claim" in markers and markers & {"integration", "long"}:
        raise pytest.UsageError(f"{item.nodeid} shows a claim, so it must run with `make test`")
