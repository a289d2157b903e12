"""Build the blocks of VRRP, BFD and tracking from directives."""

import posixpath
from typing import Any, Final, final

from msgspec import convert

from lvskeeper.config.builder.checks import read_check
from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.keywords.table import BLOCKS, ROOT
from lvskeeper.config.keywords.vrrp import NAMED
from lvskeeper.config.model.block import validated
from lvskeeper.config.model.checks import CHECKS
from lvskeeper.config.model.rules import Refusal
from lvskeeper.config.model.vrrp import BLOCKS as MODELS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.core.vrrp.wire.auth_hmac import MAX_SECRET, MIN_SECRET
lazy from lvskeeper.config.builder.blocks import BlockReader
lazy from lvskeeper.config.diagnostics.source import Files

_REQUIRED: Final = {
    "vrrp_script": ("script", 'script "/path/command"'),
    "vrrp_check": ("checks", "TCP_CHECK { connect_port 80 }"),
    "vrrp_resource": ("start_command", 'start_command "/path/command"'),
    "vrrp_track_process": ("process", "process /path/command"),
    "track_file": ("file", 'file "/path"'),
    "vrrp_track_file": ("file", 'file "/path"'),
    "bfd_instance": ("neighbor_ip", "neighbor_ip ADDRESS"),
}
_TRACKED: Final = (
    "track_interface",
    "track_script",
    "track_check",
    "track_file",
    "track_process",
    "track_bfd",
)


