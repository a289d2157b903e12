"""Build the model from the tree of directives, and collect all errors."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, final

from msgspec import Struct, convert
from msgspec.structs import replace

from lvskeeper.config.builder.address_lists import read_lists
from lvskeeper.config.builder.blocks import BlockReader, RegexCompiler, any_regex
from lvskeeper.config.builder.checks import read_check
from lvskeeper.config.builder.findings import Script
from lvskeeper.config.builder.last_load import LastLoad, Words
from lvskeeper.config.builder.origin import Origin, VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, LimitError
from lvskeeper.config.diagnostics.source import Files
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.keywords.table import BLOCKS, ENTRY_BLOCKS, ROOT
from lvskeeper.config.keywords.vrrp import GLOBAL_KEYS, ROOT_NAMES
from lvskeeper.config.model.checks import CHECKS, AnyCheck
from lvskeeper.config.model.config import Config, RealServer, ServerSettings, VirtualServer
from lvskeeper.config.model.rules import Refusal
from lvskeeper.config.model.vrrp_config import VrrpConfig, VrrpGlobals
from lvskeeper.config.syntax.directive import Directive, Tree
from lvskeeper.config.values.value_error import BadValueError
lazy from lvskeeper.config.builder.vrrp import VrrpBuilder

_SERVERS: Final = frozenset({"real_server", "backup_real_server"})


@final
class Built(Struct):
    """The model of a file, with its diagnostics. If there are errors, the model is incomplete."""

    config: Config
    origin: Origin
    diagnostics: list[Diagnostic]
    broken: list[Refusal]
    """Rules that the model breaks."""
    wrong: set[Directive]
    """Directives with errors."""
    scripts: list[Script]
    cut: dict[Directive, list[str]]
    """For lines with invalid values: the values that are used."""
    last_load: LastLoad
    lenient: bool = False
    """Whether it was built as keepalived does it."""


def build(
    tree: Tree,
    files: Files,
    compile_regex: RegexCompiler = any_regex,
    *,
    lenient: bool = False,
    starting: bool = False,
    last_load: LastLoad | None = None,
) -> Built:
    """Build a model from the directives of *tree*, and report all errors.

    *files* reads key files, and *compile_regex* checks each regex. With *lenient*, the valid part
    of a wrong line is used, as in keepalived. Virtual servers of *last_load* are not read again.
    With *starting*, errors in the files of lists are warnings.
    """
    builder = Builder(files, compile_regex, lenient=lenient, known=last_load and last_load.servers)
    builder.as_keepalived = tree.surroundings.as_keepalived
    try:
        values = builder.root(tree.directives, starting=starting)
        builder.finish()
    except LimitError as limit:
        values = {}
        builder.diagnostics.append(limit.diagnostic)
    config = convert(values, Config)
    if builder.as_keepalived:
        defs = config.global_defs
        user = defs.script_user.user or tree.surroundings.script_user()
        defs = replace(defs, script_user=replace(defs.script_user, user=user))
        config = replace(config, global_defs=defs, as_keepalived=True)
    broken = [*config.broken()]
    if last_load is not None:
        read = zip(config.virtual_servers, builder.origin.virtual_servers, strict=False)
        last_load.servers = {
            builder.good[at]: server for server, at in read if at in builder.good and not broken
        }
    return Built(
        config, builder.origin, builder.diagnostics, [*broken, *builder.broken], builder.wrong,
        builder.scripts, builder.cut, last_load or LastLoad(), lenient,
    )  # fmt: skip


@final
class Builder(BlockReader):
    """Builds the values of the model from the directives of a file."""

    def __init__(
        self,
        files: Files,
        compile_regex: RegexCompiler,
        *,
        lenient: bool,
        known: Mapping[Words, VirtualServer] | None,
    ) -> None:
        super().__init__(files, compile_regex, lenient=lenient)
        self.known = known
        """Virtual servers that need not be read again; ``None`` if loads are not cached."""
        self.good: dict[Directive, Words] = {}
        """The words of the virtual servers without a finding."""
        self.broken: list[Refusal] = []
        self.checks: dict[Words, AnyCheck] = {}
        self.blocks: dict[Directive | None, ServerSettings] = {}
        """Blocks of real servers without a finding."""
        self.words: dict[Directive, Words] = {}
        """Cached words of the blocks that later blocks duplicate (:attr:`Directive.like`)."""

    def root(self, directives: Sequence[Directive], *, starting: bool) -> dict[str, object]:
        """Read the top level of the file."""
        values: dict[str, object] = {}
        given: dict[str, object] = {}
        lists: dict[str, list[object]] = {}
        address_groups: list[Directive] = []
        vrrp: VrrpBuilder | None = None
        for directive, keyword in self.block(ROOT, directives, values):
            if keyword.name in ROOT_NAMES:
                vrrp = vrrp or self.vrrp()
                vrrp.add(directive, keyword)
            elif keyword.name == "global_defs":
                self.global_defs(directive, given)
            elif keyword.name == "SSL":
                self.ssl(directive, values)
            elif keyword.name in {"state_sync", "cluster"}:
                self.merged(directive, keyword.name, values)
            elif keyword.entries is not None:
                address_groups += [directive] if self.head(directive, keyword) else []
            else:
                item = (
                    self.virtual_server(directive)
                    if keyword.name == "virtual_server"
                    else self.group(directive, keyword.name)
                )
                if item is not None:
                    lists.setdefault(keyword.key, []).append(item)
        of_vrrp = {key: given.pop(key) for key in GLOBAL_KEYS & given.keys()}
        if vrrp is not None or of_vrrp:
            blocks, broken = vrrp.finish() if vrrp is not None else ({}, [])
            values["vrrp"] = VrrpConfig(convert(of_vrrp, VrrpGlobals), **blocks)
            self.broken += broken
            self.origin.vrrp = vrrp.origin if vrrp is not None else VrrpOrigin(self.origin.globals)
        values["global_defs"] = given
        values["address_lists"], values["unread_lists"], values["list_files"] = read_lists(
            self, address_groups, starting=starting
        )
        values.update({name: tuple(items) for name, items in lists.items()})
        return values

    def ssl(self, directive: Directive, values: dict[str, object]) -> None:
        """Read an ``SSL`` block."""
        files = values.setdefault("ssl", {})
        assert isinstance(files, dict)
        self.block("SSL", directive.children or (), files)
        for line in directive.children or ():
            if line.words[0] == "password":
                self.clear_text(line)

    def merged(self, directive: Directive, name: str, values: dict[str, object]) -> None:
        """Read ``state_sync`` or ``cluster``; like ``global_defs``, several blocks are merged."""
        before = self.errors
        given = values.setdefault(name, {})
        assert isinstance(given, dict)
        self.block(name, directive.children or (), given)
        if name == "cluster":
            self.origin.clusters.append(directive)
        else:
            self.origin.state_sync = directive
        if self.errors > before:
            self.origin.invalid.add(directive)

    def vrrp(self) -> VrrpBuilder:
        """Return the builder of the blocks of VRRP; it is imported only if needed."""
        return VrrpBuilder(self, self.files)

    def global_defs(self, directive: Directive, given: dict[str, object]) -> None:
        """Read a ``global_defs`` block."""
        self.origin.globals.append(directive)
        for child, keyword in self.block("global_defs", directive.children or (), given):
            if keyword.name == "ipvs_sysctls":
                known = given.setdefault(keyword.key, {})
                assert isinstance(known, dict)
                self.block(keyword.name, child.children or (), known)
            else:
                entries = given.get(keyword.key, ())
                assert isinstance(entries, tuple)
                given[keyword.key] = (*entries, *self.read_entries(child, keyword))

    def group(self, directive: Directive, kind: str) -> dict[str, object] | None:
        """Read a group with its entries."""
        values = self.head(directive, BLOCKS[ROOT][kind])
        if values is None:
            return None
        local = kind == "local_address_group"
        origins = self.origin.local_address_groups if local else self.origin.virtual_server_groups
        for other in origins:
            if other.words[1] == directive.words[1]:
                message = f"the {kind} '{directive.words[1]}' is defined twice"
                self.error(
                    Code.SAME_NAME,
                    directive,
                    1,
                    message,
                    f"Rename one of them; the first one is at {other.span(1)}.",
                    logged=False,  # keepalived uses the addresses of both
                )
                return None
        origins.append(directive)
        before = self.errors
        values["addresses" if local else "members"] = self.entries(directive, kind)
        if self.errors > before:
            self.origin.invalid.add(directive)
        return values

    def entries(self, directive: Directive, kind: str) -> tuple[object, ...]:
        """Read the entries of a group."""
        read = ENTRY_BLOCKS[kind]
        max_words = 3 if kind == "virtual_server_group" else 2
        found: list[object] = []
        for entry in directive.children or ():
            if entry.children is not None:
                message = f"an entry of '{kind}' does not accept a block"
                self.error(Code.BLOCK, entry, 0, message)
                continue
            if len(entry.words) > (max_words if entry.words[0] == "fwmark" else 2):
                self.warn(Code.EXTRA, entry, 2, f"'{entry.words[2]}' is ignored")
            try:
                found.append(read(entry.words))
            except BadValueError as bad:
                found += self.left(entry, read, bad, least=1, name=kind)
        return tuple(found)

    def virtual_server(self, directive: Directive) -> VirtualServer | dict[str, object] | None:
        """Read a virtual server with its real servers, or return it if it is known."""
        words: Words = ()
        if self.known is not None:
            block = self.words_in(directive)
            words = (directive.source.is_yaml, self.lenient, *directive.words, block)
        if self.known and (known_server := self.known.get(words)) is not None:
            self.good[directive] = words
            self.origin.virtual_servers.append(directive)
            self.origin.real_servers.append(
                [child for child in directive.children or () if child.words[0] in _SERVERS]
            )
            return known_server
        before, findings, broken = self.errors, self.findings(), len(self.broken)
        values = self.head(directive, BLOCKS[ROOT]["virtual_server"]) or {}
        known = bool(values)
        servers: list[RealServer] = []
        origins: list[Directive] = []
        for child, keyword in self.block("virtual_server", directive.children or (), values):
            inside = self.errors
            server = self.real_server(child, keyword, len(servers))
            if server is not None:
                servers.append(server)
                origins.append(child)
            if self.errors > inside:
                self.origin.invalid.add(child)
        if not known:
            del self.broken[broken:]
            return None
        values["real_servers"] = tuple(servers)
        self.origin.virtual_servers.append(directive)
        self.origin.real_servers.append(origins)
        if self.errors > before:
            self.origin.invalid.add(directive)
        if words and self.findings() == findings and len(self.broken) == broken:
            self.good[directive] = words
        return values

    def real_server(self, directive: Directive, keyword: Keyword, number: int) -> RealServer | None:
        """Read real server *number* of a virtual server. Equal blocks are read only once."""
        head: dict[str, Any] | None = self.head(directive, keyword)
        settings = self.blocks.get(directive.like)
        if settings is None:
            findings = self.findings()
            settings = convert(self.settings(directive), ServerSettings)
            broken = settings.broken()
            if broken and head is not None:
                path = "virtual_servers", len(self.origin.virtual_servers), "real_servers", number
                self.broken += [((*path, *rule.field), rule) for rule in broken]
            if not broken and self.findings() == findings:
                self.blocks[directive] = settings
        if head is None:
            return None
        backup = keyword.name == "backup_real_server"
        return RealServer(head["address"], head.get("port", 0), settings, backup)

    def settings(self, directive: Directive) -> dict[str, object]:
        """Read the block of a real server."""
        values: dict[str, object] = {}
        checks: list[object] = []
        for child, check in self.block("real_server", directive.children or (), values):
            found = self.known_check(child, check.name)
            if found is not None:
                checks.append(found)
        values["checks"] = tuple(checks)
        return values

    def known_check(self, directive: Directive, kind: str) -> AnyCheck | None:
        """Read a check. Checks with the same words are read and validated only once."""
        words = (kind, directive.source.is_yaml, self.words_in(directive))
        known = self.checks.get(words)
        if known is not None:
            return known
        findings = self.findings()
        values = read_check(self, directive, kind)
        if values is None:
            return None
        check = convert(values, CHECKS[kind])
        if self.findings() == findings:
            self.checks[words] = check
        return check

    def findings(self) -> int:
        """Return the number of findings and scripts so far."""
        noted = sum(len(places) for places in self.noted.values())
        return len(self.diagnostics) + noted + len(self.scripts)

    def words_in(self, block: Directive) -> Words:
        """Return the words in a block, with the words in its inner blocks."""
        if block.like is not None:
            if block.like not in self.words:
                self.words[block.like] = self.words_in(block.like)
            return self.words[block.like]
        return tuple(
            [
                (*child.words, None if child.inner is None else self.words_in(child))
                for child in block.inner or ()
            ]
        )
