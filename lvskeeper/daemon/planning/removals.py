"""The changes of the IPVS table, with what happens to the clients of a server that leaves."""

from collections.abc import Iterable, Iterator

from lvskeeper.core.ipvs.operation import DelDest, Operation
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.planning.change import Change, Effect, effect_of
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.units import format_duration


def table_changes(operations: Iterable[Operation], spec: DirectorSpec) -> Iterator[Change]:
    """Yield a change for each of the *operations* that lead to *spec*."""
    virtuals = {key: virtual for virtual in spec.virtual_servers for key in virtual.keys}
    sticky = (virtual for virtual in spec.virtual_servers if virtual.persistence)
    may_expire = spec.manage_sysctls and all(
        real.weight for it in sticky for real in it.real_servers
    )
    for operation in operations:
        change = None
        if isinstance(operation, DelDest) and operation.service in virtuals:
            change = _removal(operation, virtuals[operation.service], spec, may_expire=may_expire)
        yield change or Change(str(operation), effect_of(operation))


def _removal(
    operation: DelDest, virtual: VirtualServerSpec, spec: DirectorSpec, *, may_expire: bool
) -> Change | None:
    """Return the change for a healthy server, unless its connections simply end.

    The daemon *may_expire* the templates of servers with weight 0 if the file has no such server.
    """
    sysctls = dict(spec.sysctls)
    if sysctls.get("expire_nodest_conn"):
        return None
    resets = spec.manage_sysctls and "expire_nodest_conn" not in sysctls
    if operation.service.protocol is Protocol.UDP and resets and not virtual.keeps_clients:
        return Change(f"{operation}; its clients move to other servers", Effect.CONNECTIONS)
    sticky_clients_leave = sysctls.get("expire_quiescent_template", may_expire)
    if not virtual.drain_timeout or (virtual.persistence and not sticky_clients_leave):
        return None
    longest = format_duration(virtual.drain_timeout)
    return Change(f"{operation} once its connections have ended, or in {longest}", Effect.IN_PLACE)
