"""The configuration of the router role: plain data, without positions in the file.

:mod:`lvskeeper.daemon.compile.router` makes it from the configuration model. The supervisor sends
it to the role as JSON. Times are in seconds.
"""

from enum import Enum
from typing import final

from msgspec import Struct, field

from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.resources.spec import ResourceSpec
from lvskeeper.core.vrrp.links.spec import WatchSpec
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.tracking.trackers import ProcessSpec, ScriptSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule
from lvskeeper.core.vrrp.wire.packet import LOCAL_TTL
from lvskeeper.core.vrrp.wire.validate import Rules
from lvskeeper.daemon.specs.common import NOTIFY_TIMEOUT, Fifo, MailSpec, ProcessClass, Script
from lvskeeper.units import NO_ADDRESS, Address


@final
class VmacKind(Enum):
    """Type of the virtual device of an instance."""

    MACVLAN = "macvlan"
    IPVLAN = "ipvlan"


@final
class VmacSpec(Struct, frozen=True):
    """``use_vmac`` and ``use_ipvlan``: a device for the instance alone, on its interface."""

    name: str
    kind: VmacKind = VmacKind.MACVLAN
    mac: bytes = b""
    """6 bytes, ``00:00:5e:00:01:VRID`` or ``…:02:VRID``; empty for an ipvlan, which has none."""
    mode: str = "private"
    """Macvlan: always private. Ipvlan: ``bridge``, ``private`` or ``vepa``."""
    address: Address = NO_ADDRESS
    """Source address of an ipvlan, if the configuration names one."""
    prefix: int = 0
    xmit_base: bool = False
    """Send and receive adverts on the interface below (``vmac_xmit_base``, unicast)."""


@final
class Notifies(Struct, frozen=True):
    """Scripts that run on transitions."""

    master: Script | None = None
    backup: Script | None = None
    fault: Script | None = None
    stop: Script | None = None
    deleted: Script | None = None
    """Runs when a reload removes the instance. Without it keepalived runs the script for FAULT."""
    any: Script | None = None
    """``notify``: gets ``INSTANCE|GROUP NAME STATE PRIORITY`` as further arguments."""
    lower_heard: Script | None = None
    """``notify_master_rx_lower_pri``."""
    priority_changes: bool = False
    """``notify_priority_changes``: FIFO lines for changes of the effective priority."""
    mail: bool = False
    """``smtp_alert``."""


@final
class InstanceConfig(Struct, frozen=True):
    """One VRRP instance with everything that the router role does for it.

    ``spec.source`` is the source address from the configuration. If that names none, the instance
    uses the first address of its interface.
    """

    spec: InstanceSpec
    rules: Rules
    """What received packets must look like; includes the authentication of sent ones."""
    group: Address = NO_ADDRESS
    """Multicast group; empty for the one of RFC 5798."""
    ttl: int = LOCAL_TTL
    """``unicast_ttl``."""
    skip_addresses: bool = False
    """``skip_check_adv_addr``."""
    addresses: tuple[HeldAddress, ...] = ()
    """VIPs, then excluded VIPs, in their order. VIPs on the VMAC have it as their device."""
    routes: tuple[Route, ...] = ()
    policies: tuple[Rule, ...] = ()
    vmac: VmacSpec | None = None
    address_vmacs: tuple[tuple[str, VmacSpec], ...] = ()
    """``use_vmac_addr``: VMACs on other interfaces, each with the name of that interface."""
    accept: bool = True
    """False (``no_accept``): a master that does not own its addresses answers only ND on them."""
    track_primary: bool = True
    """The instance's own interface must be up (not ``dont_track_primary``)."""
    no_peer_fault: bool = False
    """``unicast_fault_no_peer`` with no peer: the instance stays in FAULT."""
    promote_secondaries: bool = False
    extra_refresh: float = 0.0
    """``garp_extra_if``: seconds between announcements of a master on interfaces that have its
    addresses but send no adverts, so that switches keep its MAC there; 0 for never."""
    notifies: Notifies = field(default_factory=Notifies)

    @property
    def drops_packets(self) -> bool:
        """Whether no packet for its addresses reaches a program; their owner accepts them all."""
        return not self.accept and not self.spec.owner

    @property
    def virtual_macs(self) -> frozenset[str]:
        """The devices whose MAC address the peers have too; an ipvlan has the machine's own."""
        devices = (self.vmac, *(vmac for _, vmac in self.address_vmacs))
        return frozenset(vmac.name for vmac in devices if vmac and vmac.mac)

    @property
    def other_links(self) -> dict[str, str]:
        """The other devices that its addresses and routes need, each with the link to monitor.

        For a virtual device that is the interface below it, which supplies its carrier.
        """
        own = {"", self.spec.key.interface, self.vmac.name if self.vmac else ""}
        below = {vmac.name: lower for lower, vmac in self.address_vmacs}
        needed = {held.device for held in self.addresses if held.watched}
        needed |= {route.device for route in self.routes if route.watched}
        return {device: below.get(device, device) for device in needed - own}


@final
class GroupConfig(Struct, frozen=True):
    """One sync group with its notify scripts."""

    spec: GroupSpec
    notifies: Notifies = field(default_factory=Notifies)


