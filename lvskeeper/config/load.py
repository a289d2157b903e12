"""Load a configuration file: return a configuration, or the errors in it."""

import gc
from collections.abc import Collection, Sequence
from itertools import chain
from typing import Final, final
lazy from hashlib import sha256

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.config.builder.blocks import RegexCompiler, any_regex
from lvskeeper.config.builder.builder import Built, build
from lvskeeper.config.builder.compat import (
    LeftOut,
    all_logged,
    for_switch,
    ignored_lines,
    is_requested,
    leave_out,
    relax,
    without_repeats,
)
from lvskeeper.config.builder.last_load import LastLoad
from lvskeeper.config.builder.origin import Origin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, Severity, error
from lvskeeper.config.diagnostics.source import NOWHERE, Files, Source, Span, Surroundings
from lvskeeper.config.diagnostics.suppressed import without
from lvskeeper.config.lint.host import Host
from lvskeeper.config.lint.installation import lint_certificates, lint_programs
from lvskeeper.config.lint.lint import lint
from lvskeeper.config.lint.machine import lint_files, lint_host, lint_kernel, lint_namespace
from lvskeeper.config.model.config import Config
from lvskeeper.config.syntax.directive import Directive, Tree
from lvskeeper.config.syntax.tree import parse_file
lazy from lvskeeper.config.builder.compat_repair import mend
lazy from lvskeeper.config.builder.secrets import without_secrets
lazy from lvskeeper.config.lint.script_text import lint_script_texts

ROUNDS: Final = 5
"""How often a file is read again without its wrong lines. Removing a line can make its block
invalid, and then the block around it."""

_SHAPE: Final = frozenset(
    {
        Code.UNREADABLE,
        Code.NUL,
        Code.INCLUDE_LOOP,
        Code.INCLUDE_MISSING,
        Code.INCLUDE_DEPTH,
        Code.BRACE_MISSING,
        Code.BRACE_EXTRA,
        Code.BRACE_STRAY,
        Code.YAML_SYNTAX,
        Code.YAML_SHAPE,
        Code.LANGUAGE,
        Code.LIMIT,
    }
)
"""With these errors, the structure of the file is uncertain, so missing parts are not reported."""


@final
class Loaded(Struct, frozen=True):
    """Result of loading a file. *config* is ``None`` if there is an error."""

    config: Config | None
    diagnostics: tuple[Diagnostic, ...]
    switched_off: int = 0
    """Number of suppressed warnings."""
    relaxable: bool = False
    """Whether keepalived only logs the errors, so that ``--compat keepalived`` accepts them."""
    origin: Origin = field(default_factory=Origin)
    """The lines of the model."""
    nodes: tuple[str, ...] = ()
    """The names of the nodes of the cluster."""
    sources: Sequence[Source] = ()
    """The files."""
    ids: tuple[str, ...] = ()
    """The names in conditions such as ``@lb1``."""
    directives: Sequence[Directive] = ()
    """The parsed lines of all files."""

    @property
    def errors(self) -> tuple[Diagnostic, ...]:
        """The diagnostics that reject the file."""
        return tuple(
            diagnostic for diagnostic in self.diagnostics if diagnostic.severity is Severity.ERROR
        )

    @property
    def warnings(self) -> tuple[Diagnostic, ...]:
        """The diagnostics that name a likely mistake, but do not reject the file."""
        return tuple(
            diagnostic for diagnostic in self.diagnostics if diagnostic.severity is Severity.WARNING
        )

    @property
    def fingerprint(self) -> str:
        """12 hexadecimal digits that depend on the text of all files, wherever they are."""
        digest = sha256()
        for source in self.sources:
            text = source.text.encode(errors="surrogatepass")
            digest.update(b"%d\n%b" % (len(text), text))
        return digest.hexdigest()[:12]


