"""Rules for ``track_virtual_server``."""

from collections.abc import Iterator

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.context import known_names
from lvskeeper.config.lint.vrrp_instance import entries_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.vrrp import tracked_service
from lvskeeper.core.vrrp.wire.service_report import MAX_ENTRIES


def lint_tracked_services(built: Built, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find entries that name no virtual server, or a server that backups do not check."""
    entries = dict(_entries(origin))
    if not entries:
        return
    servers = {server.tracked_as: server for server in built.config.served}
    for number, (name, entry) in enumerate(entries.items()):
        if name not in servers:
            message = f"the virtual_server '{name}' is not defined, or has no real server"
            hint = known_names("virtual servers", servers)
            yield error(Code.TRACK_UNKNOWN, entry.span(0), message, hint)
        elif servers[name].ha_suspend:
            message = f"with ha_suspend a backup does not check '{name}', so it never counts"
            yield warning(Code.NO_EFFECT, entry.span(0), message, "Remove ha_suspend there.")
        if number == MAX_ENTRIES:
            message = f"more than {MAX_ENTRIES} virtual servers are tracked"
            hint = "Track one virtual server for each network of real servers."
            yield error(Code.LIMIT, entry.span(0), message, hint)


def _entries(origin: VrrpOrigin) -> Iterator[tuple[str, Directive]]:
    for tracker in (*origin.of("instances"), *origin.of("groups")):
        for entry in entries_of(tracker, "track_virtual_server"):
            try:
                yield str(tracked_service(entry.words)["name"]), entry
            except BadValueError:
                continue  # already reported
