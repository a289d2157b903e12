"""Rules for ``fast_path``: it works only where the director translates both directions."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.context import Site
from lvskeeper.config.model.config import KEEP_ADDRESS

_FTP: Final = 21


def fast_path_rules(site: Site) -> Iterator[Diagnostic]:
    """Find a ``fast_path`` that no connection can use."""
    server = site.server
    if not server.fast_path:
        return
    at = site.span("fast_path", word=0)
    methods = {(settings.lvs_method or server.lb_kind).method for settings in server.settings}
    if server.ops:
        hint = "Remove it: it would send all packets of a client to one real server."
        yield error(Code.FAST_PATH, at, "fast_path does not work with ops", hint)
        return
    if direct := sorted((methods or {server.lb_kind.method}) & KEEP_ADDRESS):
        hint = "Remove it: only NAT and FNAT gain, and only if no real server has another method."
        yield error(Code.FAST_PATH, at, f"fast_path does not work with {direct[0]}", hint)
    elif server.protocol == "SCTP":
        yield warning(Code.FAST_PATH, at, "fast_path has no effect with SCTP", "Remove it.")
    elif server.protocol == "TCP" and {member.port for member in site.members} == {_FTP}:
        yield warning(Code.FAST_PATH, at, "fast_path has no effect with FTP", "Remove it.")
    elif server.syn_proxy == "always":
        message = "fast_path has no effect on connections that begin with a SYN cookie"
        hint = "Remove `always`, so that syn_proxy sends cookies only during a flood."
        yield warning(Code.FAST_PATH, at, message, hint)
