"""Check a configuration model for contradictions, and report them at their place in the file."""

from collections.abc import Iterable, Iterator, Sequence

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.access import lint_access
from lvskeeper.config.lint.checks import mail_rules, tracking_checks
from lvskeeper.config.lint.clients_way import lint_clients_way
from lvskeeper.config.lint.cluster import lint_cluster
from lvskeeper.config.lint.context import Site, known_names, site_of
from lvskeeper.config.lint.fast_path import fast_path_rules
from lvskeeper.config.lint.fullnat import lint_fullnat, lint_native_fullnat
from lvskeeper.config.lint.global_defs import lint_globals
from lvskeeper.config.lint.host import Host
from lvskeeper.config.lint.model_rules import broken_rules
from lvskeeper.config.lint.proxy_protocol import lint_proxy_protocol
from lvskeeper.config.lint.redispatch import redispatch_rules
from lvskeeper.config.lint.scripts import lint_scripts
from lvskeeper.config.lint.state_sync import lint_state_sync
from lvskeeper.config.lint.virtual_server import (
    RULES,
    pool_rules,
    real_server_rules,
    sticks,
    sticks_by_udp,
)
from lvskeeper.config.lint.web import lint_web
from lvskeeper.config.model.config import Config, LocalAddressGroup, family_of, label_of
from lvskeeper.config.values.numbers import expand
lazy from lvskeeper.config.lint.vrrp import lint_vrrp


def lint(built: Built, host: Host | None = None) -> list[Diagnostic]:
    """Return the findings for a model, except for blocks that already have errors.

    With *host*, this also checks the scripts and settings of the machine.
    """
    config, origin = built.config, built.origin
    pools = {group.name: group for group in config.local_address_groups}
    groups = {group.name: group for group in config.virtual_server_groups}
    found: list[Diagnostic] = []
    found += broken_rules(built)
    found += _lint_groups(built)
    sites: list[Site] = []
    for server, at, real in zip(
        config.virtual_servers, origin.virtual_servers, origin.real_servers, strict=True
    ):
        if server.group and server.group not in groups:
            hint = known_names("virtual-server groups", groups)
            message = f"the virtual_server_group '{server.group}' is not defined"
            found.append(error(Code.GROUP_UNKNOWN, at.span(2), message, hint, ignored=True))
            continue
        if at not in origin.invalid:
            sites.append(site_of(server, at, real, groups))
    expires = config.expires_templates or _is_on("expire_quiescent_template", config, host)
    moves = config.global_defs.lvs_manage_sysctls or _is_on("expire_nodest_conn", config, host)
    manages = config.manages_templates
    last, context = built.last_load, (pools, groups, expires, manages, moves)
    known = last.approved if last.context == context else {}
    last.approved, last.context = {}, context
    for site in sites:
        if id(site.server) not in known:
            wrong = [*_lint_site(site, pools, expires=expires, manages=manages, moves=moves)]
            found += wrong
            if wrong:
                continue
        last.approved[id(site.server)] = site.server
    found += _same_virtual(sites, lenient=built.lenient)
    found += _same_label(sites)
    found += lint_fullnat(built, sites, pools)
    found += lint_native_fullnat(sites, host)
    found += lint_clients_way(sites)
    found += lint_proxy_protocol(sites, host)
    found += lint_access(sites, config.address_lists, host)
    found += lint_state_sync(built, host)
    found += lint_cluster(built, host)
    found += lint_web(built, host)
    found += lint_scripts(built, host)
    found += tracking_checks(sites, config, origin.vrrp)
    given = config.vrrp.globals if config.vrrp is not None else None
    if given is None or not (given.smtp_server and given.notification_email):
        found += mail_rules(sites)
    if config.vrrp is not None and origin.vrrp is not None:
        found += lint_globals(config, config.vrrp, origin.vrrp)
        if origin.vrrp.items:
            found += lint_vrrp(built, config.vrrp)
    return found


