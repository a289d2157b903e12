"""Write directives as YAML that :mod:`lvskeeper.config.syntax.yaml_source` can read."""

import json
import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, final

import yaml

from lvskeeper.config.keywords.keyword import Keyword, Status
from lvskeeper.config.keywords.table import BLOCKS, ENTRY_BLOCKS, ROOT, SAME
from lvskeeper.config.syntax.comments import Remarks, lines_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.yaml_source import CHECKS, HEADS, PLURALS
from lvskeeper.config.values.readers import command
from lvskeeper.config.values.value_type import Kind

INDENT: Final = "  "

_PLURAL_OF: Final = {name: plural for plural, name in PLURALS.items()}
_PLAIN: Final = re.compile(
    r"(?:[A-Za-z0-9_/.$^(+\\]|-(?=[^\s-]))(?:[A-Za-z0-9_/.+%=@^$*()?<>|;~&',\\-]|:(?=[^\s]))*"
)
"""Values that need no quotes. PyYAML's own rule does not fit: it quotes numbers, but not texts with
spaces, which would be read as several words."""
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]*[1-9])?")
_NUMBERISH: Final = re.compile(
    r"[-+]?(?:0[xo][0-9a-fA-F]+|(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?)"
)
"""Values that YAML 1.2 reads as numbers, which 1.1 partly does not."""
_FLAGS: Final = frozenset({"yes", "no", "on", "off", "true", "false"})
_STRING: Final = "tag:yaml.org,2002:str"
_ODD: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff\ud800-\udfff]")
_RESOLVER: Final = yaml.SafeLoader("")


def write_yaml(directives: Sequence[Directive], remarks: Remarks) -> str:
    """Return *directives* as YAML."""
    writer = _Writer(remarks)
    writer.top(remarks.head)
    writer.mapping(directives, ROOT, "")
    writer.comments(remarks.foot.get(0, ()), "")
    return "\n".join([*writer.lines, ""])


