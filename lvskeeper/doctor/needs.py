"""Run all checks: derive the needs of a configuration, and find remains of earlier daemons."""

import asyncio
import fcntl
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from lvskeeper.core.bfd.packet import MULTIHOP_PORT, SINGLE_HOP_PORT
from lvskeeper.core.ipvs.types import Family
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.compile.service import Service
from lvskeeper.daemon.director.base.conntrack_size import wanted_entries
from lvskeeper.daemon.director.base.desired_ruleset import needs_conntrack
from lvskeeper.daemon.director.base.sysctls import servers_behind
from lvskeeper.daemon.director.leftovers import find_leftovers
from lvskeeper.daemon.router.addresses.vip_firewall import blocked_by
from lvskeeper.daemon.runtime.fork import PROCESS_PREFIX
from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.daemon.specs.common import Script
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.daemon.supervisor.cleanup import left_behind
from lvskeeper.doctor import bfd as doctor_bfd
from lvskeeper.doctor import cluster, container, virtual_addresses
from lvskeeper.doctor import kernel as doctor_kernel
from lvskeeper.doctor import network as doctor_net
from lvskeeper.doctor.adverts import virtual_routers
from lvskeeper.doctor.as_client import as_client
from lvskeeper.doctor.clients_way import clients_way
from lvskeeper.doctor.fast_path import fast_path
from lvskeeper.doctor.findings import (
    Finding,
    Grade,
    Master,
    Needs,
    Place,
    Router,
    ok,
    problem,
    warning,
)
from lvskeeper.doctor.firewalls import firewalls
from lvskeeper.doctor.kept_connections import kept_connections
from lvskeeper.doctor.lips import refused_lips
from lvskeeper.doctor.local_programs import local_programs
from lvskeeper.doctor.own_clients import cut_off_clients, own_clients
from lvskeeper.doctor.programs import programs as ebpf_programs
from lvskeeper.doctor.proxy_protocol import proxy_servers
from lvskeeper.doctor.redispatch import redispatch
from lvskeeper.doctor.scripts import scripts
from lvskeeper.doctor.snmp import snmpd
from lvskeeper.doctor.vrrp_checks import vrrp_checks
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.addresses import read_network
from lvskeeper.kernel.system.container import is_unprivileged
from lvskeeper.units import Address

OTHERS: Final = frozenset({"keepalived", "ldirectord", "vrrpd", "ucarp"})
"""Process names of other programs that manage IPVS or VRRP."""


