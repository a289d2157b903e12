"""Rules for ``cluster``."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error
from lvskeeper.config.lint.context import place_of
from lvskeeper.config.lint.host import Host
from lvskeeper.config.model.config import Cluster
from lvskeeper.config.syntax.directive import Directive
lazy from lvskeeper.config.diagnostics.source import Span

_NEEDED: Final = ("token_file", "certificate", "ca")


def lint_cluster(built: Built, host: Host | None) -> Iterator[Diagnostic]:
    """Find contradictory nodes and missing settings; with *host*, also files that do not work."""
    cluster = built.config.cluster
    if cluster is None or not built.origin.invalid.isdisjoint(built.origin.clusters):
        return
    yield from _same_nodes(built, cluster)
    yield from _incomplete(built, cluster)
    if host is not None:
        for name in ("token_file", "certificate", "key", "ca"):
            if path := getattr(cluster, name):
                assert host is not None
                secret = name in {"token_file", "key"} or (
                    name == "certificate" and not cluster.key
                )
                if problem := host.file_problem(path, secret=secret):
                    code, why, hint = problem
                    yield error(Code[code], place_of(built.origin.clusters, name), why, hint)


def _nodes(built: Built) -> list[Directive]:
    return [
        line
        for block in built.origin.clusters
        for line in block.children or ()
        if line.words[0] == "node"
    ]


def _same_nodes(built: Built, cluster: Cluster) -> Iterator[Diagnostic]:
    """Find nodes with the same name or the same number."""
    names: dict[str, Span] = {}
    numbers: dict[int, str] = {}
    for node, line in zip(cluster.nodes, _nodes(built), strict=True):
        first = names.setdefault(node.name, line.span(1))
        owner = numbers.setdefault(node.number, node.name)
        if first != line.span(1):
            message = f"the node '{node.name}' is defined twice"
            hint = f"Remove one of the lines; the first one is at {first}."
            yield error(Code.CLUSTER, line.span(1), message, hint)
        elif owner != node.name:
            message = f"'{node.name}' has the same number as '{owner}'"
            yield error(Code.CLUSTER, line.span(2), message, "Give each node its own number.")


def _incomplete(built: Built, cluster: Cluster) -> Iterator[Diagnostic]:
    """Find missing settings for queries between nodes, if the file has some of these settings."""
    lacking = [name for name in _NEEDED if not getattr(cluster, name)]
    addressed = [node.address is not None for node in cluster.nodes]
    if (len(lacking) == len(_NEEDED) and not any(addressed)) or not cluster.nodes:
        for name in filter(lambda flag: getattr(cluster, flag), ("share_orders", "watch_links")):
            message = f"{name} needs nodes with addresses, and token_file, certificate and ca"
            at = place_of(built.origin.clusters, name)
            yield error(
                Code.CLUSTER, at, message, "`lvskeeper pair` makes the block and its files."
            )
        return
    if lacking:
        message = f"the nodes need {' and '.join(lacking)} to ask one another"
        hint = f"Add {' and '.join(lacking)}, or remove the other files and the nodes' addresses."
        yield error(Code.CLUSTER, built.origin.clusters[0].span(), message, hint)
        return
    for node, line, given in zip(cluster.nodes, _nodes(built), addressed, strict=True):
        if not given:
            message = f"the node '{node.name}' has no address at which others can ask it"
            hint = f"Write `node {node.name} {node.number} ADDRESS`."
            yield error(Code.CLUSTER, line.span(1), message, hint)
