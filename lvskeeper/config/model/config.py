"""The configuration as validated values. Field names are keywords; ``None`` means not set.

:mod:`lvskeeper.daemon.compile.director` applies inherited values and defaults of checks.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Final, Literal, final

from msgspec import field

from lvskeeper.config.model.base import Command, Model, ScriptDefaults, ScriptUser
from lvskeeper.config.model.checks import Ssl
from lvskeeper.config.model.rules import Broken, Refusal
from lvskeeper.core.access.spec import ListFile, Networks
from lvskeeper.core.ipvs.departures import DRAIN_TIMEOUT
from lvskeeper.keepalived_rules import UMASK, KeepalivedRules
from lvskeeper.units import NO_ADDRESS, Address, format_endpoint

if TYPE_CHECKING:
    from lvskeeper.config.model.checks import AnyCheck
    from lvskeeper.config.model.vrrp_config import VrrpConfig
else:
    AnyCheck = VrrpConfig = object  # values that are validated already


class Protection(Model, frozen=True):
    """Options of ``syn_proxy`` and the defences; for ``None``, ``global_defs`` applies."""

    syn_proxy_mss: int | Literal["auto"] | None = None
    syn_proxy_wscale: int | Literal["auto"] | None = None
    syn_proxy_timestamp: bool | None = None
    syn_proxy_sack: bool | None = None
    defence_tcp_drop: Literal["no", "yes", "vip"] | None = None
    defence_udp_drop: bool | None = None
    defence_frag_drop: bool | None = None


@final
class GlobalDefs(Protection, frozen=True):
    """Settings for the whole director."""

    router_id: str = ""
    script_user: ScriptUser = field(default_factory=ScriptUser)
    notify_timeout: float | None = None
    umask: int = UMASK
    lvs_manage_sysctls: bool = True
    lvs_keep_on_stop: bool = False
    announce_stop_delay: float = 5.0
    syn_flood_rate: int = 1000
    syn_proxy_xdp: Literal["no", "generic", "driver"] = "generic"
    ipvs_sysctls: dict[str, int] = field(default_factory=dict)
    lvs_timeouts: dict[str, int] = field(default_factory=dict)
    startup_script: Command | None = None
    startup_script_timeout: int = 10
    shutdown_script: Command | None = None
    shutdown_script_timeout: int = 10
    control_socket: tuple[int, str] | None = None
    """Octal mode and group."""
    web_listen: tuple[str, int] | None = None
    web_allow: tuple[tuple[str, ...], ...] = ()
    web_certificate: str = ""
    web_key: str = ""
    warnings_off: tuple[tuple[str, ...], ...] = ()
    include_checks: tuple[tuple[str, ...], ...] = ()
    compat: Literal["keepalived"] | None = None
    nftables: str = ""
    data_use_instance: bool = False
    state_dump_file: str = ""
    stats_dump_file: str = ""
    json_dump_file: str = ""
    enable_snmp_vrrp: bool = False
    enable_snmp_checker: bool = False
    enable_snmp_rfc: bool = False
    enable_snmp_rfcv2: bool = False
    enable_snmp_rfcv3: bool = False
    enable_traps: bool = False
    snmp_socket: str = ""

    @property
    def enables_snmp(self) -> bool:
        """Whether any MIB is enabled."""
        own = self.enable_snmp_vrrp or self.enable_snmp_checker
        return own or self.enable_snmp_rfc or self.enable_snmp_rfcv2 or self.enable_snmp_rfcv3


@final
class LocalAddress(Model, frozen=True):
    """*count* consecutive local addresses, beginning with *address*."""

    address: Address
    count: int = 1
    device: str = ""


@final
class LocalAddressGroup(Model, frozen=True):
    """A pool of local addresses."""

    name: str
    addresses: tuple[LocalAddress, ...] = ()


@final
class GroupMember(Model, frozen=True):
    """*count* services at consecutive addresses, beginning with *address*; or a fwmark."""

    address: Address = NO_ADDRESS
    count: int = 1
    port: int = 0
    fwmark: int = 0
    ip_family: Literal["inet", "inet6"] | None = None


@final
class VirtualServerGroup(Model, frozen=True):
    """Services that share their real servers."""

    name: str
    members: tuple[GroupMember, ...] = ()


@final
class Forwarding(Model, frozen=True):
    """Forwarding method with the options of TUN."""

    method: Literal["NAT", "DR", "TUN", "FNAT"] = "NAT"
    type: Literal["ipip", "gue", "gre"] = "ipip"
    port: int = 0
    csum: Literal["nocsum", "csum", "remcsum"] = "nocsum"


@final
class ServerSettings(Model, frozen=True):
    """The block of a ``real_server``; the virtual server provides values that are ``None``."""

    weight: int | None = None
    lvs_method: Forwarding | None = None
    uthreshold: int = 0
    lthreshold: int = 0
    inhibit_on_failure: bool | None = None
    on_server_down: float | Literal["keep"] | None = None
    notify_up: Command | None = None
    notify_down: Command | None = None
    alpha: bool | None = None
    retry: int | None = None
    delay_before_retry: float | None = None
    warmup: float | None = None
    connect_timeout: float | None = None
    delay_loop: float | None = None
    flap_damping: tuple[int, float] | None = None
    virtualhost: str | None = None
    smtp_alert: bool | None = None
    toa: int | None = None
    """Kind of the TCP option for IPv6, 0 for none."""
    proxy_protocol: bool | None = None
    snmp_name: str = ""
    checks: tuple[AnyCheck, ...] = ()

    def broken(self) -> tuple[Broken, ...]:
        """Return the rules that its keywords break."""
        if self.lthreshold <= self.uthreshold:
            return ()
        message = f"lthreshold {self.lthreshold} is above uthreshold {self.uthreshold}"
        return (Broken("THRESHOLDS", ("lthreshold",), message, logged=True),)


@final
class RealServer(Model, frozen=True):
    """``real_server``."""

    address: Address
    port: int = 0
    settings: ServerSettings = field(default_factory=ServerSettings)
    """Real servers with equal lines in their blocks share this object."""
    backup: bool = False
    """``backup_real_server``."""


@final
class SorryServer(Model, frozen=True):
    """``sorry_server``."""

    address: Address
    port: int = 0


@final
class SynRate(Model, frozen=True):
    """``syn_proxy above N/s``."""

    above: int


@final
class VirtualServer(Protection, frozen=True, dict=True):
    """``virtual_server`` with either an address, a fwmark or a group."""

    address: Address = NO_ADDRESS
    port: int = 0
    fwmark: int = 0
    group: str = ""

    given_protocol: Literal["TCP", "UDP", "SCTP"] | None = None
    lb_algo: str = "wlc"
    lb_kind: Forwarding = field(default_factory=Forwarding)
    laddr_group_name: str = ""
    laddr_ports: tuple[int, int] | None = None
    toa: int = 0
    """Kind of the TCP option for IPv6, 0 for none."""
    proxy_protocol: bool = False
    fast_path: bool = False
    syn_proxy: bool | Literal["always"] | SynRate = False
    ops: bool = False
    sh_port: bool = False
    sh_fallback: bool = False
    mh_port: bool = False
    mh_fallback: bool = False
    flag_1: bool = False
    flag_2: bool = False
    ip_family: Literal["inet", "inet6"] | None = None
    persistence_timeout: int | None = None
    persistence_granularity: int | None = None
    persistence_engine: Literal["sip"] | None = None
    est_timeout: int | None = None
    delay_loop: float | None = None
    retry: int | None = None
    delay_before_retry: float | None = None
    warmup: float | None = None
    connect_timeout: float | None = None
    flap_damping: tuple[int, float] | None = None
    inhibit_on_failure: bool = False
    virtualhost: str | None = None
    alpha: bool | None = None
    omega: bool = False
    quorum: int = 1
    hysteresis: int = 0
    failover_threshold: int = 100
    failover_up: Command | None = None
    failover_down: Command | None = None
    quorum_up: Command | None = None
    quorum_down: Command | None = None
    weight: int = 1
    sorry_server: SorryServer | None = None
    sorry_server_inhibit: bool = False
    sorry_server_lvs_method: Forwarding | None = None
    check_vip: bool | None = None
    slow_start: float = 0.0
    redispatch: bool | None = None
    on_server_down: float | Literal["keep"] | None = None
    """Seconds until the clients of a failed server are reset."""
    drain_timeout: float = DRAIN_TIMEOUT
    ha_suspend: bool = False
    smtp_alert: bool | None = None
    vip_bind_dev: str | None = None
    announce: bool = False
    allow: tuple[str, ...] = ()
    """Names in :attr:`Config.address_lists`; ``deny`` and ``no_track`` have such names too."""
    deny: tuple[str, ...] = ()
    no_track: tuple[str, ...] = ()
    client_connections: int = 0
    client_rate: tuple[int, str] | None = None
    client_refusal: Literal["reject", "drop"] = "reject"
    snmp_name: str = ""
    real_servers: tuple[RealServer, ...] = ()

    def sends_header(self, settings: ServerSettings) -> bool:
        """Return whether a real server with *settings* gets headers of the PROXY protocol."""
        return self.proxy_protocol if settings.proxy_protocol is None else settings.proxy_protocol

    def members_in(self, groups: Mapping[str, VirtualServerGroup]) -> tuple[GroupMember, ...]:
        """Return its address or fwmark, or the members of its group in *groups*."""
        if self.group:
            return groups[self.group].members
        return (GroupMember(address=self.address, port=self.port, fwmark=self.fwmark),)

    def redispatch_obstacle(self, members: Iterable[GroupMember]) -> str:
        """Return why ``redispatch`` cannot work with these *members*; empty if it can."""
        if self.protocol != "TCP":
            return f"it needs TCP, not {self.protocol}"
        if self.persistent:
            return "with persistence, IPVS keeps a client on its server"
        if not all(member.address and member.port for member in members):
            return "it needs an address and a port, which a fwmark or port 0 lacks"
        if sum(not real.backup for real in self.real_servers) < 2:
            return "it needs two real servers"
        if self.announce and "NAT" in self.methods:
            return "with NAT and `announce`, answers may return through another director"
        return ""

    def reset_after(self, settings: ServerSettings) -> float | None:
        """Return when the clients of a failed server with *settings* are reset, if written."""
        given = self._on_server_down(settings)
        return None if given == "keep" else given

    def keeps_clients(self, settings: ServerSettings) -> bool:
        """Return whether the clients of a failed server with *settings* must not be reset."""
        return self._on_server_down(settings) == "keep"

    def _on_server_down(self, settings: ServerSettings) -> float | Literal["keep"] | None:
        return self.on_server_down if settings.on_server_down is None else settings.on_server_down

    @property
    def protocol(self) -> Literal["TCP", "UDP", "SCTP"]:
        """The transport protocol."""
        return self.given_protocol or "TCP"

    @property
    def tracked_as(self) -> str:
        """Its name in ``track_virtual_server``."""
        return service_name(self.address, self.port, self.fwmark, self.group)

    @property
    def persistent(self) -> bool:
        """Whether clients keep their server; also true with a granularity or an engine."""
        given = (
            self.persistence_timeout,
            self.persistence_granularity,
            self.persistence_engine,
        )
        return any(value is not None for value in given)

    @cached_property
    def settings(self) -> Collection[ServerSettings]:
        """The different settings of its real servers."""
        every = [real.settings for real in self.real_servers]
        if every and every.count(every[0]) == len(every):
            return every[:1]  # the usual case
        return {id(settings): settings for settings in every}.values()

    @cached_property
    def methods(self) -> frozenset[str]:
        """The forwarding methods of its real servers."""
        given = [settings.lvs_method for settings in self.settings]
        found = {kind.method for kind in given if kind}
        if not all(given) or not given:
            found.add(self.lb_kind.method)
        if self.sorry_server:
            found.add((self.sorry_server_lvs_method or self.lb_kind).method)
        return frozenset(found)

    def broken(self) -> tuple[Broken, ...]:
        """Return the rules that its keywords break."""
        if not self.ops or "FNAT" not in self.methods:
            return ()
        message = "one-packet scheduling (ops) does not work with FNAT"
        hint = "Remove ops, because the replies of the real servers would be lost."
        return (Broken("FNAT_OPS", ("ops",), message, hint, 0),)


WEIGHING: Final = frozenset({"wrr", "wlc", "sed", "nq"})
"""Schedulers that share load by weight, and allow a weight to change without moving clients."""
KEEP_ADDRESS: Final = frozenset({"DR", "TUN"})
"""The methods with which packets reach real servers at the virtual address."""


def family_of(server: VirtualServer, member: GroupMember) -> int:
    """Return the address family of a member, as an address length.

    For a fwmark, the member or the virtual server sets it; otherwise the real servers do.
    """
    if member.address:
        return len(member.address)
    named = member.ip_family or server.ip_family
    if named:
        return 4 if named == "inet" else 16
    return len(server.real_servers[0].address) if server.real_servers else 4


def label_of(server: VirtualServer, members: Sequence[GroupMember]) -> str:
    """Return the label of a virtual server that uses a group."""
    # A group can be served with several protocols, and a group of fwmarks with both families: the
    # label must distinguish them.
    suffix = "" if server.protocol == "TCP" else f" {server.protocol.lower()}"
    family = " inet6" if family_of(server, members[0]) == 16 else ""
    return f"group {server.group}{suffix}{family}"


def crosses_families(server: VirtualServer) -> bool:
    """Return whether a tunnel of *server* leads to the other address family."""
    return bool(server.address) and any(
        len(real.address) != len(server.address) for real in server.real_servers
    )


@final
class StateSync(Model, frozen=True):
    """``state_sync``."""

    interface: str = ""
    address: Address | None = None
    peer: Address | None = None
    multicast: Address | None = None
    port: int = 3780
    follows: str = ""
    external: bool = False
    socket: str | None = None
    hold: float = 3.0
    copy_after: float = 0.0

    def broken(self) -> Iterator[Broken]:
        """Return the broken rules of the link; an external conntrackd configures its own link."""
        if self.external:
            return
        lacking = [name for name in ("interface", "address") if not getattr(self, name)]
        if not (self.peer or self.multicast):
            lacking.append("peer")
        if lacking:
            needed = " and ".join(lacking)
            yield Broken("STATE_SYNC", (), f"state_sync needs {needed}", f"Add {needed}.", 0)
        if self.peer and self.multicast:
            message = "peer and multicast cannot be used together"
            yield Broken("STATE_SYNC", ("multicast",), message, "Remove one of them.", 0)
        if self.peer and self.peer == self.address:
            message = "peer is this director's own address, not that of the other one"
            yield Broken("STATE_SYNC", ("peer",), message, "Set the address of the other one.")
        for name, other in (("peer", self.peer), ("multicast", self.multicast)):
            if other and self.address and len(other) != len(self.address):
                message = f"{name} and address have different address families"
                yield Broken("STATE_SYNC", (name,), message, "Use IPv4 for both, or IPv6.")


@final
class ClusterNode(Model, frozen=True):
    """A node of a cluster."""

    name: str
    number: int
    address: Address | None = None


@final
class Cluster(Model, frozen=True):
    """``cluster``. Without :attr:`token_file`, the nodes do not ask one another."""

    nodes: tuple[ClusterNode, ...] = ()
    port: int = 7443
    token_file: str = ""
    certificate: str = ""
    key: str = ""
    ca: str = ""
    share_orders: bool = False
    watch_links: bool = False


@final
class Config(Model, frozen=True):
    """A whole configuration."""

    global_defs: GlobalDefs = field(default_factory=GlobalDefs)
    local_address_groups: tuple[LocalAddressGroup, ...] = ()
    virtual_server_groups: tuple[VirtualServerGroup, ...] = ()
    virtual_servers: tuple[VirtualServer, ...] = ()
    address_lists: dict[str, Networks] = field(default_factory=dict)
    """The clients on each line with ``allow``, ``deny`` or ``no_track``, by its text."""
    unread_lists: tuple[str, ...] = ()
    """The lists that are empty because the daemon's start could not use their files."""
    list_files: dict[str, ListFile] = field(default_factory=dict)
    """The files of the lists that have one."""
    vrrp: VrrpConfig | None = None
    state_sync: StateSync | None = None
    cluster: Cluster | None = None
    ssl: Ssl = field(default_factory=Ssl)
    net_namespace: str = ""
    net_namespace_ipvs: str | None = None
    """Empty: the namespace of the machine's first process."""
    instance: str = ""
    use_pid_dir: bool | str = False
    as_keepalived: bool = False
    """Whether the daemon runs under the name keepalived."""

    @property
    def script_defaults(self) -> ScriptDefaults:
        """The user of scripts, and keepalived's rules under its name."""
        defs, rules = self.global_defs, None
        if self.as_keepalived:
            given = self.vrrp.globals if self.vrrp else None
            rules = KeepalivedRules(
                defs.umask,
                supplementary_groups=bool(given and given.set_supplementary_groups),
                keeps_links=bool(given and given.use_symlink_paths),
            )
        return ScriptDefaults(defs.script_user.user, defs.script_user.group, rules)

    def broken(self) -> Iterator[Refusal]:
        """Yield the broken rules of the virtual servers and of ``state_sync``."""
        for number, server in enumerate(self.virtual_servers):
            for rule in server.broken():
                yield ("virtual_servers", number, *rule.field), rule
        if self.state_sync is not None:
            for rule in self.state_sync.broken():
                yield ("state_sync", *rule.field), rule

    @property
    def served(self) -> tuple[VirtualServer, ...]:
        """The virtual servers that have a server; as in keepalived, others are ignored."""
        return tuple(
            server for server in self.virtual_servers if server.real_servers or server.sorry_server
        )

    @property
    def manages_templates(self) -> bool:
        """Whether the file leaves ``expire_quiescent_template`` to the daemon."""
        defs = self.global_defs
        return defs.lvs_manage_sysctls and "expire_quiescent_template" not in defs.ipvs_sysctls

    @property
    def expires_templates(self) -> bool:
        """Whether the daemon sets ``expire_quiescent_template``, so that clients leave backups."""
        return self.manages_templates and any(
            server.persistent and any(real.backup for real in server.real_servers)
            for server in self.virtual_servers
        )

    @property
    def moving_addresses(self) -> set[Address]:
        """The addresses that a director has only while it is master of their VRRP instance."""
        instances = self.vrrp.instances if self.vrrp else ()
        return {entry.address for instance in instances for entry in instance.held}

    @property
    def may_split(self) -> bool:
        """Whether a director can lose one VRRP instance and keep another."""
        instances, groups = (self.vrrp.instances, self.vrrp.groups) if self.vrrp else ((), ())
        names = {instance.name for instance in instances}
        return len(names) > 1 and not any(names <= set(group.group) for group in groups)

    @property
    def copy_delay(self) -> float:
        """The ``copy_after`` that is in effect.

        The peer does not know the ports that source NAT gave to short connections, so a director
        must delete their entries when its addresses move. It does that only as a backup.
        """
        if self.state_sync is None or self.may_split:
            return 0.0
        has_vrrp = self.vrrp and self.vrrp.instances
        has_lips = any("FNAT" in server.methods and not server.announce for server in self.served)
        return self.state_sync.copy_after if has_vrrp or not has_lips else 0.0

    @property
    def empty(self) -> bool:
        """Whether there is nothing to serve; a daemon would then remove all its services."""
        return not self.virtual_servers and (
            self.vrrp is None
            or (
                self.vrrp.idle
                and not self.vrrp.bfd_instances
                and self.vrrp.globals.lvs_sync_daemon is None
            )
        )


def service_name(
    address: Address = NO_ADDRESS, port: int = 0, fwmark: int = 0, group: str = ""
) -> str:
    """Return one name for all virtual servers whose blocks begin with these values."""
    if group:
        return f"group {group}"
    return f"fwmark {fwmark}" if fwmark else format_endpoint(address, port)