@final
class VrrpBuilder:
    """Builds these blocks; the parent builder reads their keywords."""

    def __init__(self, builder: BlockReader, files: Files) -> None:
        self.builder = builder
        self.files = files
        self.origin = VrrpOrigin(builder.origin.globals)
        self.values: dict[str, object] = {}
        self.lists: dict[str, list[Any]] = {}

    def add(self, directive: Directive, keyword: Keyword) -> None:
        """Read a top-level block."""
        if keyword.entries is not None:
            known = self.lists.setdefault(keyword.key, [])
            known += self.builder.read_entries(directive, keyword)
            self.origin.items.setdefault(keyword.key, []).append(directive)
            return
        before = self.builder.errors
        head = self.head(directive, keyword)
        values = self.block(directive, keyword.name)
        if head is None:
            return
        missing, hint = _REQUIRED.get(keyword.name, ("", ""))
        if missing and missing not in values:
            # An invalid value has already been reported.
            if self.builder.errors == before:
                message = f"a {keyword.name} needs a {'probe' if missing == 'checks' else missing}"
                self.builder.error(Code.REQUIRED, directive, 0, message, f"Add `{hint}`.")
            return
        self.lists.setdefault(keyword.key, []).append({**head, **values})
        self.origin.items.setdefault(keyword.key, []).append(directive)
        if self.builder.errors > before:
            self.builder.origin.invalid.add(directive)

    def head(self, directive: Directive, keyword: Keyword) -> dict[str, object] | None:
        """Read the name of a block; report it if it already exists."""
        if keyword.name not in NAMED:
            return {}
        head = self.builder.head(directive, BLOCKS[ROOT][keyword.name])
        if head is None:
            return None
        names = self.origin.names.setdefault(keyword.key, set())
        name = directive.words[1]
        if name in names:
            for other in self.origin.of(keyword.key):
                if other.words[1] == name:
                    message = f"the {keyword.name} '{name}' is defined twice"
                    hint = f"Rename one of them; the first one is at {other.span(1)}."
                    self.builder.error(Code.SAME_NAME, directive, 1, message, hint)
                    return None
        names.add(name)
        return head

    def block(self, directive: Directive, name: str) -> dict[str, object]:
        """Read the content of a block."""
        values: dict[str, object] = {}
        lists: dict[str, list[object]] = {}
        inner: dict[str, dict[str, object]] = {}
        for child, keyword in self.builder.block(name, directive.children or (), values):
            if keyword.entries is not None:
                known = lists.setdefault(keyword.key, [])
                known += self.builder.read_entries(child, keyword)
                if keyword.name in _TRACKED:
                    self.twice(child, known)
                continue
            if keyword.name in CHECKS:
                if (probe := read_check(self.builder, child, keyword.name)) is not None:
                    lists.setdefault(keyword.key, []).append(convert(probe, CHECKS[keyword.name]))
                continue
            read = self.block(child, keyword.name)
            if keyword.name == "auth_hmac":
                self.secrets(child, read)
            elif "auth_pass" in read:
                is_sent = read.get("auth_type") != "AH"
                self.builder.clear_text(place_of_secret(child, "auth_pass"), is_sent=is_sent)
            inner.setdefault(keyword.key, {}).update(read)
        return {**values, **{key: tuple(items) for key, items in lists.items()}, **inner}

    def twice(self, directive: Directive, tracked: list[object]) -> None:
        """Report duplicate names in a block of tracked items; the last entry is used."""
        seen: dict[str, Directive] = {}
        for entry in directive.children or ():
            if entry.words[0] in seen:
                message = f"'{entry.words[0]}' is tracked twice; the last entry is used"
                self.builder.warn(Code.TWICE, entry, 0, message)
            seen[entry.words[0]] = entry
        last = {entry["name"]: entry for entry in tracked if isinstance(entry, dict)}
        tracked[:] = last.values()

    def secrets(self, directive: Directive, values: dict[str, object]) -> None:
        """Read the key files, and check the length of every key."""
        lines = [child for child in directive.children or () if child.words[0] == "key"]
        keys = values.get("keys", ())
        assert isinstance(keys, tuple)
        if len(lines) != len(keys):
            # An invalid key has already been reported. The rules still need the others' numbers.
            values["keys"] = tuple({"id": key["id"]} if "file" in key else key for key in keys)
            return
        read = []
        for line in lines:
            if not line.words[2].startswith("file:"):
                self.builder.clear_text(line)
                break
        for line, key in zip(lines, keys, strict=True):
            secret = self.key_file(line, key["file"]) if "file" in key else key["secret"]
            if secret is None:
                continue
            if not MIN_SECRET <= len(secret) <= MAX_SECRET:
                message = f"key {key['id']} has {len(secret)} bytes"
                hint = f"Use {MIN_SECRET} to {MAX_SECRET} bytes: openssl rand -hex 32."
                self.builder.error(Code.HMAC, line, 2, message, hint)
            read.append({"id": key["id"], "secret": secret})
        values["keys"] = tuple(read)

    def key_file(self, line: Directive, name: str) -> bytes | None:
        """Return the secret in a file, without the line break at its end."""
        path = posixpath.join(posixpath.dirname(line.source.path), name)
        try:
            text = self.files.read_text(path)
            exposed = self.files.exposed(path)
        except OSError as failure:
            reason = failure.strerror or str(failure)
            self.builder.error(Code.UNREADABLE, line, 2, f"cannot read {path}: {reason}")
            return None
        if exposed:
            message = f"other users can read or write {path}"
            self.builder.error(Code.EXPOSED_KEY, line, 2, message, self.files.protection(path))
        if "\ufffd" in text:
            message = f"{path} is not a text file"
            self.builder.error(Code.HMAC, line, 2, message, "Write the bytes as hex:DIGITS.")
            return None
        text = text.rstrip("\r\n")
        kind, colon, digits = text.partition(":")
        if not (colon and kind == "hex"):
            return text.encode()
        try:
            return bytes.fromhex(digits)
        except ValueError:
            message = f"the text after 'hex:' in {path} is not hexadecimal"
            self.builder.error(Code.HMAC, line, 2, message)
            return None

    def finish(self) -> tuple[dict[str, Any], list[Refusal]]:
        """Return the blocks by their field in ``VrrpConfig``, and their broken rules."""
        blocks: dict[str, Any] = {}
        broken: list[Refusal] = []
        for key, items in self.lists.items():
            made = [validated(MODELS[key], values) for values in items]
            blocks[key] = tuple(block for block, _ in made)
            for number, (_, found) in enumerate(made):
                broken += (((key, number, *field), rule) for field, rule in found)
        return blocks, broken


def place_of_secret(block: Directive, name: str) -> Directive:
    """Return the last directive *name* in a block."""
    return next(line for line in reversed(block.children or ()) if line.words[0] == name)
