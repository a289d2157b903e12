"""The manual pages: lvskeeper(8) of the command line, lvskeeper.conf(5) of the keyword table."""

import re
import textwrap
from collections.abc import Iterable, Iterator
from typing import Final

from lvskeeper.cli.generate.arguments import Argument, Command, Takes
lazy from lvskeeper.config.keywords.keyword import Keyword, Status
lazy from lvskeeper.config.keywords.table import BLOCKS, SAME
lazy from lvskeeper.config.reference.keywords import INTRO

DATE: Final = "2026-11-27"
"""The date of the last change to the pages' layout; their content follows the program."""

_WIDTH: Final = 76
_SPECIAL: Final = {"\\": "\\e", "-": "\\-", "~": "\\(ti", "^": "\\(ha", "'": "\\(aq", "`": "\\(ga"}
_LINK: Final = re.compile(r"\[([^\]]+)\]\([^)]+\)")
_PAGE: Final = re.compile(r"(?<![\w/])(?=docs/[\w/-]+\.)")
INSTALLED: Final = "/usr/share/doc/lvskeeper"
"""The folder into which packages install the repository's documents (packaging/stage-docs.sh)."""
_STRESS: Final = re.compile(r"(?<!\w)\*(?=\w)([^*\x01\x02]+)\*(?!\w)")
_CODE: Final = re.compile(r"`([^`]+)`")
_STATUS: Final = re.compile(r"  (\d+) +(.*)")

EXAMPLES: Final = (
    ("Test a changed file, and apply it:", "lvskeeper check\nlvskeeper reload"),
    ("See what is up, and why a server is down:", "lvskeeper status\nlvskeeper explain 192.0.2.22"),
    (
        "Take a real server out for maintenance, and put it back:",
        "lvskeeper drain 192.0.2.21 --wait\nlvskeeper undrain 192.0.2.21 --wait",
    ),
    ("Give the addresses to the peer before a reboot:", "lvskeeper handover --reason upgrade"),
    ("Find what stops a client:", "lvskeeper trace 203.0.113.7"),
    ("Read what happened last night:", "lvskeeper events --since 03:00 --until 03:30"),
)
TOA_EXAMPLES: Final = (
    ("Trust two local addresses of the directors:", "lvskeeper-toa enable --trust 10.0.0.10-11"),
    ("Count the handshakes that had the address of a client:", "lvskeeper-toa status"),
)
_SEE_ALSO: Final = (
    "conntrackd(8)", "ip(8)", "ipvsadm(8)", "lvskeeper(8)", "lvskeeper.conf(5)", "nft(8)",
)  # fmt: skip


def command_page(root: Command) -> str:
    """Return lvskeeper(8)."""
    lines = [*_head("LVSKEEPER", 8, "lvskeeper", root.description)]
    lines += [".SH SYNOPSIS"]
    for index, command in enumerate(
        command for command in root.walk() if command.path and not command.commands
    ):
        lines += [".br"] if index else []
        lines.append(_synopsis(command))
    lines += [
        ".SH DESCRIPTION",
        *_text(
            "`lvskeeper run` is the daemon: it checks real servers, keeps the kernel's IPVS tables "
            "and its own rules as the configuration and the checks say, and moves virtual "
            "addresses between directors by VRRP. The other commands read configurations, or ask "
            "a daemon. The configuration is described in lvskeeper.conf(5)."
        ),
        ".SH OPTIONS",
    ]
    for option in root.options:
        lines += _option(option)
    lines.append(".SH COMMANDS")
    for command in root.walk():
        if command.path:
            lines += _command(command)
    lines += [".SH EXIT STATUS", *_statuses(root.epilog)]
    lines += [
        ".SH FILES",
        ".TP", ".I /etc/lvskeeper/lvskeeper.conf", "The configuration, where no other is named.",
        ".TP", ".I /run/lvskeeper", "The runtime directory, where no other is named.",
        *_examples(EXAMPLES),
        *_foot("lvskeeper(8)"),
    ]  # fmt: skip
    return "\n".join(lines) + "\n"


def toa_page(command: Command) -> str:
    """Return lvskeeper-toa(8)."""
    lines = [*_head("LVSKEEPER-TOA", 8, "lvskeeper-toa", command.description)]
    lines += [".SH SYNOPSIS", _synopsis(command, "lvskeeper\\-toa")]
    lines += [".SH DESCRIPTION", *_text(command.epilog), ".SH OPTIONS"]
    for argument in command.arguments:
        lines += _option(argument)
    lines += [".SH FILES", ".TP", ".I /etc/default/lvskeeper\\-toa", "The addresses to trust."]
    lines += _examples(TOA_EXAMPLES)
    return "\n".join(lines) + "\n"


