"""Finds virtual addresses that serve no client, because ``vrrp_strict`` drops their packets."""

from collections.abc import Iterator, Sequence

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, note, warning
from lvskeeper.config.lint.vrrp_instance import VrrpSite
from lvskeeper.config.model.config import Config
from lvskeeper.config.values.numbers import expand
from lvskeeper.units import format_address, is_link_local


def blocked_vips(config: Config, sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    """Find the first such address, unless ``no_accept`` shows that this is intended."""
    blocked = [
        site
        for site in sites
        if site.instance.held and not site.resolved.accept and site.instance.accept is not False
        if not is_link_local(site.instance.held[0].address)  # that is a gateway
    ]
    # Beside virtual servers, a further address is usually the gateway of the real servers.
    if blocked and not _has_virtual_server(config):
        # The file does not show whether the address is a gateway; a tracked program suggests not.
        site = next(filter(_tracks_program, blocked), blocked[0])
        report = warning if _tracks_program(site) else note
        address = site.instance.held[0].address
        message = (
            f"vrrp_strict drops all packets for {format_address(address)}, so no client reaches a "
            "program at this address"
        )
        yield report(Code.BLOCKED_VIP, site.entry("virtual_ipaddress", address), message)


def _tracks_program(site: VrrpSite) -> bool:
    instance = site.instance
    return bool(instance.track_script or instance.track_check or instance.track_process)


def _has_virtual_server(config: Config) -> bool:
    groups, moving = (
        {group.name: group for group in config.virtual_server_groups},
        config.moving_addresses,
    )
    return any(
        member.fwmark or not moving.isdisjoint(expand(member.address, member.count))
        for server in config.virtual_servers
        if not server.group or server.group in groups
        for member in server.members_in(groups)
    )