@final
class _Writer:
    def __init__(self, remarks: Remarks) -> None:
        self.remarks = remarks
        self.lines: list[str] = []

    def comments(self, texts: Sequence[str], pad: str) -> None:
        self.lines += [f"{pad}#{_ODD.sub(' ', text)}" for text in texts]

    def top(self, texts: Sequence[str]) -> None:
        self.comments(texts, "")
        if texts:
            self.lines.append("")

    def before(self, directive: Directive, pad: str) -> None:
        self.comments(self.remarks.before.get(id(directive), ()), pad)

    def beside(self, directive: Directive) -> str:
        text = self.remarks.beside.get(id(directive))
        return "" if text is None else f" #{_ODD.sub(' ', text)}"

    def besides(self, group: Sequence[Directive]) -> list[str]:
        """Return the comments beside directives that are written on the line of another one."""
        beside = self.remarks.beside
        return [beside[id(directive)] for directive in group if id(directive) in beside]

    def mapping(self, directives: Sequence[Directive], block: str, pad: str) -> None:
        """Write the content of a block; directives with the same key are written together."""
        table = BLOCKS.get(block, {})
        left_out = self.remarks.left_out
        mixed = SAME.get(block, block) == "real_server" and _mixed(
            [directive for directive in directives if id(directive) not in left_out]
        )
        groups: dict[str, list[Directive]] = {}
        for directive in directives:
            name = directive.words[0]
            keyword = table.get(name)
            if keyword is None or id(directive) in left_out or _is_odd(directive, keyword):
                self.skipped(directive, pad)
                continue
            key = CHECKS if mixed and keyword.key == CHECKS else _ALIASES.get(name, name)
            if name in _ADDING and key in groups:
                groups[key] = [_added(groups[key][0], directive, self.remarks)]
                continue
            if keyword.read is command and key in groups:
                self.skipped(directive, pad)  # the first command is used
                continue
            if not keyword.block and not keyword.many and key in groups:
                # The last occurrence is used, and is written at its own position.
                (earlier,) = groups.pop(key)
                self.remarks.before.setdefault(id(directive), [])[:0] = [
                    *self.remarks.before.get(id(earlier), ()),
                    *filter(None, [self.remarks.beside.get(id(earlier))]),
                ]
            groups.setdefault(key, []).append(directive)
        for number, (key, group) in enumerate(groups.items()):
            if block == ROOT and number:
                self.lines.append("")
            if key == CHECKS and mixed:
                self.checks(group, pad)
            else:
                self.key(key, group, table[key], block, pad)

    def skipped(self, directive: Directive, pad: str) -> None:
        """Write an ignored block as a comment, because its form is unknown."""
        self.before(directive, pad)
        self.comments([*lines_of(directive, self.remarks)], pad)

    def key(self, key: str, group: list[Directive], keyword: Keyword, block: str, pad: str) -> None:
        """Write a key with all its directives."""
        inner = pad + INDENT
        if block == ROOT and key in ENTRY_BLOCKS:
            self.lines.append(f"{pad}{_PLURAL_OF.get(key, key)}:")
            for directive in group:
                self.before(directive, inner)
                name = _scalar(directive.words[1], flag=False)
                self.entries(f"{inner}{name}:", [directive], inner + INDENT)
        elif keyword.entries is not None:
            for directive in group:
                self.before(directive, pad)
            self.entries(f"{pad}{key}:", group, inner)
        elif keyword.block:
            self.blocks(key, group, pad)
        else:
            for directive in group:
                self.before(directive, pad)
            self.comments(self.besides(group[:-1]), pad)
            value = (
                f"[{', '.join(_flow(directive) for directive in group)}]"
                if len(group) > 1
                else _value(group[0], keyword)
            )
            self.lines.append(f"{pad}{key}: {value}{self.beside(group[-1])}")

    def entries(self, key: str, group: list[Directive], pad: str) -> None:
        """Write the entries of blocks as one list."""
        items = [entry for directive in group for entry in directive.children or ()]
        empty = "" if {id(entry) for entry in items} - self.remarks.left_out else " []"
        self.lines.append(f"{key}{empty}{self.beside(group[0])}")
        for entry in items:
            self.before(entry, pad)
            if id(entry) in self.remarks.left_out:
                self.comments([*lines_of(entry, self.remarks)], pad)
                continue
            text = _plain_words(entry.words)
            if not text:
                text = _flow(entry, 0) if len(entry.words) > 1 else _quoted(entry.words[0])
            self.lines.append(f"{pad}- {text}{self.beside(entry)}")
        for directive in group:
            self.comments(self.remarks.foot.get(id(directive), ()), pad)
        self.comments(self.besides(group[1:]), pad)

    def blocks(self, name: str, group: list[Directive], pad: str) -> None:
        """Write blocks of keywords as a mapping, or as a list of mappings."""
        inner = pad + INDENT
        if name not in _PLURAL_OF and name not in HEADS and len(group) == 1:
            (directive,) = group
            self.before(directive, pad)
            self.body(f"{pad}{name}:", directive, name, inner)
            return
        self.lines.append(f"{pad}{_PLURAL_OF.get(name, name)}:")
        for directive in group:
            self.before(directive, inner)
            self.item(directive, name, inner)

    def body(self, key: str, directive: Directive, name: str, pad: str) -> None:
        """Write a block as a mapping."""
        start = len(self.lines)
        self.lines.append(key)
        self.mapping(directive.children or (), name, pad)
        said = any(not line.lstrip().startswith("#") for line in self.lines[start + 1 :])
        self.lines[start] = f"{key}{'' if said else ' {}'}{self.beside(directive)}"
        self.comments(self.remarks.foot.get(id(directive), ()), pad)

    def item(self, directive: Directive, name: str, pad: str) -> None:
        """Write a block as an item of a list, with the words of its first line as keys."""
        inner = pad + INDENT
        heads = [f"{key}: {_scalar(word, flag=False)}" for key, word in _heads(directive, name)]
        if not heads:
            self.headless(directive, name, pad)
            return
        self.lines.append(f"{pad}- {heads[0]}{self.beside(directive)}")
        self.lines += [f"{inner}{head}" for head in heads[1:]]
        self.mapping(directive.children or (), name, inner)
        self.comments(self.remarks.foot.get(id(directive), ()), inner)

    def headless(self, directive: Directive, name: str, pad: str) -> None:
        """Write a block without such words as an item of a list."""
        start = len(self.lines)
        self.body(f"{pad}-", directive, name, pad + INDENT)
        first = self.lines[start + 1].lstrip() if start + 1 < len(self.lines) else "#"
        if self.lines[start] == f"{pad}-" and not first.startswith("#"):
            self.lines[start : start + 2] = [f"{pad}- {first}"]

    def checks(self, group: list[Directive], pad: str) -> None:
        """Write checks of several types as a list, to keep their order."""
        inner = pad + INDENT
        self.lines.append(f"{pad}{CHECKS}:")
        for directive in group:
            self.before(directive, inner)
            self.body(
                f"{inner}- {directive.words[0]}:", directive, directive.words[0], inner + 2 * INDENT
            )