def needs_of(
    director: DirectorSpec, router: RouterSpec | None, bfd: BfdSpec | None = None
) -> Needs:
    """Return what the compiled configuration needs from the machine."""
    virtuals = director.virtual_servers
    translated = [virtual for virtual in virtuals if needs_conntrack(virtual)]
    instances = router.instances if router else ()
    schedules = router.scheduling if router else None
    sessions = bfd.sessions if bfd else ()
    return Needs(
        given=True,
        ipvs=bool(virtuals or director.pools or director.sync),
        schedulers=tuple(sorted({virtual.scheduler for virtual in virtuals})),
        fullnat=frozenset(_families(translated)),
        cookies=any(virtual.syn_proxy for virtual in virtuals),
        toa=any(server.toa for virtual in virtuals for server in virtual.servers),
        firewall=router is not None and any(blocked_by(router)),
        connections=wanted_entries(director) if translated else 0,
        manages_sysctls=director.manage_sysctls,
        conntrackd=director.state_sync is not None and not director.state_sync.external,
        real_time=bool(schedules and schedules.rr_priority),
        locks_memory=bool(schedules and schedules.lock_memory),
        routers=tuple(
            Router(
                config.spec.name,
                config.spec.key.interface,
                config.spec.key.vrid,
                config.spec.key.family,
                frozenset(held.address for held in config.addresses),
                tuple(peer.address for peer in config.rules.peers),
                config.accept or config.spec.owner,
                config.spec.version,
                frozenset(held.address for held in config.addresses) - {*config.spec.addresses},
                config.spec.interval,
                not (config.group or config.vmac),
                config.vmac.name if config.vmac else "",
            )
            for config in instances
        ),
        vips=tuple(
            Place(held.address, held.device) for config in instances for held in config.addresses
        ),
        secondaries=frozenset(
            held.device
            for config in instances
            for held in config.addresses
            if len(held.address) == 4 and held.prefix < 32
        ),
        routes=any(config.routes or config.policies for config in instances)
        or bool(router and (router.static_routes or router.static_policies)),
        probes=tuple(
            Place(held.address, _link_of(config, held))
            for config in instances
            for held in config.addresses
        ),
        services=tuple(_left_alone(virtuals, instances)),
        announces=any(virtual.announce for virtual in virtuals),
        lips=tuple(
            Place(local.address, local.device)
            for pool in director.pools
            for local in pool.addresses
        ),
        speaks_bfd=bfd is not None,
        bfd_scheduling=bfd.scheduling if bfd else None,
        bfd=tuple(
            (session.neighbour, MULTIHOP_PORT if session.multihop else SINGLE_HOP_PORT)
            for session in sessions
        ),
        servers=tuple(
            dict.fromkeys(server.address for virtual in virtuals for server in virtual.servers)
        ),
        scripts=tuple(_scripts(director, router)),
        files=tuple(file.path for file in router.files) if router else (),
        director=director if virtuals else None,
        router=router,
        behind=servers_behind(director),
    )


def _scripts(director: DirectorSpec, router: RouterSpec | None) -> Iterator[Script]:
    """Yield the tracked scripts, the commands of resources, and the scripts of MISC_CHECK."""
    tracked_scripts = router.scripts if router else ()
    yield from (script.script for script in tracked_scripts)
    for resource in router.resources if router else ():
        yield from filter(None, (resource.start, resource.check, resource.stop))
    for virtual in director.virtual_servers:
        for server in virtual.real_servers:
            for check in server.checks:
                if (script := check.script) is not None:
                    yield Script(script.argv, script.user, script.group, script.rules)


def _link_of(config: InstanceConfig, held: HeldAddress) -> str:
    """Return the interface of *held*; for a VMAC, the interface below it."""
    below = {vmac.name: device for device, vmac in config.address_vmacs}
    if config.vmac is not None:
        below[config.vmac.name] = config.spec.key.interface
    return below.get(held.device, held.device)


def _left_alone(
    virtuals: Iterable[VirtualServerSpec], instances: Iterable[InstanceConfig]
) -> Iterator[tuple[str, Address]]:
    """Yield virtual servers with addresses that lvskeeper does not add."""
    managed = {held.address for config in instances for held in config.addresses}
    for virtual in virtuals:
        if not virtual.vip_device and not virtual.suspends:
            for address in virtual.addresses:
                if address not in managed:
                    yield virtual.name, address


def _families(virtuals: Iterable[VirtualServerSpec]) -> set[Family]:
    return {key.family for virtual in virtuals for key in virtual.keys}


