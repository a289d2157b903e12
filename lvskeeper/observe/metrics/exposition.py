"""Render metrics in Prometheus's text format, version 0.0.4.

prometheus-client needs four times as long for the metrics of 20,000 real servers.
"""

from collections.abc import Collection, Iterator
from functools import cache
from itertools import accumulate
from operator import itemgetter
from typing import Final

from lvskeeper.core.health.tally import BOUNDS
from lvskeeper.observe.metrics.catalogue import METRICS
from lvskeeper.observe.metrics.metric import Facts, Histogram, Kind, Metric, Suite, Value

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

_BOUNDS: Final = (*(f"{bound:g}" for bound in BOUNDS), "+Inf")
_USUAL: Final[dict[Value, str]] = {float(number): f"{number}.0" for number in range(101)}
"""The text of most values; formatting a float takes several times as long as this lookup."""


def expose(facts: Facts, suites: Collection[Suite] = (Suite.OWN,)) -> bytes:
    """Return the metrics of *suites* as text."""
    labels = cache(_Labels)  # most metrics of a real server have the same ones

    def text(metric: Metric) -> str:
        name, known = metric.name, labels(metric.labels)
        lines = [f"# HELP {name} {_escaped(metric.help)}\n# TYPE {name} {metric.kind.value}\n"]
        samples = metric.read(facts)
        if metric.kind is Kind.HISTOGRAM:
            buckets = labels((*metric.labels, "le"))
            for values, value in samples:
                assert isinstance(value, Histogram)
                lines += _histogram(name, known[values], buckets, values, value)
        else:
            lines += [
                f"{name}{known[values]} {_USUAL.get(value) or repr(value)}\n"
                for values, value in samples
            ]
        return "".join(lines)

    return b"".join(text(metric).encode() for metric in METRICS if metric.suite in suites)


class _Labels(dict[tuple[str, ...], str]):
    """The text of the labels *names*, by their values."""

    def __init__(self, names: tuple[str, ...]) -> None:
        order = sorted(range(len(names)), key=names.__getitem__)
        self._sorted = itemgetter(*order) if names else tuple
        self._form = "{" + ",".join(f'{names[at]}="%s"' for at in order) + "}" if names else ""

    def __missing__(self, values: tuple[str, ...]) -> str:
        whole, plain = "".join(values), values
        if '"' in whole or "\\" in whole or "\n" in whole:
            plain = tuple(_escaped(value).replace('"', r"\"") for value in values)
        text = self[values] = self._form % self._sorted(plain)
        return text


def _histogram(
    name: str, labels: str, buckets: _Labels, values: tuple[str, ...], value: Histogram
) -> Iterator[str]:
    for bound, count in zip(_BOUNDS, accumulate(value.counts), strict=True):
        yield f"{name}_bucket{buckets[*values, bound]} {float(count)}\n"
    yield f"{name}_count{labels} {float(sum(value.counts))}\n"
    yield f"{name}_sum{labels} {value.total}\n"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n")
