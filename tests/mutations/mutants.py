"""Makes the mutants of a module with Cosmic Ray, and puts one into the running process."""

import ast
from importlib import import_module
from pathlib import Path
from types import CodeType
from typing import NamedTuple

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code


class Mutant(NamedTuple):
    path: Path
    function: str
    name: str
    """The function and its changed lines; it stays the same when other lines change."""
    source: str
    """Of the function alone."""

    def install(self):
        """Replace the code of the function, wherever it has been imported."""
        (code,) = (
            constant
            for constant in compile(self.source, self.path, "exec").co_consts
            if isinstance(constant, CodeType) and constant.co_name != "__annotate__"
        )
        found = import_module(".".join(self.path.with_suffix("").parts))
        for name in self.function.split("."):
            found = vars(found)[name]
        getattr(found, "fget", getattr(found, "__func__", found)).__code__ = code


def mutants_of(path, operators):
    for name, function in _functions(ast.parse(path.read_text())):
        source = ast.unparse(function) + "\n"
        nodes = [*ast_nodes(get_ast(source))]
        for operator in operators:
            places = [place for node in nodes for place in operator.mutation_positions(node)]
            for occurrence in range(len(places)):
                changed = mutate_code(source, operator, occurrence)
                lines = zip(source.splitlines(), changed.splitlines(), strict=True)
                (line,) = (new.strip() for old, new in lines if old != new)
                yield Mutant(path, name, f"{name}: {line}", changed)


def _functions(parent, prefix=""):
    for node in parent.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef):
            # Defaults are not part of its code.
            node.args.defaults, node.args.kw_defaults = [], [None] * len(node.args.kwonlyargs)
            yield prefix + node.name, node
