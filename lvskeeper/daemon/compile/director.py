"""Compiles the spec of the IPVS process: expands groups and resolves inheritance.

The model must have passed the lint. A fault that lint would have refused raises ``KeyError``.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final, Literal, final
from zlib import crc32

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.config.builder.last_load import LastLoad
from lvskeeper.config.every_node import HASHING
from lvskeeper.config.following_lips import following_lips
from lvskeeper.config.keywords.state_sync import SOCKET
from lvskeeper.config.model.config import (
    KEEP_ADDRESS,
    WEIGHING,
    Config,
    Forwarding,
    GlobalDefs,
    GroupMember,
    LocalAddressGroup,
    RealServer,
    SynRate,
    VirtualServer,
    crosses_families,
    family_of,
    label_of,
)
from lvskeeper.config.model.vrrp_config import VrrpConfig, VrrpGlobals
from lvskeeper.config.values.numbers import expand
from lvskeeper.core.health import spec as health
from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState, Timeouts
from lvskeeper.core.ipvs.types import (
    NO_FLAGS,
    TRANSLATING,
    Family,
    Forward,
    Protocol,
    ServiceFlag,
    ServiceKey,
    TunnelType,
)
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.compile.access import compile_access, peers_of
from lvskeeper.daemon.compile.checks import Common, compile_check, first
from lvskeeper.daemon.compile.joined_servers import join_servers
from lvskeeper.daemon.compile.notify import director_fifos, mail, notify_timeout, script
from lvskeeper.daemon.notify.server_text import service_label
from lvskeeper.daemon.specs.director import (
    PLAIN_TUNNEL,
    DefenceSpec,
    DirectorSpec,
    LocalAddressSpec,
    PoolSpec,
    RealServerSpec,
    SyncSpec,
    SynProxySpec,
    TcpDefence,
    TunnelSpec,
    VirtualServerSpec,
    XdpMode,
)
from lvskeeper.daemon.specs.director_message import Addresses, DirectorMessage
from lvskeeper.daemon.specs.empty_pool import EmptyPool
from lvskeeper.units import NO_ADDRESS, Address

PERSISTENCE_TIMEOUT: Final = 360
"""Seconds. Persistence timeout if the configuration sets a granularity but no timeout."""

FORWARD: Final = {
    "NAT": Forward.NAT,
    "DR": Forward.DR,
    "TUN": Forward.TUN,
    "FNAT": Forward.FULLNAT,
}
MAX_SYNC_ID: Final = 255
ANNOUNCE_DEVICE: Final = "lo"
"""The loopback, because it never goes down and every kernel has it, unlike the dummy module."""
_TUNNEL: Final = {"ipip": TunnelType.IPIP, "gue": TunnelType.GUE, "gre": TunnelType.GRE}
_CHECKSUM: Final = {"nocsum": 0, "csum": 1, "remcsum": 2}
"""``TUNNEL_ENCAP_FLAG_*`` of the kernel."""


@final
class LastCompilation(Struct):
    """What a compilation leaves for the next one in the same process."""

    load: LastLoad = field(default_factory=LastLoad)
    specs: dict[tuple[int, int], tuple[VirtualServer, VirtualServerSpec, Addresses]] = field(
        default_factory=dict
    )
    """The compiled specs, by the ``id`` of the virtual server and its position in its group."""
    context: object = None
    """What these specs depend on besides the virtual server."""


def compile_director(config: Config) -> DirectorSpec:
    """Return the IPVS process's spec for *config*; see :func:`compile_message`."""
    return compile_message(config).expand()


