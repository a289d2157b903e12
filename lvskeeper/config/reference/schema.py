"""Generate the JSON schema of the YAML format from the keyword table, for editors.

It uses draft 2020-12. Some editors read YAML 1.1 and others 1.2, so ``yes`` may be a text or a
boolean. The schema accepts both. ``lvskeeper check`` finds more errors than a schema can.
"""

from collections.abc import Mapping
from typing import Final

from lvskeeper.config.keywords.keyword import Keyword, Status
from lvskeeper.config.keywords.table import BLOCKS, ENTRY_BLOCKS, ROOT, SAME
from lvskeeper.config.syntax.include import INCLUDES
from lvskeeper.config.syntax.yaml_source import CHECKS, HEADS, PLURALS
from lvskeeper.config.values.readers import FALSE, TRUE
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, ValueType

type Json = dict[str, Json] | list[Json] | str | int | float | bool | None
type Schema = dict[str, Json]

DRAFT: Final = "https://json-schema.org/draft/2020-12/schema"

_PLURAL_OF: Final = {name: plural for plural, name in PLURALS.items()}
_SCALAR: Final[Schema] = {"type": ["string", "number", "boolean"]}
_WORDS: Final[Schema] = {"type": "array", "items": {"$ref": "#/$defs/word"}}
_NULL: Final[Schema] = {"type": "null"}
_HEADS: Final[Mapping[str, Schema]] = {
    "address": {"type": "string", "description": "Address, as on the first line of the block."},
    "port": {
        "type": ["integer", "string"],
        "minimum": 0,
        "maximum": 65_535,
        "pattern": "^[0-9]+$",
        "description": "Port; all ports if missing or 0.",
    },
    "fwmark": {
        "type": ["integer", "string"],
        "minimum": 1,
        "pattern": "^[0-9]+$",
        "description": "Firewall mark, instead of an address.",
    },
    "group": {
        "type": "string",
        "description": "Name of a virtual_server_group, instead of an address.",
    },
    "name": {
        "type": ["string", "number"],
        "description": "Name, as on the first line of the block.",
    },
}


def schema() -> Schema:
    """Return the schema of a whole file."""
    defs: Schema = {
        "word": dict(_SCALAR),
        "entries": {
            "anyOf": [
                {"type": ["string", "number", "null"]},
                {
                    "type": "array",
                    "items": {"anyOf": [{"type": ["string", "number"]}, dict(_WORDS)]},
                },
            ]
        },
    }
    for block in BLOCKS:
        if block != ROOT and block not in SAME:
            defs[block] = _block(block)
    return {
        "$schema": DRAFT,
        "title": "lvskeeper configuration",
        "description": "The lvskeeper configuration as YAML.",
        **_block(ROOT),
        "$defs": defs,
    }


def _block(block: str) -> Schema:
    """Return the schema for the mapping of a block."""
    properties: Schema = {}
    for keyword in BLOCKS[block].values():
        if keyword.status is Status.REFUSED:
            continue
        name = keyword.name
        made = _block_value(block, keyword) if keyword.block else _value(keyword)
        value = {"description": _description(keyword), **made}
        if keyword.instead:
            value["deprecated"] = True
        properties[_PLURAL_OF.get(name, name)] = value
        if name in _PLURAL_OF:
            properties[name] = {**value, "description": f"The same as {_PLURAL_OF[name]}."}
    if block in {"real_server", "vrrp_check"}:
        properties[CHECKS] = _checks(block)
    for name in sorted(INCLUDES):
        properties[name] = {
            "description": "Other files to insert here.",
            "anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}],
        }
    heads = HEADS.get(block, ())
    properties.update({head: dict(_HEADS[head]) for head in heads})
    made = {
        "type": ["object", "null"] if not heads else "object",
        "properties": properties,
        "additionalProperties": False,
    }
    return {**made, **_needed(heads)}


def _needed(heads: tuple[str, ...]) -> Schema:
    """Return the required keys among those that replace the first line of a block."""
    forms = [head for head in heads if head != "port"]
    if not forms:
        return {}
    if len(forms) == 1:
        return {"required": [*forms]}
    return {"oneOf": [{"required": [form]} for form in forms]}


def _description(keyword: Keyword) -> str:
    parts = [keyword.doc]
    if keyword.args and not keyword.block:
        parts.append(f"Value: {keyword.args}.")
    if keyword.default:
        parts.append(f"Default: {keyword.default}.")
    if keyword.status is Status.NOTED:
        parts.append(f"Has no effect: {keyword.reason or 'it is not supported yet'}.")
    return " ".join(part for part in parts if part)


