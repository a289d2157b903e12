"""Turns the configuration model into the spec of the bfd role."""

from typing import Final

from msgspec.structs import replace

from lvskeeper.config.model.checks import BfdCheck
from lvskeeper.config.model.config import Config, RealServer
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.daemon.specs.common import ProcessClass

REAL_TIME: Final = 50
"""``SCHED_RR`` priority for fast fail-over.

In the normal class, or behind other real-time processes, a busy machine delays packets beyond a
session's detection time.
"""


def without_bfd(config: Config) -> Config:
    """Return *config* as if its file did not contain any BFD keyword (keepalived's ``-B``)."""
    vrrp = config.vrrp
    if vrrp is not None:
        nothing = {"track_bfd": (), "fast_failover": None}
        vrrp = replace(
            vrrp,
            bfd_instances=(),
            instances=tuple(instance.model_copy(update=nothing) for instance in vrrp.instances),
            groups=tuple(group.model_copy(update={"track_bfd": ()}) for group in vrrp.groups),
        )
    servers = tuple(
        replace(server, real_servers=tuple(map(_unchecked, server.real_servers)))
        for server in config.virtual_servers
    )
    return replace(config, vrrp=vrrp, virtual_servers=servers)


def _unchecked(server: RealServer) -> RealServer:
    others = tuple(check for check in server.settings.checks if not isinstance(check, BfdCheck))
    return replace(server, settings=replace(server.settings, checks=others))


def compile_bfd(config: Config, *, vrrp_runs: bool = True) -> BfdSpec | None:
    """Return the spec for *config*; ``None`` if no BFD session can exist."""
    vrrp = config.vrrp
    if vrrp is None:
        return None
    fast = vrrp_runs and any(instance.fast_failover for instance in vrrp.instances)
    if not vrrp.bfd_instances and not fast:
        return None
    settings = vrrp.globals
    return BfdSpec(
        sessions=tuple(
            SessionSpec(
                session.name,
                session.neighbor_ip,
                session.source_ip,
                min_rx=session.min_rx,
                min_tx=session.min_tx,
                idle_tx=session.idle_tx,
                multiplier=session.multiplier,
                passive=session.passive,
                ttl=session.ttl,
                max_hops=session.hops,
                multihop=session.multihop,
            )
            for session in vrrp.bfd_instances
        ),
        scheduling=ProcessClass(
            rr_priority=settings.bfd_rt_priority or (REAL_TIME if fast else 0),
            nice=settings.bfd_priority,
            lock_memory=settings.bfd_no_swap,
            cpus=settings.bfd_cpu_affinity,
            rttime=settings.bfd_rlimit_rttime,
        ),
    )
