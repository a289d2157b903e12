"""Rules for a single virtual server."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.keywords.table import NESTED
from lvskeeper.config.lint.checks import check_rules
from lvskeeper.config.lint.context import Placed, Site, is_loopback, known_names, place
from lvskeeper.config.model.checks import AgentCheck, AnyCheck
from lvskeeper.config.model.config import (
    WEIGHING,
    Forwarding,
    LocalAddressGroup,
    RealServer,
    VirtualServer,
)
from lvskeeper.config.model.rules import FAMILIES
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.units import Address, format_endpoint
lazy from lvskeeper.core.health.pool import effective_quorum
lazy from lvskeeper.core.health.spec import QuorumSpec

_Rule = Callable[[Site], Iterable[Diagnostic]]


def _defaulted(site: Site) -> Iterator[Diagnostic]:
    given = site.given
    fwmark = all(member.fwmark for member in site.members)
    if "protocol" not in given and not fwmark:
        hint = "Add `protocol TCP` or `protocol UDP`; keepalived uses UDP if it is missing."
        yield error(Code.NO_PROTOCOL, site.span(), "protocol is missing", hint)
    for names, value in (
        (("lb_algo", "lvs_sched"), "wlc"),
        (("lb_kind", "lvs_method"), "NAT"),
    ):
        if given.isdisjoint(names):
            message = f"{names[0]} is missing, so {value} is used"
            yield warning(Code.DEFAULTED, site.span(), message, f"Add `{names[0]} {value}`.")


def _scheduling(site: Site) -> Iterator[Diagnostic]:
    server = site.server
    for algo, flags in (
        ("sh", ("sh_port", "sh_fallback")),
        ("mh", ("mh_port", "mh_fallback")),
        ("sh or mh", ("flag_1", "flag_2")),
    ):
        for name in flags:
            if getattr(server, name) and server.lb_algo not in algo.split():
                keyword = name.replace("_", "-")
                message = f"{keyword} has no effect with lb_algo {server.lb_algo}"
                at = site.span(keyword, word=0)
                yield warning(Code.SCHED_FLAG, at, message, f"Remove it, or use lb_algo {algo}.")
    if server.slow_start and server.lb_algo not in WEIGHING:
        message = f"slow_start has no effect with lb_algo {server.lb_algo}"
        hint = f"Use one of {', '.join(sorted(WEIGHING))}."
        yield warning(Code.SCHED_FLAG, site.span("slow_start", word=0), message, hint)
    # A fwmark has no protocol, and a missing protocol is already reported.
    named = "protocol" in site.given
    marks = all(member.fwmark for member in site.members)
    if server.ops and server.protocol != "UDP" and named and not marks:
        message = f"ops works only with UDP, not with {server.protocol}"
        yield warning(Code.OPS_PROTOCOL, site.span("ops", word=0), message)
    elif server.ops and "NAT" in site.kinds:
        # Only a warning: one-way traffic works, and is the usual purpose of ops.
        message = "with ops, NAT does not translate the replies of real servers"
        yield warning(Code.OPS_NAT, site.span("ops", word=0), message)


def _persistence(site: Site) -> Iterator[Diagnostic]:
    server = site.server
    bits = server.persistence_granularity
    if bits is not None and bits > 32 and 4 in site.families:
        at = site.span("persistence_granularity")
        yield error(
            Code.GRANULARITY,
            at,
            f"a prefix length of {bits} is too long for IPv4, which has 32 bits",
            ignored=True,
        )
    if not server.persistent and any(
        member.port == 0 and not member.fwmark for member in site.members
    ):
        message = "a service for all ports needs persistence"
        hint = "Set a port, or add persistence_timeout."
        yield error(Code.PORT_ZERO, site.name, message, hint, logged=True)


def _ignored_port(site: Site) -> Iterator[Diagnostic]:
    """Find real server ports that ``ip_vs_sched_persist`` ignores, as the service has no port."""
    server = site.server
    if not server.persistent or all(member.port for member in site.members):
        return
    for real, at in zip(server.real_servers, site.real, strict=True):
        if real.port and (real.settings.lvs_method or server.lb_kind).method in {"NAT", "FNAT"}:
            what = "a fwmark" if any(member.fwmark for member in site.members) else "port 0"
            message = (
                f"with persistence and {what}, clients reach the real servers at the port that "
                f"they ask for, not at {real.port}"
            )
            hint = (
                "To change the port, give the virtual server an address and a port. Otherwise "
                "write port 0 here, and connect_port in the checks."
            )
            yield warning(Code.PORT_IGNORED, at.span(2), message, hint)
            return


def sticks(site: Site, *, manages: bool) -> Iterator[Diagnostic]:
    """Find servers that stay in the table with weight 0, so that persistent clients keep them."""
    server = site.server
    if not server.persistent:
        return
    add = "`expire_quiescent_template 1` to ipvs_sysctls."
    servers = list(zip(server.real_servers, site.real, strict=True))
    failed = [site.at] if server.inhibit_on_failure else []
    failed += [at for real, at in servers if real.settings.inhibit_on_failure]
    backups = [at for real, at in servers if real.backup]
    agents = [at for real, at in servers if any(map(_is_agent, real.settings.checks))]
    if failed and not manages:
        what, hint = "a failed server", f"Remove inhibit_on_failure, or add {add}"
        where = place(failed[0], "inhibit_on_failure", word=0)
    elif backups:
        what, hint, where = "an idle backup server", f"Add {add}", backups[0].span(0)
    elif agents:
        what, hint = "a server whose agent says `maint`", f"Add {add}"
        where = place(agents[0], AgentCheck.kind, word=0)
    else:
        return
    message = f"persistent clients stay with {what}, because it stays in the table with weight 0"
    yield warning(Code.STICKS, where, message, hint)


def _is_agent(check: AnyCheck) -> bool:
    return isinstance(check, AgentCheck)


def sticks_by_udp(site: Site) -> Iterator[Diagnostic]:
    """Find UDP services whose clients stay with a failed server, if sysctls are not managed."""
    server = site.server
    if server.protocol != "UDP" or server.ops:
        return
    if any(settings.checks and not server.keeps_clients(settings) for settings in server.settings):
        message = "UDP clients that never pause stay with a failed server"
        hint = (
            "Let lvskeeper manage sysctls, or set net.ipv4.vs.expire_nodest_conn to 1; that also "
            "ends the TCP connections of a server that fails for a moment."
        )
        yield warning(Code.UDP_STICKS, site.span("protocol"), message, hint)


def _quorum(site: Site) -> Iterator[Diagnostic]:
    server = site.server
    default = server.weight
    given = [real.settings.weight for real in server.real_servers if not real.backup]
    weights = [default if weight is None else weight for weight in given]
    if not weights:
        left_out = "" if server.sorry_server or server.real_servers else ", so it is ignored"
        yield warning(Code.NO_SERVERS, site.span(), f"'{site.at}' has no real servers{left_out}")
        return
    total = sum(weights)
    if server.hysteresis < server.quorum <= total - server.hysteresis:
        return
    used = effective_quorum(QuorumSpec(server.quorum, server.hysteresis), total)
    if total == 0:
        message = "all weights are 0, so the quorum is never reached"
        yield warning(Code.QUORUM, site.span("weight"), message, "Set a weight above 0.")
        return
    if used.quorum != server.quorum:
        message = f"the quorum {server.quorum} is higher than the sum of all weights, {total}"
        hint = f"Set it to {used.quorum}, the value that is used."
        yield warning(Code.QUORUM, site.span("quorum"), message, hint)
    if used.hysteresis != server.hysteresis:
        message = f"the hysteresis {server.hysteresis} must be lower than the quorum {used.quorum}"
        hint = f"Set it to {used.hysteresis}, the value that is used."
        yield warning(Code.HYSTERESIS, site.span("hysteresis"), message, hint)
    if used.quorum + used.hysteresis > total:
        message = (
            f"quorum {used.quorum} plus hysteresis {used.hysteresis} is higher than the sum of all "
            f"weights, {total}, so the quorum is never reached"
        )
        hint = "Lower quorum or hysteresis."
        yield warning(Code.QUORUM, site.span("hysteresis"), message, hint)


def _backups(site: Site) -> Iterator[Diagnostic]:
    if any(real.backup for real in site.server.real_servers):
        return
    for name in sorted(site.given & {"failover_threshold", "failover_up", "failover_down"}):
        message = f"{name} needs a backup_real_server"
        yield warning(Code.NO_EFFECT, site.span(name, word=0), message)


def _sorry(site: Site) -> Iterator[Diagnostic]:
    sorry = site.server.sorry_server
    if sorry is None:
        for name in sorted(site.given & {"sorry_server_inhibit", "sorry_server_lvs_method"}):
            message = f"{name} needs sorry_server"
            yield warning(Code.NO_EFFECT, site.span(name, word=0), message)
        return
    at = site.span("sorry_server")
    # A server without a port uses the port of the service: two spellings of one destination.
    ports = {member.port for member in site.members}
    if any(
        real.address == sorry.address and (real.port or port) == (sorry.port or port)
        for real in site.server.real_servers
        for port in ports
    ):
        message = "the sorry server is one of the real servers"
        hint = "Use another server; this one serves without the quorum, even if its check fails."
        yield warning(Code.SORRY, at, message, hint)
    elif site.server.real_servers and not any(settings.checks for settings in site.server.settings):
        message = "the sorry server is never used, because no real server has a check"
        yield warning(
            Code.SORRY, at, message, "Add a check: without checks, the quorum is never lost."
        )
    if (site.server.sorry_server_lvs_method or site.server.lb_kind).method != "TUN":
        yield from _family(site, sorry.address, at, "sorry server")


def _on_devices(site: Site) -> Iterator[Diagnostic]:
    """Check options that depend on the virtual addresses of this machine."""
    server = site.server
    marks = all(member.fwmark for member in site.members)
    for name in ("ha_suspend", "vip_bind_dev", "announce"):
        given = getattr(server, name)
        if given and marks:
            message = f"{name} has no effect on a fwmark, which has no address"
            yield warning(Code.NO_EFFECT, site.span(name, word=0), message)
    if server.ha_suspend and (server.vip_bind_dev or server.announce) and not marks:
        placed = "vip_bind_dev" if server.vip_bind_dev else "announce"
        message = f"ha_suspend has no effect with {placed}"
        hint = (
            "Remove one of them: the address would wait for the quorum, and the checks for the "
            "address."
        )
        yield warning(Code.NO_EFFECT, site.span("ha_suspend", word=0), message, hint)
    if server.announce and server.sorry_server and not marks:
        message = (
            "clients reach the sorry server only while another virtual server announces the same "
            "address, because announce withdraws it with the quorum"
        )
        hint = "Announce a wider network, such as a /24, from a machine that has the sorry page."
        yield warning(Code.SORRY, site.span("sorry_server", word=0), message, hint)


def _family(site: Site, address: Address, at: Span, what: str) -> Iterator[Diagnostic]:
    if site.families and len(address) not in site.families:
        family = FAMILIES[next(iter(site.families))]
        message = f"the {what} is {FAMILIES[len(address)]}, but the virtual server is {family}"
        hint = "Use the same address family, or lvs_method TUN."
        yield error(Code.FAMILY, at, message, hint, ignored=True)


RULES: Final[tuple[_Rule, ...]] = (
    _defaulted, _scheduling, _persistence, _ignored_port, _quorum, _backups, _sorry,
    _on_devices,
)  # fmt: skip


def pool_rules(site: Site, pools: dict[str, LocalAddressGroup]) -> Iterator[Diagnostic]:
    """Check the local-address group of a virtual server."""
    name = site.server.laddr_group_name
    if not name and "FNAT" not in site.kinds:
        return
    at = site.span("laddr_group_name")
    if name and name not in pools:
        message = f"the local_address_group '{name}' is not defined"
        hint = known_names("local-address groups", pools)
        yield error(Code.POOL_UNKNOWN, at, message, hint)
    elif "FNAT" not in site.kinds:
        message = "laddr_group_name has no effect without FNAT"
        yield warning(Code.POOL_UNUSED, at, message)
    elif not name:
        message = "FNAT needs a local-address group"
        hint = (
            f"Add laddr_group_name. {known_names('local-address groups', pools)}"
            if pools
            else "Define a local_address_group, and name it with laddr_group_name."
        )
        yield error(Code.FNAT_NO_POOL, _place_of_fnat(site), message, hint)
    elif pools[name].addresses:
        have = {len(entry.address) for entry in pools[name].addresses}
        for family in sorted(site.families - have):
            message = f"the local_address_group '{name}' has no {FAMILIES[family]} address"
            yield error(Code.POOL_FAMILY, at, message)


def _place_of_fnat(site: Site) -> Span:
    """Return the place of the keyword that chooses FNAT."""
    if site.server.lb_kind.method != "FNAT":
        for real, at in zip(site.server.real_servers, site.real, strict=True):
            if real.settings.lvs_method and real.settings.lvs_method.method == "FNAT":
                return place(at, "lvs_method")
        return site.span("sorry_server_lvs_method")
    return site.span("lb_kind", "lvs_method")


def real_server_rules(site: Site) -> Iterator[Diagnostic]:
    """Check the real servers of a virtual server, and their checks."""
    different = site.different
    if any(True for _ in chain(_each_server(site, different), check_rules(site, different))):
        every = [*zip(site.server.real_servers, site.real, strict=True)]
        yield from _each_server(site, every)
        yield from check_rules(site, every)
    yield from _same_real(site)


def _each_server(site: Site, servers: Sequence[Placed]) -> Iterator[Diagnostic]:
    """Apply the rules that need no other real server."""
    ports = {member.port for member in site.members if not member.fwmark}
    checked = any(real.settings.checks for real, _ in servers)
    for real, at in servers:
        kind = real.settings.lvs_method or site.server.lb_kind
        if kind.method != "TUN" and len(real.address) not in site.families:
            yield from _family(site, real.address, at.span(1), "real server")
        if kind.method in {"NAT", "FNAT"} and is_loopback(real.address):
            message = (
                "clients cannot reach a loopback address, although checks from this machine succeed"
            )
            hint = "Use another address of this machine."
            yield warning(Code.LOOPBACK, at.span(1), message, hint)
        if kind.method in {"DR", "TUN"} and real.port and ports and real.port not in ports:
            yield _port_kept(kind, real, at)
        if checked and not real.settings.checks and not _has_check(at):
            message = f"'{at}' has no check, unlike others here, so it always counts as up"
            yield warning(Code.NO_CHECK, at.span(0), message)


def _same_real(site: Site) -> Iterator[Diagnostic]:
    services = {member.port for member in site.members}
    servers = site.server.real_servers
    if len({real.address for real in servers}) == len(servers):
        return  # the usual case
    seen: dict[tuple[Address, int, int], Directive] = {}
    for real, at in zip(site.server.real_servers, site.real, strict=True):
        # A server without a port uses the port of each service, like a server that names this port.
        keys = [(real.address, real.port or port, port) for port in services]
        twice = next((key for key in keys if key in seen), None)
        if twice is not None:
            message = f"the real server {format_endpoint(*twice[:2])} is listed twice"
            first = seen[twice].span(1)
            yield error(
                Code.SAME_REAL,
                at.span(1),
                message,
                f"Remove one of them; the first one is at {first}.",
            )
        for key in keys:
            seen.setdefault(key, at)


def _has_check(at: Directive) -> bool:
    """Return whether the file has a check, even if its type is not supported."""
    return any(child.words[0] in NESTED["real_server"] for child in at.children or ())


def _port_kept(kind: Forwarding, real: RealServer, at: Directive) -> Diagnostic:
    message = f"{kind.method} does not translate ports, so port {real.port} has no effect"
    hint = "Use the port of the virtual server, or a method with NAT."
    return warning(Code.PORT_KEPT, at.span(2), message, hint)


def persistence_advice(servers: Iterable[VirtualServer]) -> str:
    """Return why a test from one client reaches only one server, although the scheduler rotates."""
    for server in servers:
        if server.persistence_timeout and server.lb_algo in {"rr", "wrr"} and server.port:
            return (
                "with persistence_timeout, all connections from one address go to the same real "
                f"server; {server.lb_algo} only spreads the clients"
            )
    return ""
