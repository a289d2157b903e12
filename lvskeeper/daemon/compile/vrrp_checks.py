"""Turns each ``vrrp_check`` into probes, as for a real server on this machine."""

from msgspec.structs import replace

from lvskeeper.config.model.checks import AnyCheck, Connected, SmtpCheck
from lvskeeper.config.model.config import Config, RealServer, VirtualServer
from lvskeeper.config.model.vrrp import VrrpCheck
from lvskeeper.config.model.vrrp_checks import USUAL_PORTS, address_of, share_of_timeout
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.vrrp.tracking.trackers import ScriptSpec
from lvskeeper.daemon.compile.checks import Common, compile_check
from lvskeeper.daemon.specs.router import TrackedCheck
from lvskeeper.units import Address, parse_address


def checks_for_ipv6(vrrp: VrrpConfig) -> set[str]:
    """Return the names of the checks that serve IPv6 VIPs, and no IPv4 VIP."""
    of_resource = {resource.name: resource.check for resource in vrrp.resources}
    groups = {name: group for group in vrrp.groups for name in group.group}
    by_length: dict[int, set[str]] = {4: set(), 16: set()}
    for instance in vrrp.instances:
        for user in filter(None, (instance, groups.get(instance.name))):
            for length in {len(held.address) for held in instance.held}:
                by_length[length].update(entry.name for entry in user.track_check)
                by_length[length].update(of_resource.get(name, "") for name in user.resources)
    return by_length[16] - by_length[4]


def compile_vrrp_check(block: VrrpCheck, config: Config, *, for_ipv6: bool) -> TrackedCheck:
    """Return the spec of *block*; *for_ipv6* is whether it serves only IPv6 VIPs."""
    spec = ScriptSpec(
        block.interval, block.timeout, block.rise, block.fall, block.init_fail,
        ends_itself=True, primary_only=block.primary_only,
    )  # fmt: skip
    common = Common(config.script_defaults, secure=False, ssl=config.ssl, files={})
    probes = (_probe(check, spec, common, for_ipv6=for_ipv6) for check in block.checks)
    return TrackedCheck(block.name, tuple(probes), spec)


def _probe(check: AnyCheck, spec: ScriptSpec, common: Common, *, for_ipv6: bool) -> CheckSpec:
    assert isinstance(check, Connected)
    probe = _probe_of(address_of(check), check, spec, common)
    ends = check.endpoints if isinstance(check, SmtpCheck) else (check,)
    if not for_ipv6 or check.connect_ip or any(end.bindto for end in ends):
        return probe
    # IPv4 comes first, because a port for health checks often listens only there.
    return replace(probe, fallback=_probe_of(parse_address("::1"), check, spec, common))


def _probe_of(address: Address, check: AnyCheck, spec: ScriptSpec, common: Common) -> CheckSpec:
    assert isinstance(check, Connected)
    limit = spec.limit * share_of_timeout(check)
    server = VirtualServer(delay_loop=spec.interval, connect_timeout=limit)
    machine = RealServer(address, USUAL_PORTS.get(check.kind, 0))
    probe = compile_check(server, machine, (), check, common)
    timeout = min(probe.connect_timeout, limit)
    return replace(
        probe, connect_timeout=timeout, proxy_header=bool(probe.proxy_header), raw_ping=True
    )