def file_page(example: str) -> str:
    """Return lvskeeper.conf(5); *example* is a file, whose first paragraph is left out."""

    def keyword(keyword: Keyword) -> Iterator[str]:
        yield ".TP"
        brace = " { }" if keyword.block else ""
        args = f" {keyword.args}" if keyword.args else ""
        yield f"\\fB{_plain(keyword.name)}\\fR{_plain(args + brace)}"
        paragraphs = [keyword.doc]
        if keyword.default:
            paragraphs.append(f"Default: {keyword.default}.")
        if keyword.status is not Status.SERVED:
            what = "Not supported" if keyword.status is Status.REFUSED else "Ignored with a warning"
            paragraphs.append(f"{what}: {keyword.reason}." if keyword.reason else f"{what}.")
        yield from _text(" ".join(filter(None, paragraphs)))

    prose, _, intro = INTRO.partition("\n## Keywords\n")
    lines = [
        *_head("LVSKEEPER.CONF", 5, "lvskeeper.conf", "configuration of lvskeeper"),
        ".SH DESCRIPTION",
        *_markdown(prose),
        ".SH KEYWORDS",
        *_markdown(intro),
    ]
    for block, table in BLOCKS.items():
        if block in SAME:
            continue
        lines.append(f".SS {_plain(block or 'Top level')}")
        for candidate in table.values():
            lines += keyword(candidate)
    lines += [
        ".SH FILES",
        ".TP",
        ".I /etc/lvskeeper/lvskeeper.conf",
        "Read by the daemon, unless it gets another file.",
        *_examples([("One web service, for one director or a pair:", example.split("\n\n", 1)[1])]),
        *_foot("lvskeeper.conf(5)"),
    ]
    return "\n".join(lines) + "\n"


def _head(title: str, section: int, name: str, summary: str) -> Iterator[str]:
    yield '.\\" Made by: python -m lvskeeper.cli.generated'
    yield f".TH {title} {section} {DATE} lvskeeper"
    yield ".SH NAME"
    yield f"{_plain(name)} \\- {_plain(summary.rstrip('.'))}"


def _examples(examples: Iterable[tuple[str, str]]) -> Iterator[str]:
    yield ".SH EXAMPLES"
    for index, (purpose, text) in enumerate(examples):
        yield from (".PP",) if index else ()
        yield from (*_text(purpose), ".PP", ".RS 4", ".EX", _plain(text.strip()), ".EE", ".RE")


def _foot(own: str) -> Iterator[str]:
    yield ".SH SEE ALSO"
    others = [page for page in _SEE_ALSO if page != own]
    for index, other in enumerate(others):
        name, _, section = other.rstrip(")").partition("(")
        yield f".BR {_plain(name)} ({section}){',' if index < len(others) - 1 else ''}"


def _synopsis(command: Command, program: str = "lvskeeper") -> str:
    parts = [f"\\fB{' '.join((program, *command.path))}\\fR"]
    if command.options:
        parts.append("[\\fIOPTIONS\\fR]")
    for argument in command.positionals:
        shown = f"\\fI{_plain(_value(argument))}\\fR{' ...' if argument.many else ''}"
        parts.append(shown if argument.needed else f"[{shown}]")
    return " ".join(parts)


def _command(command: Command) -> Iterator[str]:
    yield f".SS {' '.join(command.path)}"
    yield from _text(command.description)
    for argument in command.arguments:
        if argument.flags != ("-h", "--help"):
            yield from _option(argument)
    if command.epilog:
        yield ".PP"
        yield from _text(command.epilog)


def _option(argument: Argument) -> Iterator[str]:
    yield ".TP"
    value = _plain(_value(argument))
    if not argument.flags:
        yield f"\\fI{value}\\fR{' ...' if argument.many else ''}"
    else:
        names = ", ".join(f"\\fB{_plain(flag)}\\fR" for flag in argument.flags)
        yield names if argument.takes is Takes.NOTHING else f"{names} \\fI{value}\\fR"
    yield from _text(argument.help or "See above.")


def _value(argument: Argument) -> str:
    return argument.metavar or "|".join(argument.words)


def _statuses(epilog: str) -> Iterator[str]:
    for line in epilog.splitlines():
        match = _STATUS.fullmatch(line)
        if match is not None:
            yield ".TP"
            yield match[1]
            yield from _text(match[2])
        elif line.startswith("   "):
            yield from _text(line.strip())


def _plain(text: str) -> str:
    """Escape *text*, so that roff reads no part of it as a request or as another character."""
    return "".join(_SPECIAL.get(char, char) for char in text)


def _text(text: str) -> Iterator[str]:
    """Yield the lines of a paragraph; what is in backticks is bold."""
    found = _PAGE.sub(f"{INSTALLED}/", text)
    marked = _CODE.sub("\x01\\1\x02", _LINK.sub(r"\1", found))
    made = _plain(_STRESS.sub("\x03\\1\x02", marked))
    for mark, font in (("\x01", "\\fB"), ("\x02", "\\fR"), ("\x03", "\\fI")):
        made = made.replace(mark, font)
    for line in textwrap.wrap(made, _WIDTH, break_long_words=False, break_on_hyphens=False):
        yield f"\\&{line}" if line.startswith(".") else line


def _markdown(page: str) -> Iterator[str]:
    """Yield the lines for headings, paragraphs and lists."""
    first = True
    for part in re.split(r"\n\s*\n|\n(?=- )", page.strip()):
        paragraph, after_heading = part.strip(), first
        first = paragraph.startswith("#")
        if paragraph.startswith("#"):
            level, _, title = paragraph.partition(" ")
            yield f".{'SH' if len(level) == 2 else 'SS'} {_plain(title.upper())}"
        elif paragraph.startswith("- "):
            yield ".IP \\(bu 2"
            yield from _text(" ".join(paragraph[2:].split()))
        elif paragraph:
            yield from () if after_heading else (".PP",)
            yield from _text(" ".join(paragraph.split()))