def _lint_site(
    site: Site, pools: dict[str, LocalAddressGroup], *, expires: bool, manages: bool, moves: bool
) -> Iterator[Diagnostic]:
    """Apply the rules that need no other virtual server.

    *expires* and *moves*: the settings of IPVS that move persistent or UDP clients are on.
    *manages*: the daemon may switch the first on while a server is down.
    """
    for rule in RULES:
        yield from rule(site)
    yield from pool_rules(site, pools)
    yield from fast_path_rules(site)
    yield from redispatch_rules(site)
    if not expires:
        yield from sticks(site, manages=manages)
    if not moves:
        yield from sticks_by_udp(site)
    yield from real_server_rules(site)


def _is_on(name: str, config: Config, host: Host | None) -> bool:
    """Return whether an IPVS setting is 1, in the file or otherwise on the machine."""
    given = config.global_defs.ipvs_sysctls.get(name)
    if given is None and host is not None:
        given = host.ipvs_sysctl(name)
    return given == 1


def _lint_groups(built: Built) -> Iterator[Diagnostic]:
    config, origin = built.config, built.origin
    used_pools = {server.laddr_group_name for server in config.virtual_servers}
    used_groups = {server.group for server in config.virtual_servers}
    for pool, at in zip(config.local_address_groups, origin.local_address_groups, strict=True):
        if not pool.addresses and at not in origin.invalid:
            message = f"the local_address_group '{pool.name}' has no addresses"
            yield error(Code.EMPTY_GROUP, at.span(1), message)
        elif pool.name not in used_pools:
            message = f"no virtual server uses the local_address_group '{pool.name}'"
            yield warning(Code.UNUSED_GROUP, at.span(1), message)
    for group, at in zip(config.virtual_server_groups, origin.virtual_server_groups, strict=True):
        if not group.members and at not in origin.invalid:
            message = f"the virtual_server_group '{group.name}' has no members"
            yield error(Code.EMPTY_GROUP, at.span(1), message, ignored=True)
        elif group.name not in used_groups:
            message = f"no virtual server uses the virtual_server_group '{group.name}'"
            yield warning(Code.UNUSED_GROUP, at.span(1), message)
        if len({len(member.address) for member in group.members if member.address}) > 1:
            message = f"the virtual_server_group '{group.name}' mixes IPv4 and IPv6"
            hint = "Define one group for each address family."
            users = [server for server in config.virtual_servers if server.group == group.name]
            crosses = all(server.methods == {"TUN"} for server in users)
            yield error(
                Code.MIXED_GROUP, at.span(1), message, hint, logged=True, ignored=not crosses
            )


def _same_virtual(sites: Sequence[Site], *, lenient: bool) -> Iterator[Diagnostic]:
    seen: dict[tuple[object, ...], Site] = {}
    for site in sites:
        protocol = site.server.protocol
        if lenient and site.server.given_protocol is None:
            protocol = "UDP"  # as compat_repair does
        for member in site.members:
            keys: Iterable[tuple[object, ...]]
            if member.fwmark:
                keys = [(member.fwmark, family_of(site.server, member))]
            elif member.count == 1:
                keys = [(protocol, member.address, member.port)]
            else:
                keys = [
                    (protocol, address, member.port)
                    for address in expand(member.address, member.count)
                ]
            clash = next((key for key in keys if key in seen), None)
            if clash is not None:
                where = seen[clash].name
                same = seen[clash] is site
                message = (
                    f"'{site.at}' has the same service twice"
                    if same
                    else f"'{site.at}' has the same service as another virtual server"
                )
                hint = (
                    "Remove the duplicate from its group."
                    if same
                    else f"Change one of them; the other is at {where}."
                )
                yield error(Code.SAME_VIRTUAL, site.name, message, hint)
                break
            seen.update(dict.fromkeys(keys, site))


def _same_label(sites: Sequence[Site]) -> Iterator[Diagnostic]:
    """Find groups whose labels, including protocol and family, would be identical."""
    seen: dict[str, Site] = {}
    for site in sites:
        if not site.server.group or not site.members:
            continue
        label = label_of(site.server, site.members)
        other = seen.setdefault(label, site)
        # _same_virtual reports the same group twice.
        if other.server.group != site.server.group:
            message = f"'{site.at}' gets the name '{label}', like another virtual server"
            hint = f"Rename one of the two groups; the other virtual server is at {other.name}."
            yield error(Code.SAME_LABEL, site.name, message, hint)