def compile_message(config: Config, last: LastCompilation | None = None) -> DirectorMessage:
    """Return the spec for *config*; virtual servers of *last* are not compiled again.

    Raises ``ValueError`` if two virtual servers would have the same name, because the name
    identifies their health state. Lint refuses the configurations that would cause this.
    """
    groups = {group.name: group for group in config.virtual_server_groups}
    defs = config.global_defs
    files = {file.name: file for file in config.vrrp.files} if config.vrrp else {}
    settings = config.vrrp.globals if config.vrrp else VrrpGlobals()
    secure = settings.enable_script_security
    mails = settings.smtp_alert_checker
    if mails is None:
        mails = settings.smtp_alert
    common = Common(config.script_defaults, secure, config.ssl, files, mails)
    last = last or LastCompilation()
    context = (groups, defs, common)
    known = last.specs if last.context == context else {}
    last.specs, last.context = {}, context
    made: dict[VirtualServer, VirtualServerSpec] = {}
    for server, position in zip(config.served, _places(config.served), strict=True):
        key = id(server), position
        if key in known:
            last.specs[key] = known[key]
            continue
        members = server.members_in(groups)
        alike, addresses = _split(join_servers(server))
        if alike not in made:
            made[alike] = _virtual_server(alike, members, defs, common)
        last.specs[key] = server, _named(made[alike], server, members, position), addresses
    virtual_servers = tuple(spec for _, spec, _ in last.specs.values())
    if config.cluster is not None:
        virtual_servers = tuple(
            replace(virtual, ordered=virtual.scheduler in HASHING) for virtual in virtual_servers
        )
    names = [virtual.name for virtual in virtual_servers]
    if len(set(names)) != len(names):
        twice = {name for name in names if names.count(name) > 1}
        raise ValueError(f"two virtual servers are both called {', '.join(sorted(twice))}")
    moving = config.moving_addresses
    moving_lips = moving.union(following_lips(config))
    spec = DirectorSpec(
        router_id=defs.router_id,
        virtual_servers=virtual_servers,
        pools=tuple(_pool(group, moving_lips) for group in config.local_address_groups),
        manage_sysctls=defs.lvs_manage_sysctls,
        sysctls=tuple(defs.ipvs_sysctls.items()),
        timeouts=_timeouts(defs.lvs_timeouts),
        syn_flood_rate=defs.syn_flood_rate,
        syn_proxy_xdp=XdpMode(defs.syn_proxy_xdp),
        sync=(_sync(config.vrrp) if config.vrrp else None) or _implied_sync(config),
        state_sync=_state_sync(config),
        moving=tuple(sorted(moving)) if config.state_sync else (),
        expires_templates=config.expires_templates,
        shares_orders=config.cluster is not None and config.cluster.share_orders,
        keep_on_stop=defs.lvs_keep_on_stop,
        fifos=tuple(director_fifos(settings, config.script_defaults)),
        mail=mail(settings),
        init_notifies=settings.rs_init_notifies,
        notify_timeout=notify_timeout(config),
        script_security=secure,
        tracked=_tracked(config, names),
        address_lists=config.address_lists,
        unread_lists=config.unread_lists,
        empty=tuple(pool.name for pool in empty_pools(config)),
        list_files=config.list_files,
        peers=peers_of(config),
    )
    return DirectorMessage(spec, tuple(addresses for *_, addresses in last.specs.values()))


def empty_pools(config: Config) -> Iterator[EmptyPool]:
    """Yield the virtual servers that have no server."""
    groups = {group.name: group for group in config.virtual_server_groups}
    for server in config.virtual_servers:
        if (
            server.real_servers
            or server.sorry_server
            or (server.group and server.group not in groups)
        ):
            continue
        members = server.members_in(groups)
        if keys := tuple(dict.fromkeys(_keys(server, members))):
            yield EmptyPool(label_of(server, members) if server.group else str(keys[0]), keys)


