"""Build the checks of a real server from directives."""

from typing import Final, NamedTuple

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.checks import OF_THE_CHECK
from lvskeeper.config.syntax.directive import Directive
lazy from lvskeeper.config.builder.blocks import BlockReader


class _Needed(NamedTuple):
    name: str
    what: str
    example: str


_REQUIRED: Final = {
    "MISC_CHECK": _Needed("misc_path", "a command", "misc_path /path/script"),
    "FILE_CHECK": _Needed("track_file", "the name of a file", "track_file NAME"),
    "BFD_CHECK": _Needed("name", "the name of a BFD session", "name NAME"),
    "AGENT_CHECK": _Needed("connect_port", "the port of the agent", "connect_port PORT"),
}
_DEPENDENT: Final = {"key": "certificate", "reconnect_interval": "keep_connection"}
"""Keywords of HTTP checks that only work together with another."""


def read_check(builder: BlockReader, directive: Directive, kind: str) -> dict[str, object] | None:
    """Read the block of a check; errors are reported to *builder*.

    Returns None if a required keyword is missing.
    """
    before = builder.errors
    values: dict[str, object] = {}
    blocks = [child for child, _ in builder.block(kind, directive.children or (), values)]
    if (needed := _REQUIRED.get(kind)) is not None and needed.name not in values:
        if builder.errors == before:
            _missing(builder, directive, f"{kind} needs {needed.what}", needed.example)
        return None
    match kind:
        case "HTTP_GET" | "SSL_GET":
            return _http(builder, directive, values, blocks, before)
        case "SMTP_CHECK":
            values["hosts"] = tuple(_host(builder, child, values) for child in blocks)
        case "TCP_CHECK" if builder.errors == before:
            _regex(builder, directive, values)
            _half_open(builder, directive, values)
        case "UDP_CHECK" if builder.errors == before:
            _udp(builder, directive, values)
        case _:
            pass
    return values


def _http(
    builder: BlockReader,
    directive: Directive,
    values: dict[str, object],
    blocks: list[Directive],
    before: int,
) -> dict[str, object] | None:
    """Read the URLs; *before* is the number of errors before the check."""
    kind = directive.words[0]
    urls = [url for child in blocks if (url := _url(builder, child)) is not None]
    # keepalived also accepts tls_compliant inside a single URL.
    compliant = {url.pop("tls_compliant", False) for url in urls}
    if True in compliant and kind == "SSL_GET":
        values["tls_compliant"] = True
    values["urls"] = tuple(urls)
    bad = builder.errors > before
    if urls:
        if not bad:
            _dependent_keywords(builder, directive, values)
        return values
    if not bad:
        _missing(builder, directive, f"{kind} needs at least one url", "url { path / }")
    return None


def _host(
    builder: BlockReader, directive: Directive, check: dict[str, object]
) -> dict[str, object]:
    """Read a ``host``; as in keepalived, move its settings for the whole check into *check*."""
    values: dict[str, object] = {}
    builder.block("host", directive.children or (), values)
    for keyword in OF_THE_CHECK:
        if keyword.key in values:
            check[keyword.key] = values.pop(keyword.key)
    return values


def _missing(builder: BlockReader, directive: Directive, message: str, what: str) -> None:
    builder.error(Code.REQUIRED, directive, 0, message, f"Add `{what}`.")


def _place(directive: Directive, name: str) -> Directive:
    """Return the directive *name* in a block, or the block itself if it has none."""
    given = (child for child in directive.children or () if child.words[0] == name)
    return next(given, directive)


def _url(builder: BlockReader, directive: Directive) -> dict[str, object] | None:
    values: dict[str, object] = {}
    before = builder.errors
    builder.block("url", directive.children or (), values)
    if builder.errors > before:
        return values if "path" in values else None
    if "path" not in values:
        _missing(builder, directive, "a url needs a path", "path /")
        return None
    if "password" in values and "username" not in values:
        at = _place(directive, "password")
        builder.warn(Code.NO_EFFECT, at, 0, "password has no effect without username")
    _regex(builder, directive, values)
    return values


def _regex(builder: BlockReader, directive: Directive, values: dict[str, object]) -> None:
    pattern, options = values.get("regex"), values.get("regex_options", ())
    if pattern is None:
        for name in values:
            if name.startswith("regex_"):
                message = f"{name} has no effect without regex"
                builder.warn(Code.NO_EFFECT, _place(directive, name), 0, message)
        return
    assert isinstance(pattern, str)
    assert isinstance(options, tuple)
    try:
        builder.compile_regex(pattern, options)
    except ValueError as bad:
        hint = r"Write each backslash twice: \\d." if "\\" not in pattern else ""
        message = f"regex: {bad}"
        builder.error(Code.BAD_VALUE, _place(directive, "regex"), 1, message, hint)
        del values["regex"]
    first, last = values.get("regex_min_offset", 0), values.get("regex_max_offset")
    if isinstance(first, int) and isinstance(last, int) and first > last:
        at = _place(directive, "regex_max_offset")
        message = f"regex_max_offset {last} is below regex_min_offset {first}"
        builder.error(
            Code.BAD_VALUE, at, 1, message, "Set regex_max_offset to regex_min_offset or more."
        )


def _half_open(builder: BlockReader, directive: Directive, values: dict[str, object]) -> None:
    for name in ("send", "expect", "regex", "proxy_protocol"):
        if values.get("half_open") and values.get(name):
            message = f"{name} needs a connection, but half_open does not complete one"
            hint = f"Remove half_open or {name}."
            builder.error(Code.BAD_VALUE, _place(directive, name), 0, message, hint)


def _dependent_keywords(
    builder: BlockReader, directive: Directive, values: dict[str, object]
) -> None:
    if values.get("keep_connection") and values.get("http_protocol", "1.1") != "1.1":
        message = "http_protocol has no effect: keep_connection uses HTTP/1.1"
        builder.warn(Code.NO_EFFECT, _place(directive, "http_protocol"), 0, message)
    if values.get("ca") and values.get("verify") is False:
        builder.warn(
            Code.NO_EFFECT, _place(directive, "ca"), 0, "ca has no effect with `verify no`"
        )
    for name, needed in _DEPENDENT.items():
        if values.get(name) and not values.get(needed):
            message = f"{name} has no effect without {needed}"
            builder.warn(Code.NO_EFFECT, _place(directive, name), 0, message, f"Add {needed}.")


def _udp(builder: BlockReader, directive: Directive, values: dict[str, object]) -> None:
    least, limit = values.get("min_reply_length", 0), values.get("max_reply_length")
    for name in ("min_reply_length", "max_reply_length"):
        if name in values and "require_reply" not in values:
            message = f"{name} has no effect without require_reply"
            at = _place(directive, name)
            builder.warn(Code.NO_EFFECT, at, 0, message, "Add require_reply.")
    wanted = values.get("require_reply", "")
    if isinstance(wanted, str) and isinstance(least, int):
        least = max(least, len(wanted) // 2)
        if isinstance(limit, int) and least > limit:
            message = f"the minimum reply length {least} is above the maximum {limit}"
            builder.error(Code.BAD_VALUE, _place(directive, "max_reply_length"), 1, message)
