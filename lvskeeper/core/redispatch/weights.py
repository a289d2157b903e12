"""Decides which of the servers that fail their probes are suspects, and so get no new clients."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.ipvs.types import DestKey


class ProbeFailure(NamedTuple):
    """How a real server fails its probes."""

    since: float
    reason: str
    refuses: bool = False
    """Whether it refuses them, and is not silent."""
    is_lasting: bool = False
    """Whether it has refused them for longer than the retries of its checks take."""
    ports: frozenset[int] = frozenset()
    """The ports of the virtual server that it concerns; empty for all."""


type Refusing = Mapping[str, Mapping[DestKey, ProbeFailure]]
"""By virtual server: the real servers that answer probes, but refuse the LIPs of FULLNAT."""


class Scheduling(NamedTuple):
    """How the kernel chooses a server."""

    scheduler: str
    persistent: bool = False
    full: Collection[DestKey] = frozenset()
    """The servers that the kernel may soon pass over, because of their connections."""


def joined(known: ProbeFailure | None, new: ProbeFailure, port: int) -> ProbeFailure:
    """Return the suspicion of a server that fails at *port* too; 0 stands for all ports."""
    if known is not None and (not known.ports or port in known.ports):
        return known
    if not port:
        return new
    reason = f"port {port}: {new.reason}"
    if known is None:
        return new._replace(reason=reason, ports=frozenset({port}))
    return known._replace(reason=f"{known.reason}; {reason}", ports=known.ports | {port})


def suspects_in(
    serving: Serving[DestKey],
    unresponsive: Mapping[DestKey, ProbeFailure],
    scheduling: Scheduling,
    port: int = 0,
) -> frozenset[DestKey]:
    """Return the *unresponsive* servers that get weight 0 at *port*; with 0, at all ports.

    There are none if no other server can take their clients.
    """
    weights = {share.key: share.weight for share in serving.servers if share.live and share.weight}
    failing = frozenset(
        key
        for key, suspicion in unresponsive.items()
        if key in weights and (not suspicion.ports or port in suspicion.ports)
    )
    others = weights.keys() - failing
    if not others.difference(scheduling.full):
        return frozenset()
    if len(others) == 1 or scheduling.persistent:
        return failing  # the clients of the other servers cannot change their server
    if scheduling.scheduler == "dh":
        return frozenset()  # weight 0 needs another scheduler, which may move all clients
    if scheduling.scheduler == "sh":
        # The kernel deals out as many buckets in a row as a server's weight, and at least one.
        return frozenset(key for key in failing if weights[key] == 1)
    return failing


def without_suspects(
    serving: Serving[DestKey],
    unresponsive: Mapping[DestKey, ProbeFailure],
    scheduling: Scheduling,
    port: int = 0,
) -> Serving[DestKey]:
    """Return *serving* with weight 0 for its suspects, which keep their connections.

    Persistent clients ignore the weight, so there a lasting refusal takes a suspect off the table.
    """
    suspects = suspects_in(serving, unresponsive, scheduling, port)
    shares = (
        Share(share.key, not (scheduling.persistent and unresponsive[share.key].is_lasting), 0)
        if share.key in suspects
        else share
        for share in serving.servers
    )
    return Serving(tuple(shares), serving.sorry)


def all_refuse(serving: Serving[DestKey], unresponsive: Mapping[DestKey, ProbeFailure]) -> bool:
    """Return whether each server with a weight refuses the clients of all ports."""
    suspicions = [unresponsive.get(share.key) for share in serving.servers if share.weight]
    return all(
        suspicion is not None and suspicion.refuses and not suspicion.ports
        for suspicion in suspicions
    )


def is_nearly_full(active: int, inactive: int, *, upper: int, lower: int, max_active: int) -> bool:
    """Return whether a server should not be counted on for the clients of another one.

    The kernel passes over a server from *upper* connections on, until they fall below *lower*, or
    without that below three quarters of *upper*. It does not show that state. The scheduler ``ovf``
    passes over a server above *max_active*. 0 means no limit.
    """
    if max_active and 4 * active >= 3 * max_active:
        return True
    return upper > 0 and active + inactive >= min(lower or upper, 3 * upper / 4)
