"""Decide which nodes the files of a rehearsal describe, and load them."""

from collections.abc import Callable, Sequence
from pathlib import PurePath
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import Loaded
from lvskeeper.daemon.rehearsal.node import Node

OTHER: Final = "other"
"""The name of the second node if a file has conditions for one node only."""


@final
class NodeFile(NamedTuple):
    """What one node reads."""

    name: str
    loaded: Loaded


def load_nodes(
    paths: Sequence[str],
    ids: Sequence[str],
    read: Callable[[str, str], Loaded],
    first: str | None = None,
) -> list[NodeFile]:
    """Return what each node reads; *read* loads a path for a node name, "" being this machine.

    With several *paths*, each describes one node. A single path describes the nodes of its cluster,
    or the nodes that its conditions name, or else only one node. *ids* replace these names, and
    *first* replaces the name of the first file's node. Equal files that name their nodes count as
    a single path; other files that name the same nodes get these names in their order.
    """
    if len(paths) > 1 and not ids:
        same = [read(path, first or "") for path in paths]
        if len({loaded.fingerprint for loaded in same}) == 1 and len(_named_in(same[0])) > 1:
            paths = paths[:1]
        elif len(named := {_named_in(loaded) for loaded in same}) == 1:
            (common,) = named
            if len(common) == len(paths) and set(common).isdisjoint([OTHER, *_names(paths)]):
                ids = common
    if len(paths) > 1:
        names = [*(ids or _names(paths))]
        if first and first not in names:
            names[0] = first
        pairs = zip(names, paths, strict=True)
        return [NodeFile(name, read(path, name)) for name, path in pairs]
    path = paths[0]
    if not ids:
        alone = read(path, first or "")
        ids = _named_in(alone)
        if not ids:
            return [NodeFile(PurePath(path).stem, alone)]
    return [NodeFile(name, read(path, name)) for name in ids]


def _named_in(loaded: Loaded) -> tuple[str, ...]:
    """Return the nodes that a file names; none if it is for a single node, or the same for all."""
    if loaded.nodes:
        return loaded.nodes
    if len(loaded.ids) == 1 and loaded.ids != (OTHER,):
        return (*loaded.ids, OTHER)
    return loaded.ids


def unused_conditions(files: Sequence[NodeFile]) -> list[str]:
    """Return a note for each name in a condition that none of the simulated directors has."""
    names = [file.name for file in files]
    unused = dict.fromkeys(name for file in files for name in file.loaded.ids if name not in names)
    return [
        f"the lines with @{name} were left out, because the directors are called "
        f"{', '.join(names)} here; name each with --config-id"
        for name in unused
    ]


_SUSPECTED: Final = frozenset({Code.WRONG_TEST, Code.NAMES_KEEPALIVED, Code.BLOCKED_VIP})
"""Warnings that a line may not work, while the simulation assumes that it does."""


def unsimulated(files: Sequence[NodeFile]) -> list[str]:
    """Return a note for each line that ``--compat`` has dropped, or that does not work."""
    notes = []
    for file in files:
        for found in file.loaded.warnings:
            if found.relaxed:
                notes.append(f"{found.span}: {found.message}, so the simulation is without it")
            elif found.harms or found.code in _SUSPECTED:
                notes.append(f"{found.span}: {found.message}")
    return list(dict.fromkeys(notes))


def nodes_of(files: Sequence[NodeFile]) -> list[Node]:
    """Return the nodes whose files are valid."""
    return [
        Node(name, loaded.config, loaded.origin)
        for name, loaded in files
        if loaded.config is not None
    ]


def _names(paths: Sequence[str]) -> list[str]:
    """Name nodes after their files, or else after the first folder in which the paths differ."""
    stems = [PurePath(path).stem for path in paths]
    folders = zip(*(reversed(PurePath(path).parent.parts) for path in paths), strict=False)
    numbered = [f"node{number}" for number in range(1, len(paths) + 1)]
    return next(
        [*sequence] for sequence in (stems, *folders, numbered) if len({*sequence}) == len(paths)
    )
