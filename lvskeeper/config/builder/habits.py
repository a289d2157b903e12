"""Hints for typical mistakes: syntax of other languages, old versions, word processors."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.model.vrrp_checks import KINDS, OF_REAL_SERVERS

IGNORED: Final = {"nb_get_retry": "retry", "nb_sock_retry": "retry", "lvs_id": "router_id"}
"""Keywords that keepalived ignores now, with their replacements."""
HAPROXY_MATCHES: Final = {
    "string": 'Remove the word string, and put a text with spaces in double quotes: "a b".',
    "rstring": "Write `regex PATTERN`.",
    "binary": r"Write each byte as an escape, such as \x0a.",
}
"""The words after ``expect`` in HAProxy, each with its hint."""
_MEANT: Final = {
    **dict.fromkeys(("HTTPS_GET", "HTTPS_CHECK", "SSL_CHECK", "TLS_GET", "TLS_CHECK"), "SSL_GET"),
    **dict.fromkeys(("address", "host", "ip"), "connect_ip"),
    "HTTP_CHECK": "HTTP_GET",
    "port": "connect_port",
    "timeout": "connect_timeout",
}
"""Guessed names in checks, for which a similar spelling or another block would mislead."""

QUOTES: Final = "\u201c\u201d\u201e\u201f\u00ab\u00bb\u2018\u2019\u201a"
DASHES: Final = ("\u2010", "\u2011", "\u2012", "\u2013", "\u2014", "\u2015", "\u2212")
"""Characters that web pages and word processors put in place of a hyphen."""
_COMMENT: Final = "Begin a comment with # or !."
_CONFLICT: Final = "Keep one of the two versions, and remove this line of a git merge."
_BEGINNINGS: Final = {
    ";": f"Remove the ';'. {_COMMENT}",
    "//": _COMMENT,
    "/*": _COMMENT,
    "--": _COMMENT,
    "<<<<<<<": _CONFLICT,
    "=======": _CONFLICT,
    ">>>>>>>": _CONFLICT,
    "```": "Remove the line, which is the fence of a Markdown code block.",
}


def of_keyword(name: str, block: str) -> str:
    """Return a hint for *name*, which is not a keyword of *block*; empty if there is none."""
    return next(_hints_for_keyword(name, block), "")


def _hints_for_keyword(name: str, block: str) -> Iterator[str]:
    yield from (hint for beginning, hint in _BEGINNINGS.items() if name.startswith(beginning))
    yield from _hints_for_checks(name, block)
    if "\x1b" in name:
        yield "Copy the text without the color codes of the terminal."
    if hidden := next((char for char in name if not char.isprintable()), ""):
        yield f"Remove the invisible character U+{ord(hidden):04X}, or type the word again."
    if name in {"-", "+"}:
        yield f"Remove the '{name}', which comes from the output of diff."
    if name.endswith(":") and name[:-1] in BLOCKS[block]:
        yield "Remove the ':'."
    key, equals, value = name.partition("=")
    if equals and key in BLOCKS[block]:
        yield f"Write a space instead of '=': {key} {value}" if value else "Remove the '='."
    for close in (f"vrrp_{name}", name.removeprefix("vrrp_")):
        if close != name and close in BLOCKS[block]:
            yield f"Write {close}."


def _hints_for_checks(name: str, block: str) -> Iterator[str]:
    if name in KINDS and block in {"vrrp_instance", "vrrp_sync_group", "vrrp_script"}:
        yield "Put it into a block `vrrp_check NAME`, and name that in `track_check`."
    meant = _MEANT.get(name) or _MEANT.get(name.upper(), name)
    if meant in BLOCKS[block]:
        yield f"Write {meant}."
    if block != "vrrp_check":
        return
    if name in {"MISC_CHECK", "script"}:
        yield "For a command, use vrrp_script and track_script."
    if name in OF_REAL_SERVERS:
        yield OF_REAL_SERVERS[name]
    if name in {"connect_timeout", "check_timeout"}:
        yield "Write timeout."
    if kinds := [kind for kind in KINDS if meant in BLOCKS[kind]]:
        yield f"Write {meant} inside the probe's block, such as {kinds[0]}."


def of_value(word: str) -> str:
    """Return a hint for the form of a value; empty if there is none."""
    return next(_hints_for_value(word), "")


def _hints_for_value(word: str) -> Iterator[str]:
    if word.startswith("="):
        yield "Remove the '=' between the keyword and its value."
    if "#" in word:
        yield "Write a space before the '#', which begins a comment."
    if word in {")", "]"}:
        yield "Write '}' to close the block."
    if word.endswith((";", ",")):
        yield f"Remove the '{word[-1]}'."
    if any(quote in word for quote in QUOTES):
        yield 'Write straight quotes: "...".'
    if any(dash in word for dash in DASHES):
        yield "Write a plain hyphen (-) in place of the long dash."
