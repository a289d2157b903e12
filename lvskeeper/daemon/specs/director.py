"""The configuration of the IPVS process: plain data, without positions in the file.

:mod:`lvskeeper.daemon.compile.director` makes it from the configuration model. The supervisor sends
it to the role as JSON.
"""

from enum import Enum
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.access.spec import Access, ListFile, Networks
from lvskeeper.core.health.spec import CheckSpec, QuorumSpec
from lvskeeper.core.ipvs.departures import DRAIN_TIMEOUT
from lvskeeper.core.ipvs.kernel_info import SyncDaemon, Timeouts
from lvskeeper.core.ipvs.types import (
    NO_FLAGS,
    DestKey,
    Forward,
    ServiceFlag,
    ServiceKey,
    TunnelType,
)
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.specs.common import NOTIFY_TIMEOUT, Fifo, MailSpec, Script
from lvskeeper.units import Address


@final
class LocalAddressSpec(Struct, frozen=True, omit_defaults=True):
    """A LIP. If *device* is set, the IPVS process adds the address to it and removes it again."""

    address: Address
    device: str = ""


@final
class PoolSpec(Struct, frozen=True, omit_defaults=True):
    """A local-address group with its ranges expanded."""

    name: str
    addresses: tuple[LocalAddressSpec, ...]
    moves: bool = False
    """Whether VRRP moves any of them, so that a backup cannot use them."""


@final
class TunnelSpec(Struct, frozen=True, omit_defaults=True):
    """Encapsulation toward a real server with ``lb_kind TUN``."""

    kind: TunnelType = TunnelType.IPIP
    port: int = 0
    flags: int = 0


PLAIN_TUNNEL: Final = TunnelSpec()
"""Shared by all real servers without tunnel settings; as the default, it is left out of JSON."""


@final
class RealServerSpec(Struct, frozen=True, omit_defaults=True, gc=False):
    """A real server of one virtual server."""

    address: Address
    port: int
    """0: the port of the virtual service."""
    forward: Forward
    weight: int = 1
    upper: int = 0
    lower: int = 0
    tunnel: TunnelSpec = PLAIN_TUNNEL
    inhibit_on_failure: bool = False
    alpha: bool = False
    serves_at_once: bool = False
    """``alpha no``: when it is added, it does not wait for its first check."""
    checks: tuple[CheckSpec, ...] = ()
    notify_up: Script | None = None
    notify_down: Script | None = None
    mail: bool = False
    """``smtp_alert``."""
    toa: int = 0
    """Kind of the TCP option with the address of an IPv6 client, 0 for no option."""
    proxy_protocol: bool = False
    """Whether its connections begin with a header of the PROXY protocol."""
    backup: bool = False
    """``backup_real_server``."""
    reset_after: float | None = None
    """Seconds after its failure at which its clients are reset; ``None`` if the file names none."""
    keeps_clients: bool = False
    """``on_server_down keep``."""

    def key_in(self, service: ServiceKey) -> DestKey:
        """Return its address and port in *service*."""
        return DestKey(self.address, self.port or service.port)


type Ports = tuple[int, int]
"""First and last port of a range."""


@final
class SynProxySpec(Struct, frozen=True, omit_defaults=True):
    """``syn_proxy``: TCP options in SYN cookies, which are sent before a real server is chosen."""

    mss: int | None = None
    """Maximum segment size in bytes; ``None`` follows the real servers."""
    wscale: int | None = None
    """Window scale, 0 to 14; ``None`` follows the real servers."""
    timestamp: bool = True
    """Without timestamps stock kernels offer neither window scale nor SACK."""
    sack: bool = True
    above: int | None = 0
    """SYNs a second above which the service gets cookies; ``None`` computes it, 0 is always."""

    @property
    def is_always(self) -> bool:
        """Whether each client gets a cookie."""
        return self.above == 0


@final
class XdpMode(Enum):
    """``syn_proxy_xdp``: where XDP answers the SYNs of a flood."""

    NO = "no"
    GENERIC = "generic"
    DRIVER = "driver"


@final
class TcpDefence(Enum):
    """``defence_tcp_drop``: which TCP segments without a connection are dropped silently."""

    NO = "no"
    SERVICE = "yes"
    """All except SYN, to the virtual service."""
    VIP = "vip"
    """All except SYN to the virtual service, and all segments to its address's unserved ports."""


@final
class DefenceSpec(Struct, frozen=True, omit_defaults=True):
    """Which packets are dropped before they reach IPVS or the director itself; none by default."""

    tcp: TcpDefence = TcpDefence.NO
    udp: bool = False
    """UDP to an address that has only TCP services."""
    fragments: bool = False
    """Fragments to the address."""


