"""Small graphs of a series, and their descriptions in words."""

from collections.abc import Callable, Sequence
from math import isnan
from typing import Final, NamedTuple, final
from xml.etree.ElementTree import Element

from lvskeeper.observe.page.markup import tag

HEIGHT: Final = 30
STEADY: Final = 4
"""Number of slots before a drop that define the normal value."""
DROP: Final = 0.5
"""A value below this share of the normal one is a drop."""
MIN_TRAFFIC: Final = 1000.0
"""Bytes per second; less traffic is too irregular to call anything a drop."""


@final
class Drop(NamedTuple):
    """The last sudden fall of the traffic."""

    slot: int
    before: float
    after: float
    lasts: bool


def number(value: float, unit: str = "") -> str:
    """Return *value* with three digits at most, and with *unit*: ``12.3 kB/s``."""
    prefixes = ["", "k", "M", "G", "T"]
    while value >= 999.5 and len(prefixes) > 1:
        value /= 1000
        del prefixes[0]
    return f"{round(value, 2):.3g} {prefixes[0]}{unit}".replace(" /", "/").rstrip()


def last_drop(values: Sequence[float]) -> Drop | None:
    """Return the last slot in which steady *values* fell to less than half."""
    known = [(slot, value) for slot, value in enumerate(values) if not isnan(value)]
    found = None
    for index in range(STEADY, len(known)):
        slot, value = known[index]
        normal = min(sample for _, sample in known[index - STEADY : index])
        # A fall that takes two slots is one drop.
        same = found is not None and slot - found.slot <= STEADY
        if normal >= MIN_TRAFFIC and value < normal * DROP and not same:
            found = Drop(slot, normal, value, known[-1][1] < normal * DROP)
    return found


def graph(
    title: str, values: Sequence[float], now: float | None, unit: str, times: Sequence[str]
) -> Element:
    """Return the graph of *values*, scaled from 0 to their peak, with *now* as its heading.

    The labels *times* are spread evenly from the first value to the last.
    """
    top = max(value for value in (*values, now or 0.0) if not isnan(value))
    peak = f"peak {number(top, unit)}"
    picture = tag(
        "svg", tag("path", d=_path(values, lambda value: HEIGHT * (1 - value / (top or 1)))),
        viewBox=f"0 -1 {len(values)} {HEIGHT + 2}", preserveAspectRatio="none", role="img",
        aria_label=f"{title}, {peak}",
    )  # fmt: skip
    shown = tag("strong", "unknown" if now is None else number(now, unit))
    word = None if "B" in unit else f" {title}"  # bytes per second need no label
    axis = tag("small", *(tag("time", moment) for moment in times), kind="axis")
    return tag("span", tag("span", shown, word), picture, tag("small", peak), axis, kind="graph")


def _path(values: Sequence[float], height: Callable[[float], float]) -> str:
    """Return one filled area for each run of known values, with a step for each change."""
    parts, level = [], None
    for slot, value in enumerate([*values, float("nan")]):
        new = None if isnan(value) else round(height(value))
        if level is None and new is not None:
            parts.append(f"M{slot} {HEIGHT}V{new}")
        elif new != level:
            parts.append(f"H{slot}V{HEIGHT if new is None else new}")
        level = new
    return "".join(parts)
