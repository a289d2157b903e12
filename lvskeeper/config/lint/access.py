"""Rules for access lists and limits per client."""

from collections.abc import Iterable, Iterator, Mapping

from lvskeeper.access.spec import Networks
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.lint.context import Site


def lint_access(sites: Iterable[Site], lists: Mapping[str, Networks]) -> Iterator[Diagnostic]:
    """Find lists that refuse a whole address family."""
    for site in sites:
        server = site.server
        allowed = {part.size for name in server.allow for part in lists[name].parts}
        for size in sorted(site.families - allowed) if allowed else ():
            family = "IPv4" if size == 4 else "IPv6"
            message = f"all {family} clients are refused, because allow has no {family} network"
            at = site.span("allow", "waddr_group_name")
            yield warning(Code.ACCESS, at, message, f"Add the {family} networks to serve.")