@final
class TrackedScript(Struct, frozen=True):
    """A ``vrrp_script``."""

    name: str
    script: Script
    spec: ScriptSpec
    secure: bool = False
    """``enable_script_security``: root does not run it if another user could change it."""


@final
class TrackedCheck(Struct, frozen=True):
    """A ``vrrp_check``."""

    name: str
    probes: tuple[CheckSpec, ...]
    spec: ScriptSpec


@final
class ResourceConfig(Struct, frozen=True):
    """A ``vrrp_resource``."""

    spec: ResourceSpec
    holder: InstanceKey
    """The instance that it follows; the same one for all resources of a sync group."""
    start: Script
    check: Script | None = None
    stop: Script | None = None
    vrrp_check: TrackedCheck | None = None
    """In place of *check*."""


@final
class TrackedFile(Struct, frozen=True):
    """A ``track_file``: the integer in a file."""

    name: str
    path: str
    initial: int | None = None
    """``init_file``: what to write if the file does not exist."""
    overwrite: bool = False
    """Write *initial* even if the file exists."""
    mode: int | None = None
    """The mode of a file that is created; ``None`` leaves it to the daemon's umask."""


@final
class ArgumentMatch(Enum):
    """How the arguments of a process are compared."""

    EXACT = "exact"
    INITIAL = "initial"
    """The last compared argument may be longer, and more arguments may follow."""
    PARTIAL = "partial"
    """More arguments may follow."""


@final
class TrackedProcess(Struct, frozen=True):
    """A ``vrrp_track_process``: how many processes with a name run."""

    name: str
    process: str
    """Path, or file name."""
    arguments: tuple[str, ...] | None = None
    """``None`` for any."""
    match: ArgumentMatch = ArgumentMatch.EXACT
    full_command: bool = False
    """Compare the path in ``argv[0]`` instead of the kernel's short name."""
    spec: ProcessSpec = field(default_factory=ProcessSpec)


@final
class WatchConfig(Struct, frozen=True):
    """``watch_links``."""

    spec: WatchSpec
    token_file: str
    port: int
    peers: tuple[Address, ...]
    """Where heartbeats go by UDP: the other nodes, and the unicast peers."""
    address: Address = NO_ADDRESS
    """The address of this node."""


@final
class RouterSpec(Struct, frozen=True):
    """The complete configuration of the router role."""

    router_id: str = ""
    instances: tuple[InstanceConfig, ...] = ()
    lips: tuple[tuple[str, tuple[Address, ...]], ...] = ()
    """By instance: the LIPs that the file does not place, and that the router may add to it."""
    fixed_lips: tuple[tuple[Address, str], ...] = ()
    """The LIPs that the IPVS process adds, with their devices; a reload may let them follow."""
    groups: tuple[GroupConfig, ...] = ()
    scripts: tuple[TrackedScript, ...] = ()
    checks: tuple[TrackedCheck, ...] = ()
    files: tuple[TrackedFile, ...] = ()
    processes: tuple[TrackedProcess, ...] = ()
    bfd_sessions: tuple[str, ...] = ()
    """The names of the ``bfd_instance`` blocks."""
    link_delays: tuple[tuple[str, float], ...] = ()
    """``interface_up_down_delays``: seconds that an interface must be up before it counts as up."""
    static_addresses: tuple[HeldAddress, ...] = ()
    static_routes: tuple[Route, ...] = ()
    static_policies: tuple[Rule, ...] = ()
    table_name: str = ""
    """``nftables``."""
    fence: float = 0.0
    """``vrrp_fence``: lifetime of VIPs in the kernel unless they are refreshed; 0 for unlimited."""
    director_timeout: float = 0.0
    """Seconds without a sign of the IPVS process until all instances go to FAULT; 0 for never."""
    startup_delay: float = 0.0
    """``vrrp_startup_delay``."""
    boot_delay: float = 0.0
    """``vrrp_delay_after_boot``."""
    unknown_vrids: bool = False
    """Report adverts for VRIDs that are not configured here (``log_unknown_vrids``)."""
    fifos: tuple[Fifo, ...] = ()
    states_on_reload: bool = False
    """``fifo_write_vrrp_states_on_reload``."""
    notify_timeout: float = NOTIFY_TIMEOUT
    """Seconds that a notify script may run; 0 for no limit."""
    script_security: bool = False
    """``enable_script_security``: root runs no script that another user could change."""
    mail: MailSpec = field(default_factory=MailSpec)
    scheduling: ProcessClass = field(default_factory=ProcessClass)
    sync_instance: str = ""
    """Name of the instance whose state the IPVS sync daemon follows."""
    hold: float = 0.0
    """``state_sync``: seconds after a take-over during which packets without connection wait."""
    needs_connections: bool = False
    needs_orders: bool = False
    """Whether a backup needs its master's connections, and its orders, before it preempts."""
    has_virtual_servers: bool = False
    watch: WatchConfig | None = None
    resources: tuple[ResourceConfig, ...] = ()
    stop_time: float = 0.0
    """Seconds that a stop of the router gives the resources."""