def examine(
    needs: Needs, run_dir: Path, *, listen: float, service: Service | None = None
) -> list[Finding]:
    """Run all checks; *listen* is the number of seconds to wait for adverts."""
    found: list[Finding] = []
    if is_unprivileged():
        found += container.refused(needs)
        needs = container.possible(needs)
    needs = doctor_kernel.of_dialect(needs)
    for kernel in (
        doctor_kernel.version, doctor_kernel.modules, doctor_kernel.dialect,
        doctor_kernel.nft_features,
        doctor_kernel.sysctls, doctor_kernel.capabilities, doctor_kernel.conntrack,
        doctor_kernel.helpers, firewalls, partial(ebpf_programs, service=service), fast_path,
        redispatch, local_programs, vrrp_checks,
    ):  # fmt: skip
        found += kernel(needs)
    try:
        network = asyncio.run(read_network())
        for net in (
            doctor_net.interfaces, doctor_net.reverse_paths, doctor_net.arp, doctor_net.ways,
            doctor_net.managers, virtual_addresses.services, virtual_addresses.peers,
            virtual_addresses.silent, virtual_addresses.outside, own_clients, cut_off_clients,
        ):  # fmt: skip
            found += net(needs, network)
        silent: set[Router] = set()
        masters: list[Master] = []
        of_routers = list(virtual_routers(needs, network, listen, silent, masters))
        holders = list(
            virtual_addresses.holders(needs, network, listen, silent, has_master=bool(masters))
        )
        if any(finding.verdict is Grade.PROBLEM for finding in holders):
            # That no advert arrives is no good news then.
            of_routers = [finding for finding in of_routers if finding.verdict is not Grade.OK]
        found += holders
        if masters:  # the addresses may have moved meanwhile
            found += as_client(needs, asyncio.run(read_network()), masters)
        if listen > 0:
            found += clients_way(needs, network)
            found += proxy_servers(needs)
            found += refused_lips(needs)
        found += of_routers
        found += doctor_bfd.neighbours(needs, listen)
        programs = doctor_net.programs_here()
        found += doctor_bfd.others(needs, programs)
        found += virtual_addresses.announced(needs, programs)
        if "keepalived" not in programs and not another_daemon_runs():
            found += virtual_addresses.only_addresses(needs, run_dir)
    except OperatorError as error:
        found.append(problem("network", error.message, f"({error.hint})" if error.hint else ""))
    found += (problem("VIPs", refusal) for refusal in needs.refused)
    found += needs.of_file
    found += scripts(needs, service)
    found += kept_connections(needs, service)
    found += cluster.nodes(needs)
    if needs.snmp_socket:
        found += snmpd(needs.snmp_socket, service.user if service else "")
    found += doctor_kernel.clock()
    found += leftovers(run_dir)
    found += others()
    return found


def leftovers(run_dir: Path) -> Iterator[Finding]:
    """Yield whether a daemon runs, or what earlier daemons left in the kernel."""
    if owner := _owner(run_dir):
        yield ok("daemon", f"lvskeeper runs (pid {owner})")
        return
    try:
        roles = left_behind(run_dir)
        found = [] if another_daemon_runs() else find_leftovers().names
    except OperatorError as error:
        yield warning("leftovers", error.message, f"({error.hint})")
        return
    cleanup = f"lvskeeper cleanup --run-dir {run_dir}"
    if roles:
        whose = " and ".join(f"the {name}'s entries" for name in roles)
        text = f"no daemon runs, but the kernel still has {whose} of an earlier one"
        yield warning("leftovers", text, cleanup)
    elif found:
        text = f"no daemon runs, but the kernel still has {', '.join(found)}"
        yield warning("leftovers", text, cleanup)
    else:
        yield ok("leftovers", "none")


def another_daemon_runs() -> bool:
    """Return whether a daemon with any runtime directory works in this network namespace."""
    return any(name.startswith(PROCESS_PREFIX) for name in doctor_net.programs_here())


def others() -> Iterator[Finding]:
    """Yield other running programs that manage IPVS or VRRP in this network namespace."""
    for name in sorted(doctor_net.programs_here() & OTHERS):
        yield warning(
            "others", f"{name} also runs here, and both programs change the same kernel tables",
            f"(read the `plan` of this file, then run `systemctl disable --now {name}`)",
        )  # fmt: skip


def _owner(run_dir: Path) -> str:
    """Return the process ID of the daemon that uses *run_dir*; empty if there is none."""
    try:
        with (run_dir / "lvskeeper.pid").open(encoding="ascii") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return file.read().strip() or "unknown"
    except OSError:
        return ""
    return ""
