"""Check the firewalls of this machine: which rules stop the clients of virtual servers."""

import asyncio
from collections.abc import Iterator

from lvskeeper.core.firewall.listing import FirewallTable
from lvskeeper.daemon.director.rules.service_paths import find_blocking, needs_tracking, read_ways
from lvskeeper.doctor.findings import Finding, Needs, ok, problem, warning
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.firewalls import read_firewalls
from lvskeeper.kernel.system.sysctls import CONNTRACK, read_number


def firewalls(needs: Needs) -> Iterator[Finding]:
    """Yield the rules of other programs that stop all clients of a virtual server."""
    spec = needs.director
    if spec is None:
        return
    try:
        tables = asyncio.run(read_firewalls())
        ways = read_ways(spec)
    except OperatorError as error:
        if error.status is not ExitStatus.UNSUPPORTED:
            yield warning("firewall", error.message, f"({error.hint})" if error.hint else "")
        return
    # The daemon sets this sysctl if a service needs it, so it need not have its value yet.
    tracked = read_number(CONNTRACK.name) == 1
    if needs.manages_sysctls and ("conntrack", 0) not in spec.sysctls:
        tracked = tracked or bool(needs.fullnat) or needs_tracking(spec, tables, ways)
    found = find_blocking(spec, tables, ways, tracked=tracked)
    for rule in found:
        yield problem("firewall", str(rule), rule.command)
    if not found:
        yield ok("firewall", _names(tables))


def _names(tables: tuple[FirewallTable, ...]) -> str:
    if not tables:
        return "no rules of other programs"
    names = ", ".join(f"{table.family} {table.name}" for table in tables)
    return f"the rules in {names} let clients pass"