_ALIASES: Final = {"vrrp_track_file": "track_file"}
"""Blocks that are written into the list of another name, to keep their order."""


def _is_odd(directive: Directive, keyword: Keyword) -> bool:
    """Return whether a directive is ignored and has a form without an equivalent in YAML."""
    if keyword.status is Status.SERVED:
        return False
    return keyword.block and len(directive.words) > 1 and directive.words[0] not in HEADS


_ADDING: Final = frozenset({"global_defs", "SSL", "state_sync", "cluster", "ipvs_sysctls"})
"""Blocks that are merged if there are several."""


def _added(first: Directive, more: Directive, remarks: Remarks) -> Directive:
    """Return both blocks as one, with the comments of both."""
    directive = Directive(first.words, first.source, first.line)
    directive.inner = [*(first.children or ()), *(more.children or ())]
    for comments in (remarks.before, remarks.foot):
        comments[id(directive)] = [*comments.get(id(first), ()), *comments.get(id(more), ())]
    beside = [text for part in (first, more) if (text := remarks.beside.get(id(part)))]
    if beside:
        remarks.beside[id(directive)] = ";".join(beside)
    remarks.made.append(directive)
    return directive


def _mixed(directives: Sequence[Directive]) -> bool:
    """Return whether checks of the same type are separated, so that their order needs a list."""
    table = BLOCKS["real_server"]
    kinds = [
        directive.words[0]
        for directive in directives
        if (keyword := table.get(directive.words[0])) is not None and keyword.key == CHECKS
    ]
    runs = [kind for kind, _ in groupby(kinds)]
    return len(runs) > len(set(runs))


def _heads(directive: Directive, name: str) -> Iterator[tuple[str, str]]:
    """Yield the values on the first line of a block, as keys and values."""
    match directive.words:
        case [_, ("fwmark" | "group") as form, word, *_] if name == "virtual_server":
            yield form, word
        case _:
            heads = HEADS.get(name, ())
            yield from zip(
                (key for key in heads if key not in _FORMS), directive.words[1:], strict=False
            )


_FORMS: Final = frozenset({"fwmark", "group"})


def _value(directive: Directive, keyword: Keyword) -> str:
    words = directive.words[1:]
    flag = keyword.type is not None and keyword.type.kind is Kind.FLAG
    if not words:
        return "yes" if flag else "~"
    if len(words) == 1:
        word = words[0]
        if keyword.whole and " " in word and _plain_words(word.split(" ")) == word:
            return word
        return _scalar(word, flag=flag)
    return ("" if keyword.whole else _plain_words(words)) or _flow(directive)


def _flow(directive: Directive, start: int = 1) -> str:
    return f"[{', '.join(_in_flow(word) for word in directive.words[start:])}]"


def _in_flow(word: str) -> str:
    return (
        word
        if re.fullmatch(r"[A-Za-z0-9_/.][A-Za-z0-9_/.-]*", word) and _is_text(word, flag=False)
        else _quoted(word)
    )


def _plain_words(words: Sequence[str]) -> str:
    """Return words as one plain value with spaces, or an empty text if quotes are needed."""
    if not all(map(_PLAIN.fullmatch, words)):
        return ""
    text = " ".join(words)
    return text if len(words) > 1 or _is_text(text, flag=False) else ""


def _scalar(word: str, *, flag: bool) -> str:
    return word if _PLAIN.fullmatch(word) and _is_text(word, flag=flag) else _quoted(word)


def _is_text(word: str, *, flag: bool) -> bool:
    """Return whether other YAML readers read *word* as text, number or flag."""
    if _NUMBER.fullmatch(word):
        return True
    if _NUMBERISH.fullmatch(word):
        return False
    if word in _FLAGS:
        return flag
    return _RESOLVER.resolve(yaml.ScalarNode, word, (True, False)) == _STRING


def _quoted(word: str) -> str:
    if "'" not in word and not _ODD.search(word):
        return f"'{word}'"
    return _ODD.sub(lambda odd: f"\\u{ord(odd[0]):04x}", json.dumps(word, ensure_ascii=False))
