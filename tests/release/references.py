"""Finds what a module of the tests refers to: other modules, files and pages of the manual."""

import ast
import re
from functools import cache
from typing import NamedTuple

_DOTTED = re.compile(r"\w+(?:\.\w+)+")
_STARTED = re.compile(r"(?:^|-m |\bimport )([\w.]+)$|(?:-m|\bimport) ([\w.]+)")
_FROM = re.compile(r"\bfrom ([\w.]+) import ([\w, ]+)")


class References(NamedTuple):
    modules: frozenset[str]
    """Dotted names that it imports or may start. Many are no module of the tests."""
    imported: frozenset[str]
    """The names that it takes from other modules."""
    strings: str
    """Its string literals without the docstrings, one in each line."""


@cache
def references_in(source: bytes) -> References:
    try:
        nodes = [*ast.walk(ast.parse(source))]
    except SyntaxError:  # its own test reports that
        nodes = []
    docstrings = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
    modules, imported, strings = set(), set(), []
    for node in nodes:
        match node:
            case ast.Import(names):
                modules.update(alias.name for alias in names)
            case ast.ImportFrom(module, names):
                modules.update(f"{module}.{alias.name}" for alias in names)
                imported.update(alias.name for alias in names)
            case ast.Constant(str(text)) if id(node) not in docstrings:
                modules.update(_modules_in(text))
                strings.append(text)
    return References(frozenset(modules), frozenset(imported), "\n".join(strings) + "\n")


def _modules_in(text: str) -> set[str]:
    """Return what *text* may name as a plugin, in a command line, or in a program of its own."""
    started = {alone or within for alone, within in _STARTED.findall(text)}
    named = {*_DOTTED.findall(text), *started}
    for module, names in _FROM.findall(text):
        named.update(f"{module}.{name}" for name in re.findall(r"\w+", names))
    return named | {f"{name}.__main__" for name in named}
