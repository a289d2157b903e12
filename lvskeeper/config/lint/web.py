"""Rules for ``web_listen`` and the other ``web_`` keywords."""

from collections.abc import Iterator
from ipaddress import ip_address
from typing import Final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error
from lvskeeper.config.lint.context import place_of
from lvskeeper.config.lint.host import Host

_KEYWORDS: Final = ("web_listen", "web_allow", "web_certificate", "web_key")


def lint_web(built: Built, host: Host | None) -> Iterator[Diagnostic]:
    """Find a page that is open to all, and missing settings; with *host*, also unusable files."""
    defs, blocks = built.config.global_defs, built.origin.globals
    written = {line.words[0] for block in blocks for line in block.children or ()}
    if any(name in written and not getattr(defs, name) for name in _KEYWORDS):
        return  # that line has its own error, from which these would follow
    if defs.web_listen is None:
        for name in ("web_allow", "web_certificate", "web_key"):
            if getattr(defs, name):
                hint = "Add `web_listen ADDRESS`; the option --web does not use it."
                yield error(Code.WEB, place_of(blocks, name, 0), f"{name} needs web_listen", hint)
        return
    if not defs.web_allow and not ip_address(defs.web_listen[0]).is_loopback:
        message = "other machines can reach this address, and the status page has no login"
        hint = "Name the permitted networks with `web_allow`, such as the address of Prometheus."
        yield error(Code.WEB, place_of(blocks, "web_listen"), message, hint)
    if defs.web_key and not defs.web_certificate:
        at = place_of(blocks, "web_key", 0)
        yield error(Code.WEB, at, "web_key needs web_certificate", "Add it, or remove web_key.")
    secret = "web_key" if defs.web_key else "web_certificate"
    for name in ("web_certificate", "web_key"):
        path = getattr(defs, name)
        if host and path and (problem := host.file_problem(path, secret=name == secret)):
            code, why, hint = problem
            yield error(Code[code], place_of(blocks, name), why, hint)
