"""Report the rules of the model that a configuration breaks, at their place in the file."""

from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.builder.origin import Origin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.syntax.directive import Directive

_ON_ANOTHER_LINE: Final = {"NO_INTERFACE": "interface", "NO_VRID": "virtual_router_id"}
"""Required keywords, by the code of their rule; one may be misplaced on another keyword's line."""
_Path = Sequence[str | int]


def broken_rules(built: Built) -> Iterator[Diagnostic]:
    """Yield the broken rules, except for blocks that already have errors."""
    for where, rule in built.broken:
        block, path = _outermost(built.origin, where)
        if block is not None and block not in built.origin.invalid:
            at = place_of_field(block, path, rule.word)
            hint = rule.hint
            if name := _ON_ANOTHER_LINE.get(rule.code):
                for line in block.children or ():
                    if name in line.words[1:]:
                        at = line.span(line.words.index(name, 1))
                        hint = f"Write '{name}' on a line of its own."
            if rule.harmless:
                yield warning(Code[rule.code], at, rule.message, hint)
            else:
                yield error(
                    Code[rule.code], at, rule.message, hint, logged=rule.logged,
                    ignored=rule.ignored,
                )  # fmt: skip


def _outermost(origin: Origin, path: _Path) -> tuple[Directive | None, _Path]:
    """Return the outermost block on *path*, and the rest of the path."""
    match path:
        case ["virtual_servers", int(number), "real_servers", int(inner), *rest]:
            invalid = origin.virtual_servers[number] in origin.invalid
            return None if invalid else origin.real_servers[number][inner], rest
        case ["virtual_servers", int(number), *rest]:
            return origin.virtual_servers[number], rest
        case ["state_sync", *rest]:
            return origin.state_sync, rest
        case [str(field), int(number), *rest]:
            assert origin.vrrp is not None
            return origin.vrrp.of(field)[number], rest
        case _:
            raise ValueError(f"no block is at {path}")


def place_of_field(block: Directive, path: _Path, word: int) -> Span:
    """Return the place of a field or entry in *block*, or of the block itself."""
    lines = [block]
    for part in path:
        if isinstance(part, int):
            return [entry for line in lines for entry in line.children or ()][part].span(0)
        table = BLOCKS[lines[-1].words[0]]
        within = lines[-1].children or ()
        found = [line for line in within if table[line.words[0]].key == part]
        if not found:
            break
        lines = found
    return lines[-1].span(word if len(lines[-1].words) > word else 0)
