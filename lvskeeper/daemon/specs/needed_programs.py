"""Which eBPF programs a configuration needs, for the IPVS process and for all commands."""

from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec, XdpMode
from lvskeeper.kernel.bpf.objects import (
    FAST_PATH,
    OBJECTS,
    PROXY_PROTOCOL,
    SYN_COOKIES,
    TOA,
    VIP_CHECK,
    BpfObject,
)
from lvskeeper.units import Address, format_endpoint


class Need(NamedTuple):
    """What needs a set of programs."""

    users: frozenset[str]
    """Virtual servers; single real servers where only some of a virtual server need them."""
    servers: frozenset[Address]
    """The programs are attached to the devices that lead to these servers."""


_WAY: Final = attrgetter("way")
_OF_SERVICE: Final[Mapping[BpfObject, Callable[[VirtualServerSpec], object]]] = {
    FAST_PATH: lambda virtual: virtual.fast_path,
    SYN_COOKIES: lambda virtual: virtual.syn_proxy,
}
_OF_SERVER: Final[Mapping[BpfObject, Callable[[RealServerSpec], object]]] = {
    TOA: attrgetter("toa"),
    PROXY_PROTOCOL: attrgetter("proxy_protocol"),
    VIP_CHECK: lambda server: any(map(_WAY, server.checks)),
}


def needed_programs(spec: DirectorSpec, *, native: bool) -> dict[BpfObject, Need]:
    """Return the programs that *spec* needs; *native* stands for a FULLNAT kernel."""
    return {
        bpf_object: need
        for bpf_object in OBJECTS
        if not (native and bpf_object.built_in) and (need := need_of(bpf_object, spec)) is not None
    }


def need_of(programs: BpfObject, spec: DirectorSpec) -> Need | None:
    """Return what in *spec* needs *programs* on a stock kernel; ``None`` if nothing does."""
    if programs is SYN_COOKIES and spec.syn_proxy_xdp is XdpMode.NO:
        return None
    users: set[str] = set()
    servers: set[Address] = set()
    if programs in _OF_SERVICE:
        users.update(
            virtual.name for virtual in filter(_OF_SERVICE[programs], spec.virtual_servers)
        )
    else:
        uses = _OF_SERVER[programs]
        for virtual in spec.virtual_servers:
            if using := list(filter(uses, virtual.servers)):
                servers.update(_targets(programs, using))
                users.update(_names(virtual, using))
    return Need(frozenset(users), frozenset(servers)) if users else None


def _targets(programs: BpfObject, using: list[RealServerSpec]) -> list[Address]:
    if programs is VIP_CHECK:
        return [check.address for server in using for check in filter(_WAY, server.checks)]
    return [server.address for server in using]


def _names(virtual: VirtualServerSpec, using: list[RealServerSpec]) -> list[str]:
    if len(using) == len(virtual.servers):
        return [virtual.name]
    return [f"{format_endpoint(server.address, server.port)} of {virtual.name}" for server in using]
