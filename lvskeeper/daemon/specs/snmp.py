"""What the SNMP process needs besides the specs of the other roles. Times are in seconds."""

from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import Forward
from lvskeeper.units import NO_ADDRESS, Address

DEFAULT_SOCKET: Final = "/var/agentx/master"


@final
class Written(Struct, frozen=True, omit_defaults=True):
    """Settings of a virtual or real server that the IPVS process has only in its checks."""

    name: str = ""
    """``snmp_name``."""
    virtualhost: str = ""
    delay_loop: float = 60.0
    retry: int = 0
    delay_before_retry: float = 0.0
    warmup: float = 0.0
    connect_timeout: float = 5.0


@final
class VirtualSettings(Struct, frozen=True, omit_defaults=True):
    """A virtual server, in the order of the IPVS process's spec."""

    written: Written
    servers: tuple[Written, ...]
    forward: Forward
    tunnel: tuple[str, int, str]
    """Type, port and checksum."""
    group: str = ""
    weight: int = 1
    inhibit: bool = False


@final
class Member(Struct, frozen=True, omit_defaults=True):
    """An entry of a ``virtual_server_group``."""

    fwmark: int = 0
    first: Address = NO_ADDRESS
    last: Address = NO_ADDRESS
    port: int = 0


@final
class SnmpSpec(Struct, frozen=True, omit_defaults=True):
    """Which MIBs are served, and at which socket."""

    socket: str
    vrrp: bool
    checker: bool
    rfc2787: bool
    rfc6527: bool
    traps: bool
    router_id: str
    namespace: str = ""
    groups: dict[str, tuple[Member, ...]] = {}
    virtual_servers: tuple[VirtualSettings, ...] = ()
    script_weights: dict[str, tuple[int, bool]] = {}
    """The weight of each ``vrrp_script``, and whether it is reversed."""
