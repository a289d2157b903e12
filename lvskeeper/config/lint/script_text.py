"""Mistakes inside scripts, which run without an error but do not test what their author means.

These rules only search the text. Each is silent where a script might handle the matter otherwise.
A match is still a guess, so it is a warning of ``check``, and never a problem of the daemon.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple, final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.diagnostics.source import Files
from lvskeeper.config.model.config import Config
from lvskeeper.config.values.pattern import pattern
from lvskeeper.units import format_address

MAX_LINE: Final = 1000
"""Characters of a line that are searched."""
MAX_PROCESS_NAME: Final = 15

_SHELL: Final = pattern(r"(?:\S*/)?(?:ba|da|a|k|z)?sh")
_SHEBANG: Final = pattern(r"#!.{0,40}\b(?:ba|da|a|k|z)?sh\b")
_COMMENT: Final = pattern(r"(?<!\S)#.*")
_MESSAGE: Final = pattern(r"""\b(?:echo|logger|log)\s(?:"[^"`(]*"|'[^']*'|[^"'`(;|&])*""")
_COMMAND: Final = r"(?:^|[;&|(`!]|\b(?:if|then|else|do|exec|sudo|timeout \S+)\s)\s*(?:/[\w/]+/)?"
_KEEPALIVED: Final = pattern(
    rf"""{_COMMAND}(?:killall|pkill|pidof|pgrep|systemctl|service|ps[^;&|]*\|\s*grep|ps)\s"""
    r"""(?:[^;&|]*[\s"'])?keepalived(?:\.service)?(?![\w./-])|/etc/init\.d/keepalived\s"""
)
_CURL: Final = pattern(rf"{_COMMAND}curl\s")
_READS_ANSWER: Final = pattern(
    r"""\s-[A-Za-z\d]*[fwK]|--(?:fail|write-out|config|version)|\$\(|`|(?<!\|)\|(?!\|)"""
    r"""|(?:\s-\w*[oD]|--output|>)\s*+(?!/dev/null|&)|\b(?:telnet|ftp|smtp|imap|pop3|ldap)s?://"""
    r"""|\s["']?\$(?!\{?\w*(?:URL|url))|\|\|\s*(?:true|:)|\s(?:-X\s*P|-d\s|--data|--request)"""
)
"""``curl`` fails by the status, the script may read the answer, or the request is no test."""
_STATUS_COUNTS: Final = pattern(
    r"""(?:"[^"]*"|'[^']*'|[<>]&|&>|[^;&|\n"'])*+"""
    r"""(?:&&|\|\|[ \t]*\S|[;\s]*+(?:then\b|\Z|[^\n;]*\$\?))"""
)
"""The arguments of a command, if a condition follows them or the script ends with its status."""
_WRITES_FILE: Final = pattern(r"\becho\s[^;&|>\n]{0,200}>\s*+(?![>&]|/dev/)")
_USES_OUTPUT: Final = pattern(r"^(?!.*\bip\s).*(?:\$\(|`|(?<!\|)\|(?!\|))")
_CLIENT: Final = pattern(
    rf"(?:{_COMMAND}(?:curl|wget|nc|ncat|ping6?|dig|nslookup)\s|/dev/tcp/)[^|;&]*"
)
_CONDITION: Final = pattern(r"\b(?:if|case|exit 0)\b|&&|\|\|")
_ONLY_PRINTS: Final = pattern(r"(?:\bthen[\s;]+else[\s;]+fi|&&\s+\|\|)[\s;]*(?:exit 0\s*)?\Z")
"""The end of a script whose branches are empty without their messages."""
_MAY_FAIL: Final = pattern(r"\b(?:exit(?! 0)|set -|exec|source)|^\s*\.\s|keepalived")
_KNOWS_ROLE: Final = pattern(
    r"\bip\s+(?:-\w+\s+)*a|ifconfig|hostname -I|(?i:master|host:)|--resolve"
)
_PS: Final = pattern(
    r"\bps\s+(?:-?a[ux]+[wf]*|-[eA]l?f)\s*\|\s*grep\s+(?:-[qic]+\s+)*"
    r"""["']?(\w+)["']?(?![^\s|;)`])"""
)
_PGREP: Final = pattern(r"""\bpgrep\s+(-f\s+)?["']?(\w+)["']?\s*(?:$|[>&;)]|\|\|)""")
_FILTER: Final = pattern(r"\b(?:e?grep|awk|sed)\b")
_COUNT: Final = pattern(r"""(?:-(?:eq|ne|gt|ge|lt|le)|==?|[<>])\s+["']?[1-9]""")
"""A script that compares with another number than 0 may allow for its own processes."""


@final
class _Script(NamedTuple):
    """The lines of a shell script without comments and messages; *path* is empty for a command."""

    path: str
    lines: Sequence[str]
    process: str = ""
    """The name of its process, if that is the name of its file."""
    writes_file: bool = False
    """Whether a message goes into a file, which ``track_file`` may read."""

    def find(self, wanted: re.Pattern[str]) -> Iterator[tuple[str, re.Match[str]]]:
        """Yield each line that matches: its name for a message, and the match."""
        for number, line in enumerate(self.lines, 1):
            if match := wanted.search(line):
                yield f"line {number} of {self.path}" if self.path else "this command", match

    def has(self, wanted: re.Pattern[str]) -> bool:
        """Return whether a line matches."""
        return any(self.find(wanted))


def lint_script_texts(built: Built, files: Files) -> Iterator[Diagnostic]:
    """Find the mistakes in commands and shell scripts; each is reported at its first use."""
    config, reported = built.config, set[object]()
    moved, known = _moved_addresses(config), dict[str, _Script]()
    for script in built.scripts:
        argv, keyword = script.command["argv"], script.at.words[0]
        assert isinstance(argv, tuple)
        text = _read(argv, files, known)
        addresses = moved.get(argv) if keyword == "script" else None
        decides = addresses is not None or keyword in {"misc_path", "check_command"}
        if (key := (text.path or argv, decides)) in reported:
            continue
        reported.add(key)
        found = [] if config.as_keepalived else [*_names_keepalived(text)]
        if decides:
            found += (
                *_ignores_status(text),
                *_finds_itself(text),
                *_only_prints(text),
                *_asks_vip(text, addresses or ()),
            )
        for code, message, hint in found:
            yield warning(code, script.at.span(1), message, hint)


def _moved_addresses(config: Config) -> dict[tuple[str, ...], set[str]]:
    """Return the commands of the tracked scripts, each with the addresses that it moves."""
    if (vrrp := config.vrrp) is None:
        return {}
    commands = {script.name: script.script.argv for script in vrrp.scripts}
    of_group = {name: group.track_script for group in vrrp.groups for name in group.group}
    found: dict[tuple[str, ...], set[str]] = {}
    for instance in vrrp.instances:
        for entry in (*instance.track_script, *of_group.get(instance.name, ())):
            if argv := commands.get(entry.name):
                addresses = (format_address(held.address) for held in instance.held)
                found.setdefault(argv, set()).update(addresses)
    return found


def _read(argv: Sequence[str], files: Files, known: dict[str, _Script]) -> _Script:
    """Return the script that *argv* runs; *known* keeps each file."""
    by_shell = len(argv) > 1 and _SHELL.fullmatch(argv[0]) is not None
    if not by_shell:
        words = argv
    elif argv[1] == "-c":
        words = argv[2:3]
    else:
        words = argv[1:]
    path = words[0] if words else ""
    if path not in known:
        text = files.script_text(path)
        lines: Sequence[str] = ()
        if by_shell or _SHEBANG.match(text):
            lines = _lines(text)
        is_named = not by_shell and "env" not in text.partition("\n")[0]
        file_name = path.rpartition("/")[2]
        process = file_name[:MAX_PROCESS_NAME] if is_named else ""
        known[path] = _Script(path, lines, process, bool(_WRITES_FILE.search(text)))
    if known[path].lines:
        return known[path]
    command = " ".join(words)
    return _Script("", _lines(command), writes_file=bool(_WRITES_FILE.search(command)))


def _lines(text: str) -> list[str]:
    """Return the lines of *text*; a continued line is joined to its first one."""
    lines, first = text.splitlines(), 0
    for index, line in enumerate(lines):
        if first < index:
            lines[first], lines[index] = lines[first].removesuffix("\\") + f" {line}", ""
        first = first if line.rstrip().endswith(("\\", "|", "&&")) else index + 1
    return [_MESSAGE.sub("", _COMMENT.sub("", line[:MAX_LINE])) for line in lines]


def _names_keepalived(script: _Script) -> Iterator[tuple[Code, str, str]]:
    for where, _ in script.find(_KEEPALIVED):
        message = f"{where} looks for keepalived or stops it, but the daemon here is lvskeeper"
        yield Code.NAMES_KEEPALIVED, message, ""
        return


def _ignores_status(script: _Script) -> Iterator[tuple[Code, str, str]]:
    calls = [*script.find(_CURL)]
    if calls and not any(_READS_ANSWER.search(match.string) for _, match in calls):
        if script.has(_USES_OUTPUT):  # perhaps that of a function with this call
            return
        # Other calls only send a message.
        if where := next((where for where, call in calls if _status_counts(script, call)), ""):
            message = f"{where} runs curl without -f, so an answer such as 503 counts as success"
            hint = "Add -f, and ask a URL that answers 200, such as /healthz."
            yield Code.WRONG_TEST, message, hint


def _status_counts(script: _Script, call: re.Match[str]) -> bool:
    later = script.lines[script.lines.index(call.string) + 1 :]
    following = next(filter(str.strip, later), "")
    return _STATUS_COUNTS.match(f"{call.string[call.end() :]}\n{following}") is not None


def _asks_vip(script: _Script, addresses: Collection[str]) -> Iterator[tuple[Code, str, str]]:
    for where, match in () if script.has(_KNOWS_ROLE) else script.find(_CLIENT):
        if any(map(_CONDITION.search, script.lines[: script.lines.index(match.string)])):
            return  # it may ask only on the master, or test this machine too
        for word in re.findall(r"\d+(?:\.\d+){3}|[\da-f]*:[\da-f:]+", match[0]):
            if word in addresses:
                message = f"{where} asks the VIP {word}, so all directors get the master's result"
                yield Code.WRONG_TEST, message, "Ask this machine instead, such as 127.0.0.1."
                return


def _only_prints(script: _Script) -> Iterator[tuple[Code, str, str]]:
    has_result = script.writes_file or script.has(_MAY_FAIL)
    if not has_result and _ONLY_PRINTS.search("\n".join(script.lines)):
        message = f"{script.path or 'this command'} only prints its result, so it never fails"
        yield (
            Code.WRONG_TEST,
            message,
            "Let it exit with 1 on failure: only the exit status counts.",
        )


def _finds_itself(script: _Script) -> Iterator[tuple[Code, str, str]]:
    found = []
    for where, match in script.find(_PS):
        rest = match.string[match.end() :]
        plain = re.sub(r"""grep -v ["']?grep""", "", rest)
        if not _FILTER.search(plain) and (plain == rest or match[1] in script.path):
            found.append(where)
    found += (
        where
        for where, match in script.find(_PGREP)
        if match[2] in (script.path if match[1] else script.process)
    )
    if found and not script.has(_COUNT):
        message = f"{found[0]} also finds the script's own processes, so it never fails"
        yield Code.WRONG_TEST, message, "Use pidof or pgrep -x with the name of the program."