def _block_value(block: str, keyword: Keyword) -> Schema:
    """Return the schema for the value of a block's key."""
    if block == ROOT and keyword.name in ENTRY_BLOCKS:
        entries: Schema = {"$ref": "#/$defs/entries"}
        return {"type": ["object", "null"], "additionalProperties": entries}
    if keyword.entries is not None:
        return {"$ref": "#/$defs/entries"}
    if keyword.name not in BLOCKS:
        return {}  # it is ignored with any content
    reference: Schema = {"$ref": f"#/$defs/{SAME.get(keyword.name, keyword.name)}"}
    # Not anyOf: with it, an editor could only report that no variant matches.
    return {
        "type": ["array", "object", "null"],
        "items": reference,
        "if": {"type": "object"},
        "then": reference,
    }


def _checks(block: str) -> Schema:
    """Return the schema of a list of checks."""
    kinds: Schema = {
        name: {"$ref": f"#/$defs/{name}"}
        for name, keyword in BLOCKS[block].items()
        if keyword.key == CHECKS and name in BLOCKS
    }
    item: Schema = {
        "type": "object",
        "properties": kinds,
        "additionalProperties": False,
        "minProperties": 1,
    }
    text = "List of checks, if their order matters."
    return {"description": text, "type": ["array", "null"], "items": item}


def _value(keyword: Keyword) -> Schema:
    """Return the schema of the value of a plain keyword."""
    forms = _forms(keyword)
    if keyword.min_words == 1:
        forms.append(dict(_NULL))
    if keyword.max_words > 2:
        forms.append(dict(_WORDS))
    if keyword.many:
        forms.append({"type": "array", "items": dict(_WORDS)})
    return forms[0] if len(forms) == 1 else {"anyOf": [*forms]}


def _forms(keyword: Keyword) -> list[Schema]:
    """Return the schemas of one value."""
    kind = keyword.type
    if kind is None:
        return [{"$ref": "#/$defs/word"}]
    match kind.kind:
        case Kind.FLAG:
            forms: list[Schema] = [{"enum": [True, False, *sorted(TRUE | FALSE), *kind.choices]}]
            if keyword.max_words > 2:
                forms.append({"type": "string", "pattern": " "})
            if "DIR" in keyword.args:
                forms.append({"type": "string", "pattern": "^/"})
            return forms
        case Kind.CHOICE:
            return [{"enum": _choices(keyword, kind)}]
        case Kind.INTEGER | Kind.SECONDS:
            words: Schema = {"enum": [*kind.choices]}
            return [*_number(kind), *([words] if kind.choices else [])]
        case Kind.ADDRESS:
            return [{"type": "string"}]
        case Kind.PATH | Kind.COMMAND | Kind.TEXT | Kind.WORDS:
            return [{"$ref": "#/$defs/word"}]


def _choices(keyword: Keyword, kind: ValueType) -> list[Json]:
    """Return the allowed words, also in lower case if accepted, and as numbers."""
    found: list[Json] = [*kind.choices]
    found += [
        low for word in kind.choices if (low := word.lower()) != word and _reads(keyword, low)
    ]
    for word in kind.choices:
        number = _as_number(word)
        if number is not None:
            found.append(number)
    found += [truth for truth, words in ((True, TRUE), (False, FALSE)) if words & {*kind.choices}]
    return found


def _reads(keyword: Keyword, word: str) -> bool:
    try:
        keyword.parse([keyword.name, word])
    except BadValueError:
        return False
    return True


def _as_number(word: str) -> int | float | None:
    try:
        return int(word) if word.isdecimal() else float(word)
    except ValueError:
        return None


def _number(kind: ValueType) -> list[Schema]:
    whole = kind.kind is Kind.INTEGER
    number: Schema = {"type": "integer" if whole else "number"}
    if kind.low is not None:
        number["minimum"] = int(kind.low) if kind.low == int(kind.low) else kind.low
    if kind.high is not None:
        number["maximum"] = int(kind.high) if kind.high == int(kind.high) else kind.high
    pattern = "^-?[0-9]+$" if whole else r"^([0-9]+(\.[0-9]*)?|\.[0-9]+)$"
    return [number, {"type": "string", "pattern": pattern}]
