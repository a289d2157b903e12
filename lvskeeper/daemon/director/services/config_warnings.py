"""Finds configuration that a FULLNAT kernel cannot apply: missing LIPs, unsupported options."""

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from lvskeeper.core.ipvs.cpu_placement import uncovered
from lvskeeper.core.ipvs.dialect import Dialect
from lvskeeper.core.ipvs.types import Protocol, ServiceKey
from lvskeeper.daemon.director.base.desired_ipvs import local_addresses, local_pools, uses_fullnat
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    SynProxySpec,
    TcpDefence,
    VirtualServerSpec,
)
from lvskeeper.kernel.system.sysctls import ROOT, read_number
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.fullnat import LocalAddressGap, OptionsPassedOver
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

RESERVED: Final = "net/ipv4/vs/reserve_core"
"""The sysctl with the number of CPUs that carry no traffic; third-generation FULLNAT only."""

SHOWN: Final = 5
"""Most virtual servers that one event names."""

type _Given = Callable[[VirtualServerSpec], bool | None]


def _cookies(given: Callable[[SynProxySpec], bool]) -> _Given:
    return lambda virtual: virtual.syn_proxy is not None and given(virtual.syn_proxy)


def _fullnat_with(given: Callable[[ServiceKey], object]) -> _Given:
    return lambda virtual: any(map(given, virtual.keys)) and uses_fullnat(virtual)


_OPTIONS: Final[tuple[tuple[str, str, _Given], ...]] = (
    ("laddr_ports", "fullnat_lport_min, fullnat_lport_max", lambda item: item.ports is not None),
    ("syn_proxy above", "none: it always sends cookies", _cookies(lambda spec: bool(spec.above))),
    ("redispatch", "none: it needs nftables", lambda item: item.redispatch),
    ("FNAT with a fwmark", "none: use an address", _fullnat_with(lambda key: key.fwmark)),
    ("FNAT with UDP", "none: use NAT", _fullnat_with(lambda key: key.protocol is Protocol.UDP)),
    ("syn_proxy_mss", "synproxy_init_mss", _cookies(lambda spec: spec.mss is not None)),
    ("syn_proxy_wscale", "synproxy_wscale", _cookies(lambda spec: spec.wscale is not None)),
    ("syn_proxy_timestamp", "synproxy_timestamp", _cookies(lambda spec: not spec.timestamp)),
    ("syn_proxy_sack", "synproxy_sack", _cookies(lambda spec: not spec.sack)),
    ("defence_tcp_drop", "defence_tcp_drop", lambda item: item.defence.tcp is not TcpDefence.NO),
    ("defence_udp_drop", "defence_udp_drop", lambda item: item.defence.udp),
    ("defence_frag_drop", "defence_frag_drop", lambda item: item.defence.fragments),
)
"""Each option, the ``ipvs_sysctls`` that replace it, and a test for a non-default value.

A FULLNAT kernel does not apply the option's default either.
"""


def online_cpus() -> int:
    """Return the number of online CPUs."""
    return os.sysconf("SC_NPROCESSORS_ONLN")


def config_warnings(
    spec: DirectorSpec, dialect: Dialect, online: int, root: Path = ROOT
) -> list[Event]:
    """Return the warnings about *spec* with *online* CPUs; none on a stock kernel."""
    if dialect is Dialect.MAINLINE:
        return []
    reserved = read_number(RESERVED, root) or 0 if dialect is Dialect.FORK_V3 else 0
    return [*_missing_addresses(spec, dialect, online, reserved), *unsupported_options(spec)]


def address_gaps(warnings: Iterable[Event]) -> Iterator[Problem]:
    """Yield a problem for each of the *warnings* with which clients are refused."""
    for gap in warnings:
        if isinstance(gap, LocalAddressGap):
            text = f"{gap.service} refuses clients: there is no LIP for {gap.missing}"
            kind = ProblemKind.SERVICE_IN_DOUBT
            yield Problem.headed(kind, text, gap.CURE, gap.service, heading="local_address_group")


def _missing_addresses(
    spec: DirectorSpec, dialect: Dialect, online: int, reserved: int
) -> Iterator[LocalAddressGap]:
    """Yield the services that lack a LIP for some or all CPUs.

    In second-generation FULLNAT kernels all CPUs share the LIPs of a service. In the third
    generation each CPU needs its own.
    """
    groups = local_pools(spec)
    for virtual in spec.virtual_servers:
        if not uses_fullnat(virtual):
            continue
        for key in virtual.keys:
            addresses = local_addresses(groups.get(virtual.pool), key.family)
            if not addresses:
                yield LocalAddressGap(str(key), "the whole service")
            elif dialect is Dialect.FORK_V3 and (missing := uncovered(addresses, online, reserved)):
                word = "CPU" if len(missing) == 1 else "CPUs"
                yield LocalAddressGap(str(key), f"{word} {', '.join(map(str, missing))}")


def unsupported_options(spec: DirectorSpec) -> list[OptionsPassedOver]:
    """Return one event for each option that a FULLNAT kernel ignores per virtual server."""
    found = []
    for option, settings, given in _OPTIONS:
        names = [item.name for item in spec.virtual_servers if given(item)]
        if names:
            more = f" and {len(names) - SHOWN} more" if len(names) > SHOWN else ""
            found.append(OptionsPassedOver(option, ", ".join(names[:SHOWN]) + more, settings))
    return found
