"""The problems of virtual servers without any server. They need no IPVS process."""

from collections.abc import Iterator, Sequence

from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.vrrp.served_ports import Listener, Port, listens_at
from lvskeeper.daemon.specs.empty_pool import EmptyPool
from lvskeeper.kernel.network.listeners import tcp_listeners, udp_listeners
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.problems.services import NO_SERVER, NO_SERVER_REMEDY
from lvskeeper.observe.views.router import Holder
from lvskeeper.units import format_address


def of_empty_pools(pools: Sequence[EmptyPool], holders: Sequence[Holder]) -> Iterator[Problem]:
    """Yield each of *pools* whose clients no program on this machine serves instead."""
    ports = {Port(key.port, key.protocol is Protocol.UDP) for pool in pools for key in pool.keys}
    present = [
        Listener(Port(number, is_udp), address)
        for is_udp in {port.is_udp for port in ports}
        for address, number in (udp_listeners if is_udp else tcp_listeners)()
        if Port(number, is_udp) in ports
    ]
    elsewhere = {address for holder in holders if not holder.held for address in holder.addresses}
    for pool in pools:
        unserved = [
            key.address
            for key in pool.keys
            if not listens_at(Port(key.port, key.protocol is Protocol.UDP), key.address, present)
        ]
        if unserved:
            kind, text = ProblemKind.SERVICE_DOWN, f"{pool.name} is down"
            problem = Problem.of(kind, pool.name, text, NO_SERVER, remedy=NO_SERVER_REMEDY)
            is_idle = all(address and format_address(address) in elsewhere for address in unserved)
            yield problem.without_clients() if is_idle else problem
