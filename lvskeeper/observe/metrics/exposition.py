"""Render metrics in Prometheus's text format, version 0.0.4.

prometheus-client needs four times as long for the metrics of 20,000 real servers.
"""

from collections.abc import Collection, Iterator
from functools import cache
from itertools import accumulate
from typing import Final

from lvskeeper.core.health.tally import BOUNDS
from lvskeeper.observe.metrics.catalogue import METRICS
from lvskeeper.observe.metrics.metric import Facts, Histogram, Metric, Suite

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"

_BOUNDS: Final = (*(f"{bound:g}" for bound in BOUNDS), "+Inf")


def expose(facts: Facts, suites: Collection[Suite] = (Suite.OWN,)) -> bytes:
    """Return the metrics of *suites* as text."""
    labels = cache(_Labels)  # most metrics of a real server have the same ones

    def text(metric: Metric) -> str:
        name, known = metric.name, labels(metric.labels)
        lines = [f"# HELP {name} {_escaped(metric.help)}\n# TYPE {name} {metric.kind.value}\n"]
        for values, value in metric.read(facts):
            if isinstance(value, Histogram):
                lines += _histogram(
                    name, known[values], labels((*metric.labels, "le")), values, value
                )
            else:
                lines.append(f"{name}{known[values]} {value}\n")
        return "".join(lines)

    return b"".join(text(metric).encode() for metric in METRICS if metric.suite in suites)


class _Labels(dict[tuple[str, ...], str]):
    """The text of the labels *names*, by their values."""

    def __init__(self, names: tuple[str, ...]) -> None:
        pairs = (
            f'{name}="{{{at}}}"'
            for name, at in sorted((label, at) for at, label in enumerate(names))
        )
        self._form = "{{" + ",".join(pairs) + "}}" if names else ""

    def __missing__(self, values: tuple[str, ...]) -> str:
        whole, plain = "".join(values), values
        if '"' in whole or "\\" in whole or "\n" in whole:
            plain = tuple(_escaped(value).replace('"', r"\"") for value in values)
        text = self[values] = self._form.format(*plain)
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
