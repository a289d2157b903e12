"""Built-in definitions: ``${_NODE}``, and ``${_PWD}`` and others of keepalived."""

import posixpath
import re
from collections.abc import Mapping
from typing import Final

from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.values.pattern import pattern

MAX_WORDS: Final = {
    "_PWD": 0, "_INSTANCE": 0, "_NODE": 0, "_HASH": 0, "_BANG": 0, "_ENV": 1, "_RANDOM": 2,
}  # fmt: skip
"""The built-in definitions, with the maximum number of words after the name."""

_NUMBER: Final = pattern(r"-?\d{1,9}", re.ASCII)
_MAX_RANDOM: Final = 32_767


def standard(
    name: str, words: list[str], path: str, surroundings: Surroundings, nodes: Mapping[str, str]
) -> str:
    """Return the value of a built-in definition in the file *path*.

    *nodes* has the number of each node of the cluster.

    Raises ``ValueError`` with the reason if *words* are invalid.
    """
    max_words = MAX_WORDS[name]
    if len(words) > max_words:
        raise ValueError(
            f"{name} accepts at most {max_words} values"
            if max_words
            else f"{name} accepts no values"
        )
    match name:
        case "_PWD":
            folder = posixpath.join(surroundings.folder, posixpath.dirname(path))
            return posixpath.normpath(folder)
        case "_INSTANCE":
            return surroundings.config_id
        case "_NODE":
            return number_of(surroundings.config_id, nodes)
        case "_ENV":
            return _variable(words, surroundings)
        case "_RANDOM":
            return _random(words, surroundings)
        case _:
            return {"_HASH": "#", "_BANG": "!"}[name]


def number_of(node: str, nodes: Mapping[str, str]) -> str:
    """Return the number of *node*; raise ``ValueError`` if no node is known yet."""
    if not nodes:
        raise ValueError("there is no cluster block with a node above it")
    # If this machine is no node, Parser.finish() reports that once, instead of at each use.
    return nodes.get(node) or next(iter(nodes.values()))


def _variable(words: list[str], surroundings: Surroundings) -> str:
    if not words:
        raise ValueError("the name of the environment variable is missing")
    if words[0] not in surroundings.variables:
        raise ValueError(f"the environment variable {words[0]} is not set")
    return surroundings.variables[words[0]]


def _random(words: list[str], surroundings: Surroundings) -> str:
    if not all(_NUMBER.fullmatch(word) for word in words):
        raise ValueError("the limits must be whole numbers")
    low, high = (*map(int, words), *(0, _MAX_RANDOM)[len(words) :])
    if low > high:
        raise ValueError("the lower limit is above the upper one")
    return str(surroundings.random(low, high))