def load(
    path: str,
    files: Files,
    surroundings: Surroundings = NOWHERE,
    *,
    allow_empty: bool = False,
    off: Collection[str] = (),
    compat: bool = False,
    starting: bool = False,
    switching: bool = False,
    host: Host | None = None,
    compile_regex: RegexCompiler = any_regex,
    last_load: LastLoad | None = None,
) -> Loaded:
    """Load *path*, as YAML if it ends in .yaml or .yml, and otherwise as keepalived.conf.

    A configuration without services is rejected unless *allow_empty*: a truncated file would remove
    all virtual addresses.

    Warnings with the codes in *off*, or suppressed by the file, are left out. With *compat*, errors
    that keepalived only logs become warnings. With *host*, the file is also checked against the
    machine. *compile_regex* checks every regex. With *last_load*, only changed virtual servers are
    read, and it is updated for the next load. With *starting*, errors in the files of lists are
    warnings: one list must not keep all services down. With *switching*, it is an error if a check,
    a tracker or a notification may work with keepalived, but not here.

    All problems of the file are returned as diagnostics, not raised. The garbage collector is off
    during loading, because it would repeatedly scan the growing tree, which triples the time.
    """
    collecting = gc.isenabled()
    gc.disable()
    try:
        tree = parse_file(path, files, surroundings)
        return build_and_check(
            path, tree, files, allow_empty=allow_empty, off=off, compat=compat, host=host,
            compile_regex=compile_regex, last_load=last_load, starting=starting,
            switching=switching,
        )  # fmt: skip
    finally:
        if collecting:
            gc.enable()


def build_and_check(
    path: str,
    tree: Tree,
    files: Files,
    *,
    allow_empty: bool = False,
    off: Collection[str] = (),
    compat: bool = False,
    starting: bool = False,
    switching: bool = False,
    host: Host | None = None,
    compile_regex: RegexCompiler = any_regex,
    last_load: LastLoad | None = None,
) -> Loaded:
    """Build and check the *tree* that was read from *path*; see :func:`load`."""
    compat = compat or is_requested(tree)
    earlier = list(tree.diagnostics)
    rest, left_out = ROUNDS, list[LeftOut]()
    while True:
        built = build(
            tree, files, compile_regex, lenient=compat, starting=starting, last_load=last_load
        )
        found = list(built.diagnostics)
        wrong: Collection[Directive] = built.wrong
        lenient = compat and all_logged([*earlier, *found])
        if not (lenient and wrong and rest):
            if lenient or not _is_guess(tree.diagnostics, built.diagnostics):
                found += _apply_rules(path, built, tree, files, host)
            wrong = ignored_lines(found, tree.directives) if compat else ()
        if not (rest and wrong and all_logged([*earlier, *found])):
            break
        rest -= 1
        # Remove the wrong lines, as keepalived does, and check the rest again.
        earlier += (diagnostic for diagnostic in found if diagnostic.severity is Severity.ERROR)
        left_out += leave_out(tree.directives, wrong)
    config = built.config
    diagnostics = [*earlier, *found, *lint_files(built, tree.sources, files)]
    diagnostics.sort(key=_order)
    diagnostics = without_repeats(_once(diagnostics), left_out)
    if built.broken or (compat and all_logged(diagnostics)):
        config = mend(config)
    if compat:
        diagnostics = relax(diagnostics)
        for directive, words in built.cut.items():
            directive.words = words  # for writing the tree
    diagnostics = for_switch(diagnostics) if switching else diagnostics
    if not _fails(diagnostics):
        diagnostics += _whole(config, built, host, "" if allow_empty else path)
        diagnostics.sort(key=_order)
    failed = _fails(diagnostics)
    codes = frozenset(chain(off, *config.global_defs.warnings_off))
    left, switched_off = without(diagnostics, codes)
    relaxable = failed and all_logged(diagnostics)
    if left:
        left = tuple(without_secrets(left))
    return Loaded(
        None if failed else config, left, switched_off, relaxable, built.origin, tree.nodes,
        tree.sources, tree.ids, tree.directives,
    )  # fmt: skip


