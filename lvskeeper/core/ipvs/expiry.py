"""The operations that make the kernel forget the connections of some real servers only.

IPVS has no command for that. But if a server is deleted while ``expire_nodest_conn`` is 1, Linux
5.9 and newer soon forget the connections of all servers that are not in the table. So absent
servers that must keep their connections are added with weight 0 for that moment.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.operation import AddDest, AddService, DelDest, DelService, Operation
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Family,
    Forward,
    Protocol,
    Service,
    ServiceKey,
    Table,
)
from lvskeeper.units import parse_address

SINCE_LINUX: Final = "5.12"
"""The filter for :attr:`Expiry.rejects` needs that version."""
_HASHING: Final = frozenset({"sh", "mh", "dh"})
_UNUSED: Final = ServiceKey(Family.INET, Protocol.TCP, fwmark=0x4C5300FA)
"""No packet has this mark."""
ANY_DELETION: Final[tuple[Operation, ...]] = (
    AddService(Service(_UNUSED, "none")),
    AddDest(_UNUSED, Destination(DestKey(parse_address("127.0.0.1"), 0), Forward.DR, 0)),
    DelService(_UNUSED),
)
"""Stands in for :attr:`Expiry.deleting` if the services of the servers are gone, too."""


class Expiry(NamedTuple):
    """Three steps, after which the table is as before."""

    before: list[Operation]
    deleting: list[Operation]
    """Must be sent while the sysctl is 1."""
    after: list[Operation]
    """Must wait until the kernel has scanned its connection table."""
    rejects: bool
    """Whether a hash may choose a server with weight 0 meanwhile, and so reject a client."""


def keeping_deleted(
    deleted: Mapping[ServiceKey, Iterable[Destination]],
) -> tuple[list[Operation], list[Operation]]:
    """Return the steps before and after an expiry that keep the connections of *deleted* services.

    Without a scheduler, such a service takes no new client meanwhile.
    """
    before: list[Operation] = []
    for key, servers in deleted.items():
        before.append(AddService(Service(key, "none", prefix=key.family.host_prefix)))
        before += (AddDest(key, server) for server in servers)
    return before, [DelService(key) for key in deleted]


def services_of_expiry(
    desired: Table, idle: Table, failed: AbstractSet[tuple[ServiceKey, DestKey]]
) -> set[ServiceKey]:
    """Return the services that :func:`plan_expiry` needs.

    One deletion ends the connections of all absent servers. So of the services whose idle servers
    have all failed and left, one is enough.
    """
    needed, enough = set(), set[ServiceKey]()
    for key in idle.keys() & desired.keys():
        present = desired[key].destinations
        if any(name in present or (key, name) not in failed for name in idle[key].destinations):
            needed.add(key)
        elif not enough:
            enough.add(key)
    return needed | enough


def plan_expiry(
    actual: Table, idle: Table, failed: AbstractSet[tuple[ServiceKey, DestKey]]
) -> Expiry:
    """Return the steps that end the connections of *failed* in the table *actual*.

    *idle* has all servers that do not serve, with weight 0. A server that serves again in *actual*
    keeps its connections.
    """
    before: list[Operation] = []
    deleting: list[Operation] = []
    after: list[Operation] = []
    rejects = False
    for key, entry in actual.items():
        for name, server in idle[key].destinations.items():
            present = entry.destinations.get(name)
            if (key, name) not in failed:
                if present is None:
                    before.append(AddDest(key, server))
                    after.append(DelDest(key, server))
                    if entry.service.scheduler in _HASHING:
                        rejects = True
            elif present is None:
                deleting += [AddDest(key, server), DelDest(key, server)]
            elif not present.weight:
                deleting.append(DelDest(key, present))
                after.append(AddDest(key, present))
    return Expiry(before, deleting, after, rejects)


def revives_templates(desired: Table, before: Iterable[Operation]) -> bool:
    """Return whether ``expire_quiescent_template`` must be 1 from the steps *before* an expiry on.

    Otherwise sticky clients go to an absent server while it is back with weight 0. But they must
    stay with a server that has that weight for good, so such a server has priority.
    """
    sticky = {key: entry for key, entry in desired.items() if entry.service.persistence}
    return any(step.service in sticky for step in before) and all(
        server.weight for entry in sticky.values() for server in entry.destinations.values()
    )
