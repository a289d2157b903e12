"""The nftables table that lets only the peer send connections to this director.

conntrackd listens on all interfaces, and takes entries from every sender.
"""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.fullnat.timed_sets import chain_lines, table_text
from lvskeeper.core.ipvs.sync_messages import GROUP, PORT
from lvskeeper.core.redispatch.paths import IP
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.units import format_address

TABLE: Final = "lvskeeper_peers"
_HOOK: Final = "input priority 0"


def filter_text(spec: StateSyncSpec, *, has_ipvs: bool) -> str:
    """Return the table; *has_ipvs* says that IPVS's sync daemon works on the same link."""
    rules = [*_of_conntrackd(spec)]
    if has_ipvs and spec.peer is not None and len(spec.peer) == len(GROUP):
        # The kernel has bound its socket to the interface. The beats of this director return, too.
        to = f"ip daddr {format_address(GROUP)} udp dport {PORT}"
        rules.append(f"{to} ip saddr != {format_address(spec.peer)} fib saddr type != local drop")
    return table_text(TABLE, chain_lines("input", ("meta l4proto != udp accept", *rules), _HOOK))


def _of_conntrackd(spec: StateSyncSpec) -> Iterator[str]:
    assert spec.address is not None
    ip, port = IP[len(spec.address)], f"udp dport {spec.port}"
    to = f"{port} {ip} daddr {format_address(spec.group or spec.address)}"
    if spec.peer is not None:
        yield f"{to} {ip} saddr != {format_address(spec.peer)} drop"
    else:
        yield f"{port} meta pkttype host drop"  # the socket of a group also takes unicast
    # In a VRF, this hook sees the VRF instead of its interface.
    yield f'{to} iifname != "{spec.interface}" meta iifkind "vrf" accept'
    yield f'{to} iifname != "{spec.interface}" drop'
