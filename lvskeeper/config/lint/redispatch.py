"""Rules for ``redispatch``: where it has no effect, and where it would help."""

from collections.abc import Iterator

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.lint.context import Site
from lvskeeper.config.model.config import KEEP_ADDRESS, Config
from lvskeeper.units import format_count


def redispatch_rules(site: Site) -> Iterator[Diagnostic]:
    """Find a ``redispatch`` that cannot work."""
    if site.server.redispatch and (obstacle := site.server.redispatch_obstacle(site.members)):
        message = f"redispatch has no effect: {obstacle}"
        yield warning(Code.NO_EFFECT, site.span("redispatch", word=0), message)


def redispatch_advice(config: Config) -> str:
    """Return a note if the file lacks ``redispatch``, and it would work with NAT or FULLNAT."""
    if any(server.redispatch for server in config.served):
        return ""
    groups = {group.name: group for group in config.virtual_server_groups}
    suited = sum(
        not server.redispatch_obstacle(server.members_in(groups))
        for server in config.served
        if server.methods.isdisjoint(KEEP_ADDRESS)
    )
    if not suited:
        return ""
    return (
        f"in {format_count(suited, 'virtual server')}, new connections fail when a real server "
        "dies, until its checks notice; with `redispatch` they reach another server"
    )