def _order(diagnostic: Diagnostic) -> tuple[object, ...]:
    return diagnostic.span.sort_key, diagnostic.code.number


def _fails(diagnostics: Sequence[Diagnostic]) -> bool:
    return any(diagnostic.severity is Severity.ERROR for diagnostic in diagnostics)


def _whole(config: Config, built: Built, host: Host | None, path: str) -> list[Diagnostic]:
    """Report if a valid *config* is empty, and which of its parts cannot work on *host*.

    Without a *path*, an empty configuration is allowed.
    """
    if config.empty and path:
        return [_empty(path)]
    if host is None:
        return []
    return _once([*lint_kernel(config, built, host), *lint_programs(config, built, host)])


def _apply_rules(
    path: str, built: Built, tree: Tree, files: Files, host: Host | None
) -> list[Diagnostic]:
    """Check the model, and with *host* also whether it fits the machine."""
    found = []
    if host is not None and (wrong := lint_namespace(built, path, tree.directives, host)):
        found.append(wrong)
        host = None  # its answers would describe the wrong namespace
    found += lint(built, host)
    if built.scripts:
        found += lint_script_texts(built, files)
    if host is not None:
        found += lint_host(built, tree.directives, host)
        found += lint_certificates(built, tree.directives, host)
    return found


def _is_guess(of_tree: list[Diagnostic], built: list[Diagnostic]) -> bool:
    """Return whether the structure of the file is uncertain, or its end was not read."""
    shape = {diagnostic.code for diagnostic in of_tree if diagnostic.severity is Severity.ERROR}
    return not _SHAPE.isdisjoint(shape) or any(
        diagnostic.code is Code.LIMIT for diagnostic in built
    )


def _once(diagnostics: list[Diagnostic]) -> list[Diagnostic]:
    """Remove duplicates from the lines of a sequence, and consequences of other errors."""
    wrong = {
        diagnostic.span.sort_key
        for diagnostic in diagnostics
        if diagnostic.severity is Severity.ERROR
    }
    found: dict[object, Diagnostic] = {}
    for diagnostic in diagnostics:
        if diagnostic.code is not Code.NUL and _holds_nul(diagnostic.span):
            continue
        if diagnostic.code is Code.NOT_REPLACED and diagnostic.span.sort_key in wrong:
            continue
        expansion = diagnostic.span.source.expansion
        text = expansion.names if expansion else diagnostic.message
        found.setdefault((diagnostic.span.sort_key, diagnostic.code, text), diagnostic)
    return list(found.values())


def _holds_nul(span: Span) -> bool:
    lines = span.source.lines
    return span.line <= len(lines) and "\0" in lines[span.line - 1]


def unless_all_go(path: str, loaded: Loaded, running: int) -> Loaded:
    """Return *loaded*, but refused if a reload would remove all *running* virtual servers."""
    if not running or loaded.config is None or loaded.config.served:
        return loaded
    count = "the running virtual server" if running == 1 else f"all {running} virtual servers"
    missing = next(
        (diagnostic for diagnostic in loaded.warnings if diagnostic.code is Code.INCLUDE_MISSING),
        None,
    )
    why = f": {missing.message}" if missing else ""
    message = f"a reload would remove {count}, because the file has none{why}"
    hint = "Look for a missing or truncated file. `lvskeeper reload --allow-empty` accepts it."
    found = error(Code.EMPTY, Span(Source(path, ""), 1, 1), message, hint)
    return replace(loaded, config=None, diagnostics=(*loaded.diagnostics, found))


def _empty(path: str) -> Diagnostic:
    message = "the configuration has neither a virtual server nor a VRRP instance"
    hint = (
        "Add a virtual_server or a vrrp_instance. If the file had one before, it may be truncated."
        " --allow-empty accepts the empty configuration, and then all services are removed."
    )
    return error(Code.EMPTY, Span(Source(path, ""), 1, 1), message, hint)
