"""Rules for ``check_vip``."""

from collections.abc import Iterator, Sequence

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.config.lint.context import Site
from lvskeeper.config.model.checks import takes_clients_way
from lvskeeper.config.model.config import KEEP_ADDRESS


def lint_clients_way(sites: Sequence[Site]) -> Iterator[Diagnostic]:
    """Find each ``check_vip`` that cannot work."""
    for site in sites:
        if site.server.check_vip and (obstacle := _obstacle(site)):
            message = f"check_vip has no effect: {obstacle}"
            yield warning(Code.NO_EFFECT, site.span("check_vip", word=0), message)


def _obstacle(site: Site) -> str:
    """Return why no check of *site* can connect to the VIP as clients do, or an empty text."""
    if not any(member.address for member in site.members):
        return "a fwmark has no address"
    settings = [
        settings for settings in site.server.settings
        if (settings.lvs_method or site.server.lb_kind).method in KEEP_ADDRESS
    ]  # fmt: skip
    if not settings:
        return "no real server uses DR or TUN"
    ports = {member.port for member in site.members}
    if not any(
        takes_clients_way(check, ports)
        for server_settings in settings
        for check in server_settings.checks
    ):
        return "no check goes to the service of a real server"
    return ""
