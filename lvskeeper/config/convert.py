"""Convert a configuration between keepalived.conf and YAML.

Includes, definitions, conditions and sequences are replaced by their result, because YAML has no
equivalent for most of them. The result is read again and must give the same model.
"""

import posixpath
import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final, final

from lvskeeper.config.diagnostics.source import Files, Source
from lvskeeper.config.keywords.access import GROUPS
from lvskeeper.config.load import Loaded, load
from lvskeeper.config.model.config import Config
from lvskeeper.config.syntax.comments import MADE, remarks_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.syntax.write_text import write_text
from lvskeeper.config.values.access import DPVS_NAMES
lazy from lvskeeper.config.builder.compat_repair import mend
lazy from lvskeeper.config.syntax.write_yaml import write_yaml

FORMS: Final = ("keepalived", "yaml")
SUFFIXES: Final = (".yaml", ".yml")

_OF_DPVS: Final = {"allow": "waddr_group_name", "deny": "daddr_group_name"}
_OF_NODE: Final = re.compile(r"\$\{_(?:NODE|INSTANCE)\}")
_RESOLVED: Final = re.compile(r"\s*(?:\$[A-Za-z_]\w*=|@\S|~SEQ|~LST)")


@final
class ConvertError(Exception):
    """The result differs from the original configuration, which is a bug."""


def form_of(path: str) -> str:
    """Return the format of a file, according to its name."""
    return "yaml" if path.lower().endswith(SUFFIXES) else "keepalived"


@final
class Snapshot:
    """Copy of a tree's structure, because ``--compat`` removes lines during loading."""

    def __init__(self, directives: list[Directive]) -> None:
        self._lists: list[tuple[list[Directive], list[Directive]]] = []
        self._keep(directives)

    def _keep(self, directives: list[Directive]) -> None:
        self._lists.append((directives, [*directives]))
        for directive in directives:
            if directive.children:
                self._keep(directive.children)

    def restore(self) -> set[int]:
        """Restore the removed directives; return their identities."""
        gone: set[int] = set()
        for now, before in self._lists:
            gone |= {id(directive) for directive in before} - {id(directive) for directive in now}
            now[:] = before
        return gone


def convert(
    path: str,
    directives: Sequence[Directive],
    form: str,
    left_out: Collection[int] = (),
    *,
    dpvs_names: bool = False,
) -> str:
    """Return the configuration from *path* in the other format *form*.

    Directives with an identity in *left_out* become comments. With *dpvs_names*, access lists get
    DPVS's keywords where it has one, otherwise lvskeeper's. Raises
    :class:`lvskeeper.config.syntax.write_text.WriteError` if the format cannot express a value.
    """
    remarks = remarks_of(directives)
    remarks.left_out.update(left_out)
    sources = _sources(directives)
    _move_key_files(directives, posixpath.dirname(path))
    _rename_lists(directives, dpvs=dpvs_names)
    text = write_yaml(directives, remarks) if form == "yaml" else write_text(directives, remarks)
    return "".join(f"#{line}\n" for line in _header(path, sources)) + "\n" + text


def verify(
    path: str, text: str, form: str, config: Config, files: Files, *, compat: bool = False
) -> None:
    """Read *text* as a file beside *path*; raise :class:`ConvertError` if the model differs."""
    name = f"{path}.converted{'.yaml' if form == 'yaml' else '.conf'}"
    again: Loaded = load(name, _Overlay(files, name, text), allow_empty=True, compat=compat)
    read = again.config
    if compat and read is not None:
        # mend() runs only on files with errors, so a model may still have duplicate names.
        read, config = mend(read), mend(config)
    if read != config:
        first = again.errors[0] if again.errors else "the models differ"
        raise ConvertError(f"what was made of {path} does not read the same: {first}")


@final
class _Overlay:
    """Access to files, with one additional file in memory."""

    def __init__(self, files: Files, name: str, text: str) -> None:
        self._files = files
        self._name = name
        self._text = text
        self.glob = files.glob
        self.exposed = files.exposed
        self.protection = files.protection
        self.weakness = files.weakness
        self.script_text = files.script_text
        self.check_include = files.check_include

    def read_text(self, path: str) -> str:
        return self._text if path == self._name else self._files.read_text(path)


def _sources(directives: Iterable[Directive]) -> list[Source]:
    """Return the files of the directives, in the order of reading."""
    found: dict[int, Source] = {}
    waiting = list(directives)
    while waiting:
        directive = waiting.pop()
        found.setdefault(directive.source.order, directive.source)
        if directive.source.included_from is not None:
            outer = directive.source.included_from.source
            found.setdefault(outer.order, outer)
        waiting += directive.children or ()
    return [found[order] for order in sorted(found)]


def _header(path: str, sources: Sequence[Source]) -> list[str]:
    names = list(dict.fromkeys(posixpath.basename(source.path) for source in sources))
    first, *others = names or [posixpath.basename(path)]
    lines = [f"{MADE} from {first}."]
    if others:
        lines.append(f"{MADE}: includes are resolved: {', '.join(others)}.")
    if any(
        _RESOLVED.match(line) for source in sources if not source.is_yaml for line in source.lines
    ):
        lines.append(f"{MADE}: definitions, conditions and sequences are carried out.")
    if any(_OF_NODE.search(line) for source in sources for line in source.lines):
        lines.append(f"{MADE}: the values are for one node only.")
    return [re.sub(r"[^ -~\u00a0-\ud7ff]", "?", line) for line in lines]


def _move_key_files(directives: Iterable[Directive], folder: str) -> None:
    """Change relative paths of key files in included files, so that they start at *folder*."""
    for directive in directives:
        if directive.children is not None:
            _move_key_files(directive.children, folder)
            continue
        match directive.words:
            case ["key", _, value] if value.startswith("file:"):
                source_folder = posixpath.dirname(directive.source.path)
                name = value.removeprefix("file:")
                if source_folder != folder and not posixpath.isabs(name):
                    whole = posixpath.join(source_folder, name)
                    short = whole.removeprefix(f"{folder}/") if folder else whole
                    directive.words = [*directive.words[:2], f"file:{short}"]


def _rename_lists(directives: Sequence[Directive], *, dpvs: bool) -> None:
    """Give the lines that name one address group the keyword of DPVS, or that of lvskeeper."""
    groups = {
        tuple(directive.words[:2])
        for directive in directives
        if directive.words[0] in GROUPS.values()
    }
    for block in (directive for directive in directives if directive.words[0] == "virtual_server"):
        for line in block.children or ():
            if line.words[0] in DPVS_NAMES and line.words[1:2] != ["file"]:
                line.words = [DPVS_NAMES[line.words[0]], *line.words[1:2]]
        if dpvs:
            for own, other in _OF_DPVS.items():
                lines = [line for line in block.children or () if line.words[0] == own]
                if len(lines) == 1 and (GROUPS[own], *lines[0].words[1:]) in groups:
                    lines[0].words = [other, lines[0].words[1]]