def _tracked(config: Config, names: Sequence[str]) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return the *names* of the virtual servers for each entry of ``track_virtual_server``."""
    found: dict[str, list[str]] = (
        {service: [] for service in config.vrrp.services} if config.vrrp else {}
    )
    if found:
        for server, name in zip(config.served, names, strict=True):
            found.get(server.tracked_as, []).append(name)
    return tuple((entry, tuple(matching)) for entry, matching in found.items())


def _timeouts(given: dict[str, int]) -> Timeouts:
    return Timeouts(given.get("tcp", 0), given.get("tcpfin", 0), given.get("udp", 0))


def _places(servers: Iterable[VirtualServer]) -> Iterator[int]:
    """Yield for each virtual server how many earlier ones serve the same group."""
    seen: dict[str, int] = {}
    for server in servers:
        position = seen.get(server.group, 0)
        seen[server.group] = position + 1
        yield position


def _state_sync(config: Config) -> StateSyncSpec | None:
    given = config.state_sync
    if given is None:
        return None
    cluster = any(server.announce for server in config.served)
    methods = {method for server in config.served for method in server.methods}
    common = StateSyncSpec(
        hold=given.hold,
        copy_after=config.copy_delay,
        tracks=not methods or not methods <= KEEP_ADDRESS,
        direct=not methods.isdisjoint(KEEP_ADDRESS),
        may_split=config.may_split,
        by_vrrp=bool(config.vrrp and config.vrrp.instances) and not cluster,
    )
    if given.external:
        return replace(common, external=True, socket=given.socket or SOCKET)
    return replace(
        common,
        interface=given.interface,
        address=given.address,
        peer=None if given.multicast else given.peer,
        group=given.multicast,
        several=cluster and given.multicast is not None,
        port=given.port,
    )


def _implied_sync(config: Config) -> SyncSpec | None:
    """Return IPVS's sync daemon if ``state_sync`` needs it for connections through DR or TUN."""
    given = config.state_sync
    if given is None or not given.interface:
        return None
    if all(server.methods.isdisjoint(KEEP_ADDRESS) for server in config.served):
        return None
    if any(crosses_families(server) for server in config.served):
        return None  # the kernel cannot sync mixed address families
    # Derive the sync ID from the addresses, so that both peers get the same ID and other pairs on
    # the link most likely get a different one.
    ends = sorted(
        address for address in (given.address, given.peer) if address and not given.multicast
    )
    number = crc32(b"".join(ends or (given.multicast or b"",))) % MAX_SYNC_ID + 1
    return SyncSpec(SyncDaemon(SyncState.MASTER, given.interface, number), implied=True)


def _sync(vrrp: VrrpConfig) -> SyncSpec | None:
    """Return the sync daemon. Its ID is configured, or the VRID of the followed instance."""
    daemon, follows = vrrp.globals.lvs_sync_daemon, vrrp.synced_instance
    followed = next((instance for instance in vrrp.instances if instance.name == follows), None)
    vrid = followed.virtual_router_id if followed else 0
    if daemon is not None:
        sync_id = daemon.id if daemon.id is not None else vrid or 0
        made = SyncDaemon(
            SyncState.MASTER, daemon.interface, sync_id, daemon.maxlen, daemon.group,
            daemon.port, daemon.ttl,
        )  # fmt: skip
        return SyncSpec(made, follows)
    if followed is not None:
        interface = followed.lvs_sync_daemon_interface
        return SyncSpec(SyncDaemon(SyncState.MASTER, interface, vrid or 0), follows)
    return None


def _pool(group: LocalAddressGroup, moving: set[Address]) -> PoolSpec:
    addresses = {
        address: LocalAddressSpec(address, entry.device)
        for entry in group.addresses
        for address in expand(entry.address, entry.count)
    }
    return PoolSpec(group.name, tuple(addresses.values()), not moving.isdisjoint(addresses))


def _keys(server: VirtualServer, members: Iterable[GroupMember]) -> Iterator[ServiceKey]:
    protocol = Protocol[server.protocol]
    for member in members:
        if member.fwmark:
            family = Family.INET if family_of(server, member) == 4 else Family.INET6
            yield ServiceKey(family, Protocol.TCP, fwmark=member.fwmark)
            continue
        for address in expand(member.address, member.count):
            yield ServiceKey(Family.of(address), protocol, address, member.port)


