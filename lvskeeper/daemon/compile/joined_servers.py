"""Joins real servers that are one entry for the kernel, as in keepalived.

DR and TUN do not translate ports, so an address that a virtual server lists with several ports gets
one entry. Otherwise that server would get the share of several. The checks of all its ports must
succeed.
"""

from typing import Any, Final

from msgspec.structs import replace

from lvskeeper.config.model.checks import (
    AnyCheck,
    BfdCheck,
    Connected,
    FileCheck,
    HttpGet,
    MiscCheck,
    PingCheck,
    SmtpCheck,
    SslGet,
)
from lvskeeper.config.model.config import RealServer, VirtualServer
lazy from lvskeeper.units import Address

_KEEP_PORT: Final = frozenset({"DR", "TUN"})
_TIMES: Final = ("retry", "delay_before_retry", "warmup", "delay_loop", "flap_damping", "alpha")
"""What a check inherits from its real server."""


def join_servers(server: VirtualServer) -> VirtualServer:
    """Return *server* with one real server for each address that keeps its port."""
    servers = server.real_servers
    if len({real.address for real in servers}) == len(servers):
        return server  # the usual case
    joined: dict[Address | tuple[Address, int], RealServer] = {}
    for real in servers:
        method = (real.settings.lvs_method or server.lb_kind).method
        key = real.address if method in _KEEP_PORT else (real.address, real.port)
        first = joined.get(key)
        if first is None:
            joined[key] = real
            continue
        checks = (*first.settings.checks, *(_moved(check, real) for check in real.settings.checks))
        joined[key] = replace(first, settings=replace(first.settings, checks=checks))
    return replace(server, real_servers=tuple(joined.values()))


def _moved(check: AnyCheck, origin: RealServer) -> AnyCheck:
    """Return *check* with everything that it inherits from the real server *origin*."""
    given = origin.settings
    missing = {name: getattr(given, name) for name in _TIMES if getattr(check, name) is None}
    match check:
        case MiscCheck() | FileCheck() | BfdCheck():
            return replace(check, **missing)
        case HttpGet() | SslGet() if check.virtualhost is None:
            missing["virtualhost"] = given.virtualhost
        case SmtpCheck():
            missing["hosts"] = tuple(replace(host, **_aim(host, origin)) for host in check.hosts)
            if check.endpoints == check.hosts:
                return replace(check, **missing)
        case _:
            pass
    return replace(check, **missing, **_aim(check, origin))


def _aim(check: Connected, origin: RealServer) -> dict[str, Any]:
    """Return the port and the timeout of *check*; *origin* has the defaults."""
    port = None if isinstance(check, PingCheck) else origin.port or None
    return {
        "connect_port": check.connect_port or port,
        "connect_timeout": check.connect_timeout or origin.settings.connect_timeout,
    }
