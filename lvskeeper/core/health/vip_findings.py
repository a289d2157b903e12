"""Why a real server with DR or TUN does not answer at the virtual address, and what to do there."""

import errno
from typing import Final, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    ForwardingPath,
    Phase,
    ProbeResult,
    Tunnel,
)
from lvskeeper.sysctl_command import QUIET_ARP, of_device, sysctl_command
from lvskeeper.units import Address, format_address

ANSWER_TIMEOUT: Final = 1.0
"""Seconds to wait for each answer; short, because the server is nearby and otherwise works."""

_NO_CONNECTION: Final = frozenset({Phase.CONNECT, Phase.TIMEOUT, Phase.STATUS})
_DATAGRAMS: Final = frozenset({CheckKind.UDP, CheckKind.DNS, CheckKind.PING})
_PROHIBITED: Final = frozenset({errno.EHOSTUNREACH, errno.EACCES})
"""What ICMP "prohibited" becomes with IPv4 and IPv6. The first has other causes too."""


@final
class VipFinding(msgspec.Struct, frozen=True):
    """The cause, and the command for the real server that corrects it."""

    text: str
    command: str
    """A shell command, or an instruction in parentheses."""
    hits_clients: bool = True
    """False if the failure may hit only the probe: a ping, or a firewall's "prohibited"."""

    def remedy(self, server: Address) -> str:
        """Return what to do on *server*, as a sentence."""
        step = self.command[1:-1] if self.command.startswith("(") else f"run `{self.command}`"
        return f"On {format_address(server)}, {step}"


def is_about_vip(spec: CheckSpec, failure: ProbeResult) -> bool:
    """Return whether *failure* can be due to the virtual address: no connection was made."""
    if spec.way is None:
        return False
    if failure.phase is Phase.STATUS:
        return spec.kind in _DATAGRAMS
    return failure.phase in _NO_CONNECTION


def comparisons(spec: CheckSpec) -> tuple[CheckSpec, CheckSpec]:
    """Return the same check at the server's own address, and a ping at the virtual address."""
    usual = replace(spec, way=None, connect_timeout=min(spec.connect_timeout, ANSWER_TIMEOUT))
    ping = CheckSpec(
        CheckKind.PING,
        spec.address,
        0,
        connect_timeout=ANSWER_TIMEOUT,
        source=spec.source,
        way=spec.way,
    )
    return usual, ping


def find_cause(
    spec: CheckSpec, failure: ProbeResult, usual: ProbeResult, ping: ProbeResult, *, refused: bool
) -> VipFinding | None:
    """Return why *spec* has failed, from the results of its :func:`comparisons`.

    *refused* means that the server has refused packets of the tunnel. Returns ``None`` if the
    server does not answer at its own address either, or if the director could not probe.
    """
    way = spec.way
    if way is None or not usual.ok or failure.phase is Phase.INTERNAL:
        return None
    vip, server = format_address(way.address), format_address(spec.address)
    if refused:
        return VipFinding(
            f"it has no device for packets of the {way.tunnel.name} tunnel, or its firewall "
            "rejects them",
            _make_tunnel(way, spec.address),
        )
    is_ping = spec.kind is CheckKind.PING
    # TCP may keep waiting after such an error, so the ping's error counts too where it is clear.
    is_prohibited = failure.errno in _PROHIBITED or ping.errno == errno.EACCES
    hits_clients = not (is_ping or is_prohibited)
    if failure.errno == errno.ECONNREFUSED and not is_ping:
        return VipFinding(
            f"its program does not listen on {vip}",
            f"(let the program listen on all addresses, or on {vip} as well as on {server})",
        )
    if not ping.ok:
        text = f"it does not have the virtual address {vip}"
        if is_prohibited:
            text += ", or its firewall rejects packets to it"
        elif is_ping or ping.phase not in {Phase.TIMEOUT, Phase.SILENT}:
            text += ", or its firewall drops packets to it"
        if way.tunnel is not Tunnel.NONE:
            text += ", or rp_filter of its tunnel device is not 0"
        return VipFinding(text, _add_address(way), hits_clients)
    where = f"{vip} port {spec.port}" if spec.port else vip
    return VipFinding(
        f"its firewall {'rejects' if is_prohibited else 'drops'} packets to {where}",
        f"(allow {where} in the firewall of {server})",
        hits_clients,
    )


def _add_address(way: ForwardingPath) -> str:
    vip = format_address(way.address)
    if len(way.address) == 16:
        return f"ip address add {vip}/128 dev lo"
    settings = dict(QUIET_ARP)
    if way.tunnel is not Tunnel.NONE:
        settings |= {of_device(device, "rp_filter"): 0 for device in ("all", _device(way))}
    return f"{sysctl_command(settings)} && ip address add {vip}/32 dev lo"


def _device(way: ForwardingPath) -> str:
    return "gre0" if way.tunnel is Tunnel.GRE else "tunl0"


def _make_tunnel(way: ForwardingPath, server: Address) -> str:
    port = ""
    if way.tunnel is Tunnel.GUE:
        six = "-6 " if len(server) == 16 else ""
        port = f"modprobe fou{'6' if six else ''} && ip {six}fou add port {way.port} gue && "
    if len(server) == 16:
        kind = "ip6gre" if way.tunnel is Tunnel.GRE else "ip6tnl mode any"
        own = format_address(server)
        return f"{port}ip link add tun6 type {kind} local {own} remote :: && ip link set tun6 up"
    module = "ip_gre" if way.tunnel is Tunnel.GRE else "ipip"
    return f"{port}modprobe {module} && ip link set {_device(way)} up"
