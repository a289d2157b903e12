"""``--compat keepalived``: correct a model in the same way as keepalived."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from lvskeeper.config.model.checks import AnyCheck, Connected, SmtpCheck
from lvskeeper.config.model.config import Config, GroupMember, RealServer, VirtualServer
from lvskeeper.units import Address
lazy from lvskeeper.config.builder.compat_repair_vrrp import mend_vrrp


def mend(config: Config) -> Config:
    """Remove the parts that keepalived ignores, and set the values that keepalived would set."""
    groups = {group.name: group.members for group in config.virtual_server_groups}
    vrrp = config.vrrp
    if vrrp is not None:
        vrrp = mend_vrrp(vrrp)
    servers = tuple(_served(server, groups) for server in config.virtual_servers)
    return replace(config, virtual_servers=servers, vrrp=vrrp)


def _served(server: VirtualServer, groups: Mapping[str, tuple[GroupMember, ...]]) -> VirtualServer:
    update: dict[str, Any] = {}
    if not server.persistent and any(
        member.port == 0 and not member.fwmark for member in groups.get(server.group, (server,))
    ):
        update["persistence_timeout"] = 360
    if server.given_protocol is None and not server.fwmark:
        update["given_protocol"] = "UDP"
    seen: dict[tuple[bytes, int], RealServer] = {}
    for real in server.real_servers:
        real = _checked(real)  # noqa: PLW2901 - see above
        seen.setdefault((real.address, real.port or server.port), real)
    update["real_servers"] = tuple(seen.values())
    return replace(server, **update)


def _checked(server: RealServer) -> RealServer:
    """Return *server* without an lthreshold above uthreshold, or a bindto of the wrong family."""

    def fitting[C: Connected](check: C, outer: Address) -> C:
        source = check.bindto
        if source is None or len(source) == len(check.connect_ip or outer):
            return check
        return replace(check, bindto=None)

    settings, checks = server.settings, list[AnyCheck]()
    for check in settings.checks:
        if isinstance(check, SmtpCheck) and check.hosts:
            hosts = tuple(fitting(host, server.address) for host in check.hosts)
            check = replace(check, hosts=hosts)  # noqa: PLW2901 - the rest counts
        checks.append(fitting(check, server.address) if isinstance(check, Connected) else check)
    lower = settings.lthreshold if settings.lthreshold <= settings.uthreshold else 0
    return replace(server, settings=replace(settings, checks=tuple(checks), lthreshold=lower))
