"""Turns each ``vrrp_check`` into probes, as for a real server on this machine."""

import dataclasses

from msgspec.structs import replace

from lvskeeper.config.model.checks import AnyCheck, Connected, UdpCheck
from lvskeeper.config.model.config import Config, RealServer, VirtualServer
from lvskeeper.config.model.vrrp import VrrpCheck
from lvskeeper.config.model.vrrp_checks import USUAL_PORTS, address_of
from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.vrrp.tracking.trackers import ScriptSpec
from lvskeeper.daemon.compile.checks import Common, compile_check
from lvskeeper.daemon.specs.router import TrackedCheck


def compile_vrrp_check(block: VrrpCheck, config: Config) -> TrackedCheck:
    """Return the spec of *block*."""
    spec = ScriptSpec(
        block.interval, block.timeout, block.rise, block.fall, block.init_fail, ends_itself=True
    )
    common = Common(config.script_defaults, secure=False, ssl=config.ssl, files={})
    probes = (_probe(check, spec, common) for check in block.checks)
    return TrackedCheck(block.name, tuple(probes), spec)


def _probe(check: AnyCheck, spec: ScriptSpec, common: Common) -> CheckSpec:
    assert isinstance(check, Connected)
    # Without a reply, UDP_CHECK waits for its whole timeout, and then sends a ping.
    is_silent = isinstance(check, UdpCheck) and check.require_reply is None
    limit = spec.limit / 2 if is_silent else spec.limit
    server = VirtualServer(delay_loop=spec.interval, connect_timeout=limit)
    machine = RealServer(address_of(check), USUAL_PORTS.get(check.kind, 0))
    probe = compile_check(server, machine, (), check, common)
    if (tls := probe.tls) and not (tls.verify or tls.certificate):
        probe = replace(probe, tls=dataclasses.replace(tls, resumes=True))
    timeout = min(probe.connect_timeout, limit)
    return replace(
        probe, connect_timeout=timeout, proxy_header=bool(probe.proxy_header), raw_ping=True
    )
