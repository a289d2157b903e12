"""Compares what the nodes of a cluster see, and finds differences that last.

Each node checks every real server itself. So nodes may differ for as long as a check takes; a
longer difference means that a node cannot reach a server, or has another configuration.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple, final

DIFFERENCE_DELAY: Final = 120.0
"""Seconds after which a difference is reported.

By then, checks that run once a minute have found a failure, and an operator has reloaded one node
after the other.
"""
SILENT_NODE_TIMEOUT: Final = 300.0
"""Seconds after which a difference with a node that does not answer ends."""

type Server = tuple[str, str]
"""Names of a virtual server and of one of its real servers."""
type Views = tuple[tuple[str, tuple[str, ...]], ...]
"""Each value that nodes have, with the names of these nodes."""

_CONFIGURATION: Final = ("", "")
"""Stands for the configuration among the servers."""


@final
class NodeReport(NamedTuple):
    """A node's configuration, and its view of the real servers."""

    configuration: str
    servers: Mapping[Server, bool]
    """Whether each real server is up."""


@final
class Difference(NamedTuple):
    """Nodes that have different configurations, or see real servers differently."""

    servers: tuple[Server, ...]
    """Empty for the configuration."""
    views: Views
    since: float


@final
class Change(NamedTuple):
    """The start of a difference that has lasted long enough to be reported, or its end."""

    began: bool
    difference: Difference


@final
@dataclass(slots=True)
class _Open:
    views: Views
    since: float
    reported: bool = False


@final
class Agreement:
    """Remembers since when nodes differ."""

    def __init__(self) -> None:
        self._answered: dict[str, float] = {}
        """When each node answered last."""
        self._open: dict[Server, _Open] = {}

    def update(self, now: float, reports: Mapping[str, NodeReport]) -> list[Change]:
        """Compare the *reports* of the nodes that answered; return what began or ended."""
        self._answered |= dict.fromkeys(reports, now)
        found = _compare(reports)
        ended = {
            key: self._open.pop(key)
            for key in self._open.keys() - found.keys()
            if not self._is_unknown(self._open[key], now)
        }
        for key, views in found.items():
            self._open.setdefault(key, _Open(views, now)).views = views
        begun = {
            key: incident
            for key, incident in self._open.items()
            if key in found and not incident.reported and now - incident.since >= DIFFERENCE_DELAY
        }
        for incident in begun.values():
            incident.reported = True
        over = {key: incident for key, incident in ended.items() if incident.reported}
        return [
            *(Change(False, difference) for difference in _together(over)),
            *(Change(True, difference) for difference in _together(begun)),
        ]

    def _is_unknown(self, incident: _Open, now: float) -> bool:
        """Return whether a node involved in *incident* has recently stopped answering."""
        nodes = (name for _, names in incident.views for name in names)
        return any(0 < now - self._answered.get(name, now) < SILENT_NODE_TIMEOUT for name in nodes)

    @property
    def lasting(self) -> tuple[Difference, ...]:
        """The differences that were reported and have not ended."""
        return _together(
            {key: incident for key, incident in self._open.items() if incident.reported}
        )


def configurations_of(nodes: Mapping[str, tuple[str, str]]) -> dict[str, str]:
    """Return a checksum for each node, which is the same for nodes whose configurations agree.

    Each of the *nodes* has the checksum of its text, and the digest of its settings or an empty
    text. Nodes agree if either is equal: one text may have lines for single nodes, as ``@lb1``.
    """
    found = {name: text for name, (text, _) in nodes.items()}
    first: dict[str, str] = {}
    for name, (_, settings) in nodes.items():
        if settings:
            pair = found[name], found[first.setdefault(settings, name)]
            found = {node: min(pair) if text in pair else text for node, text in found.items()}
    return found


def _compare(reports: Mapping[str, NodeReport]) -> dict[Server, Views]:
    """Return the differences between the nodes."""
    found: dict[Server, Views] = {}
    if len({report.configuration for report in reports.values()}) > 1:
        found[_CONFIGURATION] = _views((n, report.configuration) for n, report in reports.items())
    first = next(iter(reports.values()), None)
    if first is None or all(report.servers == first.servers for report in reports.values()):
        return found
    every = dict.fromkeys(key for report in reports.values() for key in report.servers)
    for key in every:
        # A node without the server has another configuration, which is a difference of its own.
        seen = {
            name: report.servers[key] for name, report in reports.items() if key in report.servers
        }
        if len(set(seen.values())) > 1:
            found[key] = _views((name, "up" if up else "down") for name, up in seen.items())
    return found


def _views(values: Iterable[tuple[str, str]]) -> Views:
    """Return the nodes by their values."""
    nodes: dict[str, list[str]] = {}
    for name, value in sorted(values):
        nodes.setdefault(value, []).append(name)
    return tuple((value, tuple(names)) for value, names in sorted(nodes.items(), reverse=True))


def _together(differences: Mapping[Server, _Open]) -> tuple[Difference, ...]:
    """Group the servers about which the same nodes disagree in the same way."""
    groups: dict[Views, list[Server]] = {}
    since: dict[Views, float] = {}
    for key, incident in sorted(differences.items()):
        groups.setdefault(incident.views, []).append(key)
        since[incident.views] = min(incident.since, since.get(incident.views, incident.since))
    return tuple(
        Difference(() if keys == [_CONFIGURATION] else tuple(keys), views, since[views])
        for views, keys in groups.items()
    )