def _split(server: VirtualServer) -> tuple[VirtualServer, Addresses]:
    """Return *server* without addresses, and the addresses of its real servers.

    Each run of consecutive real servers that differ only in their address becomes one real server.
    The result therefore often equals that of other virtual servers, and is compiled only once.
    """
    rows, addresses = [], []
    for (settings, port, backup), row in groupby(
        server.real_servers, attrgetter("settings", "port", "backup")
    ):
        rows.append(RealServer(NO_ADDRESS, port, settings, backup))
        addresses.append(tuple([real.address for real in row]))
    return replace(server, address=NO_ADDRESS, real_servers=tuple(rows)), tuple(addresses)


def _named(
    spec: VirtualServerSpec, server: VirtualServer, members: tuple[GroupMember, ...], position: int
) -> VirtualServerSpec:
    """Return *spec* with what depends on the addresses of *server*."""
    keys = tuple(dict.fromkeys(_keys(server, members)))
    host = max((key.family.host_prefix for key in keys), default=32)
    return replace(
        spec,
        name=label_of(server, members) if server.group else str(keys[0]),
        keys=keys,
        prefix=first(server.persistence_granularity, default=host),
        label=f"[{server.group}]:{position}" if server.group else service_label(keys[0]),
        redispatch=False if server.redispatch_obstacle(members) else server.redispatch,
    )


def _virtual_server(
    server: VirtualServer, members: tuple[GroupMember, ...], defs: GlobalDefs, common: Common
) -> VirtualServerSpec:
    """Return the spec of a *server* without addresses; :func:`_named` adds the rest."""
    real_servers = tuple(
        _real_server(server, real, members, common) for real in server.real_servers
    )
    sorry = _sorry_server(server)
    forwards = {FORWARD[server.lb_kind.method], *(real.forward for real in real_servers)}
    if sorry is not None:
        forwards.add(sorry.forward)
    timeout = server.persistence_timeout or PERSISTENCE_TIMEOUT
    device = server.vip_bind_dev or (ANNOUNCE_DEVICE if server.announce else "")
    return VirtualServerSpec(
        name="",
        keys=(),
        scheduler=server.lb_algo,
        real_servers=real_servers,
        flags=_flags(server),
        persistence=timeout if server.persistent else 0,
        engine=server.persistence_engine or "",
        established=server.est_timeout,
        quorum=health.QuorumSpec(server.quorum, server.hysteresis),
        # Routers must send no client here before the checks have found a real server.
        alpha=server.alpha or server.announce,
        omega=server.omega,
        pool=server.laddr_group_name if Forward.FULLNAT in forwards else "",
        ports=server.laddr_ports if Forward.FULLNAT in forwards else None,
        syn_proxy=_syn_proxy(server, defs) if server.syn_proxy else None,
        defence=_defence(server, members, defs, forwards),
        sorry_server=sorry,
        quorum_up=script(server.quorum_up, common.scripts),
        quorum_down=script(server.quorum_down, common.scripts),
        failover_threshold=server.failover_threshold,
        failover_up=script(server.failover_up, common.scripts),
        failover_down=script(server.failover_down, common.scripts),
        mail=first(server.smtp_alert, common.mails, default=False),
        # If the address is added only with the quorum, checks that wait for it would never start.
        suspends=server.ha_suspend and not device,
        vip_device=device,
        announce=server.announce,
        slow_start=server.slow_start if server.lb_algo in WEIGHING else 0.0,
        access=compile_access(server),
        fast_path=server.fast_path,
        check_vip=server.check_vip,
        keeps_clients=server.on_server_down == "keep",
        drain_timeout=server.drain_timeout,
    )


def _sorry_server(server: VirtualServer) -> RealServerSpec | None:
    if server.sorry_server is None:
        return None
    kind = server.sorry_server_lvs_method or server.lb_kind
    return RealServerSpec(
        server.sorry_server.address,
        server.sorry_server.port,
        FORWARD[kind.method],
        tunnel=_tunnel(kind),
        inhibit_on_failure=server.sorry_server_inhibit,
        toa=server.toa if _carries_toa(server, kind) else 0,
        proxy_protocol=server.proxy_protocol and kind.method not in KEEP_ADDRESS,
    )


