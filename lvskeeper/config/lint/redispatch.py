"""Rules for ``redispatch``: where it has no effect."""

from collections.abc import Iterator

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.lint.context import Site


def redispatch_rules(site: Site) -> Iterator[Diagnostic]:
    """Find a ``redispatch`` that cannot work."""
    if site.server.redispatch and (obstacle := site.server.redispatch_obstacle(site.members)):
        message = f"redispatch has no effect: {obstacle}"
        yield warning(Code.NO_EFFECT, site.span("redispatch", word=0), message)
