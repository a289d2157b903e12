"""Compiles the settings of the SNMP process."""

import os
from collections.abc import Iterable

from lvskeeper.config.model.config import Config, GroupMember, ServerSettings, VirtualServer
from lvskeeper.daemon.compile.director import FORWARD
from lvskeeper.daemon.compile.joined_servers import join_servers
from lvskeeper.daemon.specs.load_options import LoadOptions
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.specs.snmp import DEFAULT_SOCKET, Member, SnmpSpec, VirtualSettings, Written
from lvskeeper.units import Address


def compile_snmp(config: Config, options: LoadOptions) -> SnmpSpec | None:
    """Return the spec; ``None`` if no enabled MIB has anything to show."""
    defs, everything = config.global_defs, options.snmp
    routes = bool(config.vrrp and config.vrrp.instances) and options.only is not RoleName.DIRECTOR
    directs = bool(config.served) and options.only is not RoleName.ROUTER
    checker = directs and (everything or defs.enable_snmp_checker)
    scripts = config.vrrp.scripts if config.vrrp else ()
    groups = config.virtual_server_groups if checker else ()
    spec = SnmpSpec(
        socket=options.snmp_socket or defs.snmp_socket or DEFAULT_SOCKET,
        vrrp=routes and (everything or defs.enable_snmp_vrrp),
        checker=checker,
        rfc2787=routes and (everything or defs.enable_snmp_rfc or defs.enable_snmp_rfcv2),
        rfc6527=routes and (everything or defs.enable_snmp_rfc or defs.enable_snmp_rfcv3),
        traps=defs.enable_traps,
        router_id=defs.router_id or os.uname().nodename,
        namespace=options.namespace or config.net_namespace,
        groups={group.name: _members(group.members) for group in groups},
        virtual_servers=tuple(map(_virtual, config.served)) if checker else (),
        script_weights={
            script.name: (script.weight.weight, script.weight.reverse)
            for script in scripts
            if script.weight
        },
    )
    return spec if spec.vrrp or spec.checker or spec.rfc2787 or spec.rfc6527 else None


def _members(members: Iterable[GroupMember]) -> tuple[Member, ...]:
    """Return *members* in the order in which keepalived numbers them: firewall marks first."""
    return tuple(
        Member(member.fwmark, member.address, _last(member), member.port)
        for member in sorted(members, key=lambda member: not member.fwmark)
    )


def _last(member: GroupMember) -> Address:
    number = int.from_bytes(member.address) + member.count - 1
    return Address(number.to_bytes(len(member.address)))


def _virtual(server: VirtualServer) -> VirtualSettings:
    own, kind = _written(server, Written()), server.lb_kind
    return VirtualSettings(
        written=own,
        servers=tuple(_written(real.settings, own) for real in join_servers(server).real_servers),
        forward=FORWARD[kind.method],
        tunnel=(kind.type, kind.port, kind.csum),
        group=server.group,
        weight=server.weight,
        inhibit=server.inhibit_on_failure,
    )


def _written(given: VirtualServer | ServerSettings, above: Written) -> Written:
    inherited = ("delay_loop", "retry", "delay_before_retry", "warmup", "connect_timeout")
    values = {
        name: getattr(above if getattr(given, name) is None else given, name) for name in inherited
    }
    return Written(given.snmp_name, given.virtualhost or "", **values)