def _syn_proxy(server: VirtualServer, defs: GlobalDefs) -> SynProxySpec:
    return SynProxySpec(
        mss=_number(server.syn_proxy_mss, defs.syn_proxy_mss),
        wscale=_number(server.syn_proxy_wscale, defs.syn_proxy_wscale),
        timestamp=first(server.syn_proxy_timestamp, defs.syn_proxy_timestamp, default=True),
        sack=first(server.syn_proxy_sack, defs.syn_proxy_sack, default=True),
        above=_syn_rate(server),
    )


def _syn_rate(server: VirtualServer) -> int | None:
    if isinstance(server.syn_proxy, SynRate):
        return server.syn_proxy.above
    return 0 if server.syn_proxy == "always" else None


def _number(*given: int | Literal["auto"] | None) -> int | None:
    """Return the first value that is set, if it is a number."""
    first = next((value for value in given if value is not None), None)
    return first if isinstance(first, int) else None


def _defence(
    server: VirtualServer, members: Iterable[GroupMember], defs: GlobalDefs, forwards: set[Forward]
) -> DefenceSpec:
    if all(member.fwmark for member in members):
        return DefenceSpec()  # firewall marks have no address to defend
    tcp = TcpDefence(first(server.defence_tcp_drop, defs.defence_tcp_drop, default="no"))
    if not forwards <= TRANSLATING or (tcp is TcpDefence.SERVICE and server.protocol != "TCP"):
        tcp = TcpDefence.NO  # the global default does not fit this virtual server
    return DefenceSpec(
        tcp=tcp,
        udp=first(server.defence_udp_drop, defs.defence_udp_drop, default=False),
        fragments=first(server.defence_frag_drop, defs.defence_frag_drop, default=False),
    )


def _flags(server: VirtualServer) -> ServiceFlag:
    flags = NO_FLAGS
    if server.persistent:
        flags |= ServiceFlag.PERSISTENT
    if server.ops:
        flags |= ServiceFlag.ONE_PACKET
    match server.lb_algo:
        case "sh":
            port, fallback = server.sh_port, server.sh_fallback
        case "mh":
            port, fallback = server.mh_port, server.mh_fallback
        case _:
            port = fallback = False
    if fallback or server.flag_1:
        flags |= ServiceFlag.SCHED_1
    if port or server.flag_2:
        flags |= ServiceFlag.SCHED_2
    return flags


def _real_server(
    server: VirtualServer, real: RealServer, members: tuple[GroupMember, ...], common: Common
) -> RealServerSpec:
    given, defaults = real.settings, common.scripts
    kind = given.lvs_method or server.lb_kind
    return RealServerSpec(
        address=real.address,
        port=real.port,
        forward=FORWARD[kind.method],
        weight=first(given.weight, default=server.weight),
        upper=given.uthreshold,
        lower=given.lthreshold,
        tunnel=_tunnel(kind),
        inhibit_on_failure=first(given.inhibit_on_failure, default=server.inhibit_on_failure),
        alpha=server.announce or first(given.alpha, server.alpha, default=False),
        serves_at_once=False in (server.alpha, given.alpha, *(it.alpha for it in given.checks)),
        checks=tuple(compile_check(server, real, members, check, common) for check in given.checks),
        notify_up=script(given.notify_up, defaults),
        notify_down=script(given.notify_down, defaults),
        mail=first(given.smtp_alert, common.mails, default=True),
        toa=first(given.toa, default=server.toa) if _carries_toa(server, kind) else 0,
        proxy_protocol=server.sends_header(given),
        backup=real.backup,
        reset_after=server.reset_after(given),
        keeps_clients=server.keeps_clients(given),
    )


def _carries_toa(server: VirtualServer, kind: Forwarding) -> bool:
    return kind.method == "FNAT" and server.protocol == "TCP"


def _tunnel(kind: Forwarding) -> TunnelSpec:
    tunnel = TunnelSpec(_TUNNEL[kind.type], kind.port, _CHECKSUM[kind.csum])
    return PLAIN_TUNNEL if tunnel == PLAIN_TUNNEL else tunnel