@final
class VirtualServerSpec(Struct, frozen=True, omit_defaults=True):
    """A virtual server: one health state, and one or more kernel services (several for a group)."""

    name: str
    """Name in the configuration: ``tcp 192.0.2.1:80``, ``group web``, ``fwmark 7``."""
    keys: tuple[ServiceKey, ...]
    scheduler: str
    real_servers: tuple[RealServerSpec, ...]
    flags: ServiceFlag = NO_FLAGS
    persistence: int = 0
    prefix: int = 32
    engine: str = ""
    established: int | None = None
    quorum: QuorumSpec = QuorumSpec()
    alpha: bool = False
    omega: bool = False
    pool: str = ""
    """Name of the local-address group (FULLNAT only)."""
    ports: Ports | None = None
    """Source ports on the LIPs (FULLNAT on stock kernels); ``None`` for 1024 to 65535."""
    syn_proxy: SynProxySpec | None = None
    defence: DefenceSpec = DefenceSpec()
    sorry_server: RealServerSpec | None = None
    """With ``inhibit_on_failure`` it stays in the table with weight 0 while it is not used."""
    quorum_up: Script | None = None
    quorum_down: Script | None = None
    failover_threshold: int = 100
    """Percentage of the real servers that must be down before the backup servers serve."""
    failover_up: Script | None = None
    failover_down: Script | None = None
    label: str = ""
    """Its name in FIFO lines and mails, written as keepalived writes it."""
    mail: bool = False
    """``smtp_alert``."""
    suspends: bool = False
    """``ha_suspend``: its checks pause while none of its addresses is on this machine."""
    vip_device: str = ""
    """Device that has its addresses while its quorum is reached; empty for none."""
    announce: bool = False
    """Its addresses are withdrawn some time before a stop."""
    slow_start: float = 0.0
    """Seconds over which a recovered real server ramps up to its full weight; 0: at once."""
    ordered: bool = False
    """Whether its scheduler must choose the same servers on all nodes of a cluster."""
    access: Access | None = None
    fast_path: bool = False
    keeps_clients: bool = False
    """``on_server_down keep``, for the servers that it no longer has."""
    drain_timeout: float = DRAIN_TIMEOUT
    """Seconds that a healthy server keeps its connections after it has left."""
    redispatch: bool | None = False
    """False if it is off or cannot work; ``None`` if it is on without the keyword."""
    check_vip: bool | None = None
    """The keyword, if it is written."""

    @property
    def moves_clients(self) -> bool:
        """Whether it has ``redispatch``, by that keyword or by default."""
        return self.redispatch is not False

    @property
    def addresses(self) -> tuple[Address, ...]:
        """Its virtual addresses without duplicates; a firewall mark has none."""
        return tuple(dict.fromkeys(key.address for key in self.keys if key.address))

    @property
    def servers(self) -> tuple[RealServerSpec, ...]:
        """The real servers, followed by the sorry server."""
        sorry = () if self.sorry_server is None else (self.sorry_server,)
        return self.real_servers + sorry

    @property
    def sends_headers(self) -> bool:
        """Whether any of its servers has ``proxy_protocol``."""
        return any(server.proxy_protocol for server in self.servers)

    @property
    def total_weight(self) -> int:
        """The weight of all real servers that count for the quorum."""
        return sum([server.weight for server in self.real_servers if not server.backup])


@final
class SyncSpec(Struct, frozen=True, omit_defaults=True):
    """``lvs_sync_daemon``: connection sync by the kernel."""

    daemon: SyncDaemon
    """Its settings; the direction is chosen at its start."""
    follows: str = ""
    """Name of the VRRP instance whose state it follows; empty to run both directions."""
    implied: bool = False
    """Whether it runs because ``state_sync`` must keep connections through DR or TUN."""


@final
class DirectorSpec(Struct, frozen=True, omit_defaults=True):
    """The complete configuration of the IPVS process."""

    router_id: str = ""
    virtual_servers: tuple[VirtualServerSpec, ...] = ()
    pools: tuple[PoolSpec, ...] = ()
    manage_sysctls: bool = True
    """Set the sysctls that FULLNAT needs; otherwise only report them."""
    sysctls: tuple[tuple[str, int], ...] = ()
    """Settings to write below ``net/ipv4/vs`` (``ipvs_sysctls``): name and value."""
    timeouts: Timeouts = Timeouts()
    """Timeouts of connections (``lvs_timeouts``); 0 keeps the kernel's."""
    syn_flood_rate: int = 1000
    """SYNs per second without a handshake above which a flood is reported."""
    syn_proxy_xdp: XdpMode = XdpMode.GENERIC
    sync: SyncSpec | None = None
    state_sync: StateSyncSpec | None = None
    moving: tuple[Address, ...] = ()
    """With ``state_sync``, the addresses that VRRP moves to the peer."""
    expires_templates: bool = False
    """Whether persistent clients must leave servers with weight 0, because some are backups."""
    shares_orders: bool = False
    keep_on_stop: bool = False
    """Leave services, LIPs, VIPs and rulesets in the kernel at a clean stop."""
    fifos: tuple[Fifo, ...] = ()
    """Pipes that get a line for each transition of real and virtual servers."""
    mail: MailSpec = MailSpec()
    init_notifies: bool = False
    """``rs_init_notifies``: also notify about real servers that are up from the start."""
    notify_timeout: float = NOTIFY_TIMEOUT
    """Seconds that a notify script may run; 0 for no limit."""
    script_security: bool = False
    """``enable_script_security``: root runs no script that another user could change."""
    tracked: tuple[tuple[str, tuple[str, ...]], ...] = ()
    """Each entry of ``track_virtual_server``, with the names of its virtual servers."""
    address_lists: dict[str, Networks] = {}
    """The lists that the access rules name."""
    unread_lists: tuple[str, ...] = ()
    """The lists whose files were unusable at startup; the IPVS process substitutes saved copies."""
    empty: tuple[str, ...] = ()
    """The names of the virtual servers that the file has without any server."""
    list_files: dict[str, ListFile] = {}
    """The files of the lists that have one."""
    peers: tuple[Address, ...] = ()
    """The addresses of the directors, as far as the file has them; they are never refused."""
