"""Entries for virtual addresses, routes and rules, as validated values.

Field names are the words of the entries. Names of tables, scopes and protocols are already numbers.
:mod:`lvskeeper.daemon.compile.vrrp_entries` applies defaults that depend on other words.
"""

from typing import Literal, final

from lvskeeper.config.model.block import Block
from lvskeeper.units import NO_ADDRESS, Address

type RouteType = Literal[
    "unicast", "local", "broadcast", "multicast", "blackhole", "unreachable", "prohibit", "throw"
]
type RuleType = Literal["table", "blackhole", "unreachable", "prohibit"]


@final
class AddressEntry(Block):
    """An entry of ``virtual_ipaddress`` or a similar block."""

    address: Address
    prefix: int
    """Prefix length; with *peer*, it belongs to the peer."""
    dev: str = ""
    scope: int = 0
    brd: Address = NO_ADDRESS
    label: str = ""
    peer: Address = NO_ADDRESS
    home: bool = False
    mngtmpaddr: bool = False
    noprefixroute: bool = False
    autojoin: bool = False
    no_track: bool = False
    preferred_lft: int | Literal["forever"] | None = None
    """Seconds; ``None``: depends on the prefix length."""
    track_group: str = ""
    use_vmac: bool = False


@final
class RouteEntry(Block):
    """An entry of ``virtual_routes`` or ``static_routes``."""

    destination: Address
    prefix: int
    type: RouteType = "unicast"
    via: Address = NO_ADDRESS
    dev: str = ""
    src: Address = NO_ADDRESS
    table: int | None = None
    metric: int = 0
    scope: int | None = None
    protocol: int | None = None
    tos: int = 0
    onlink: bool = False
    mtu: int = 0
    advmss: int = 0
    no_track: bool = False
    track_group: str = ""


@final
class RuleEntry(Block):
    """An entry of ``virtual_rules`` or ``static_rules``."""

    family: Literal[4, 6]
    source: Address = NO_ADDRESS
    source_prefix: int = 0
    destination: Address = NO_ADDRESS
    destination_prefix: int = 0
    iif: str = ""
    oif: str = ""
    fwmark: int | None = None
    fwmask: int = 0xFFFFFFFF
    tos: int = 0
    type: RuleType = "table"
    table: int | None = None
    priority: int | None = None
    no_track: bool = False
    track_group: str = ""
