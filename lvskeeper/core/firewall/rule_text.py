"""The text of a rule, as ``nft list ruleset`` shows it."""

from collections.abc import Mapping
from typing import Any, Final

_ALONE: Final = frozenset({"accept", "drop", "return", "continue", "notrack", "masquerade"})
_SILENT: Final = frozenset({"counter", "log", "comment"})
"""Statements that do not change what happens to a packet."""


def rule_text(statements: tuple[Any, ...]) -> str:
    """Return the conditions and the verdict of a rule of nft's JSON."""
    words = (_statement(kind, body) for statement in statements for kind, body in statement.items())
    return " ".join(filter(None, words))


def _statement(kind: str, body: Any) -> str:  # noqa: PLR0911 - one case a statement
    if kind in _SILENT:
        return ""
    if kind in _ALONE:
        return kind
    match kind, body:
        case "match", {"left": left, "right": right, "op": str(operator)}:
            sign = "" if operator in {"==", "in"} else f"{operator} "
            return f"{_text(left)} {sign}{_text(right)}"
        case (("jump" | "goto"), {"target": str(target)}):
            return f"{kind} {target}"
        case "reject", {"type": str(of), "expr": reason}:
            return f"reject with {of} {_text(reason)}"
        case "vmap", {"key": key, "data": data}:
            return f"{_text(key)} vmap {_text(data)}"
        case "flow", {"op": str(operation), "flowtable": str(name)}:
            return f"flow {operation} {name}"
        case "xt", {"name": str(name)}:
            return name
        case _:
            return kind


def _text(value: Any) -> str:  # noqa: C901, PLR0911, PLR0912 - one case an expression
    match value:
        case {"payload": {"protocol": protocol, "field": name}}:
            return f"{protocol} {name}"
        case {"meta": {"key": str(key)}}:
            return key if key in {"iif", "oif", "iifname", "oifname"} else f"meta {key}"
        case {"ct": {"key": str(key)}}:
            return f"ct {key}"
        case {"fib": {"result": result, "flags": flags}}:
            return f"fib {' . '.join([flags] if isinstance(flags, str) else flags)} {result}"
        case {"prefix": {"addr": address, "len": length}}:
            return f"{address}/{length}"
        case {"range": [first, last]}:
            return f"{_text(first)}-{_text(last)}"
        case {"concat": [*parts]}:
            return " . ".join(map(_text, parts))
        case {"&": [left, mask]}:
            return f"{_text(left)} & {_text(mask)}"
        case {"|": [*parts]}:
            return f"({' | '.join(map(_text, parts))})"
        case {"elem": {"val": inner}}:
            return _text(inner)
        case {"set": members}:
            return f"{{ {_listed(members)} }}"
        case list():
            return _listed(value)
        case Mapping():
            return next(iter(value), "")
        case _:
            return str(value)


def _listed(members: Any) -> str:
    """Return the members of a set; of pairs, only the keys."""
    if not isinstance(members, list):
        return _text(members)
    return ", ".join(_text(member[0] if isinstance(member, list) else member) for member in members)
