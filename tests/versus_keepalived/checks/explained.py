"""Answers that lvskeeper's checks judge differently from keepalived's on purpose.

``docs/reference/keepalived.md`` lists them, and the comparison expects them.
"""

from typing import Final, NamedTuple, final


@final
class Explained(NamedTuple):
    """Real servers whose state or weight differs."""

    kinds: tuple[str, ...]
    behaviours: tuple[str, ...]
    needs: tuple[str, ...]
    """One of these is in the configuration of the real server."""
    what: str
    keepalived: str
    lvskeeper: str
    after: str = ""
    """An earlier behaviour that is the cause."""


_WEB: Final = ("HTTP", "SSL")
EXPLAINED: Final = (
    Explained(
        _WEB, ("ok, stays open",), ("",),
        "HTTP_GET, SSL_GET: the server sends the whole page, and keeps the connection open",
        "the server is down after `connect_timeout`",
        "the server is up as soon as the page is complete",
    ),
    Explained(
        _WEB, ("endless",), ("",),
        "HTTP_GET, SSL_GET: a page without an end, of which only the status is checked",
        "the check never ends: the server stays as it was, up or down",
        "the server is up once the page has gone on for `connect_timeout`",
    ),
    Explained(
        _WEB, ("lines without CR",), ("",),
        "HTTP_GET, SSL_GET: headers whose lines end without a carriage return",
        "the server is down", "the server is up",
    ),
    Explained(
        _WEB, ("two lengths",), ("digest",),
        "HTTP_GET, SSL_GET with `digest`: the page has two different `Content-Length` headers",
        "compares as many bytes as the first one says", "compares the whole page",
    ),
    Explained(
        _WEB, ("too long",), ("regex",),
        "HTTP_GET, SSL_GET with `regex`: the page is longer than its `Content-Length`",
        "searches all of it", "searches what clients see of it",
    ),
    Explained(
        _WEB, ("chunked",), ("digest", "regex"),
        "HTTP_GET, SSL_GET with `digest` or `regex`: a chunked page",
        "reads the sizes of the chunks as a part of the page", "joins the chunks first",
    ),
    Explained(
        ("SSL",), ("slow",), ("",),
        "SSL_GET: the answer arrives in parts, each within `connect_timeout`",
        "the server may be down, if all parts together take longer", "the server is up",
    ),
    Explained(
        ("SMTP",), ("several lines",), ("",),
        "SMTP_CHECK: a reply of several lines", "the server is down", "the server is up",
    ),
    Explained(
        ("SMTP",), ("no answer to QUIT",), ("",),
        "SMTP_CHECK: the server closes the connection after QUIT, without a reply",
        "the server is down", "the server is up",
    ),
    Explained(
        ("MISC",), ("0", "2", "7", "255"), ("misc_dynamic",),
        "MISC_CHECK with `misc_dynamic`: the script takes too long, after it has set a weight",
        "later weights are wrong by the difference between that weight and the configured one",
        "later weights are those that the script sets", after="hangs",
    ),
)  # fmt: skip


def is_explained(kind: str, behaviours: list[str], text: str) -> bool:
    """Return whether a server that *text* configures may differ; *behaviours* are all so far."""
    return any(
        kind in one.kinds
        and behaviours[-1] in one.behaviours
        and any(word in text for word in one.needs)
        and (not one.after or one.after in behaviours)
        for one in EXPLAINED
    )
