"""The settings for VRRP, mails and processes in ``global_defs``, and the blocks of VRRP."""

# ruff: noqa: UP037 - a Struct resolves names without quotes at once, and these need pydantic

from typing import Literal, final

from msgspec import field

from lvskeeper.config.model.base import Command, Model, ScriptDefaults
from lvskeeper.units import NO_ADDRESS, Address
lazy from lvskeeper.config.model.vrrp import (
    BfdInstance,
    GarpGroup,
    LinkDelay,
    SyncGroup,
    TrackFile,
    TrackGroup,
    TrackProcess,
    VrrpCheck,
    VrrpInstance,
    VrrpResource,
    VrrpScript,
)
lazy from lvskeeper.config.model.vrrp_entries import AddressEntry, RouteEntry, RuleEntry


@final
class Fifo(Model, frozen=True):
    """``notify_fifo``."""

    path: str
    user: str = ""
    group: str = ""

    def users(self, reader: Command | None, defaults: ScriptDefaults) -> tuple[str, str]:
        """Return the users that may have made it: its own, and the user of its *reader*."""
        return self.user or defaults.user, defaults.with_user(reader).user if reader else ""


@final
class MailServer(Model, frozen=True):
    """``smtp_server``."""

    host: str
    port: int = 25


@final
class SyncDaemon(Model, frozen=True):
    """``lvs_sync_daemon``; 0 means the kernel's default."""

    interface: str
    inst: str = ""
    id: int | None = None
    maxlen: int = 0
    port: int = 0
    ttl: int = 0
    group: Address = NO_ADDRESS


@final
class VrrpGlobals(Model, frozen=True):
    """VRRP settings in ``global_defs``. Times are in seconds."""

    vrrp_version: Literal[2, 3] = 2
    vrrp_mcast_group4: Address = NO_ADDRESS
    vrrp_mcast_group6: Address = NO_ADDRESS
    vrrp_down_timer_adverts: int = 3
    vrrp_lower_prio_no_advert: bool = False
    vrrp_higher_prio_send_advert: bool = True
    vrrp_owner_ignore_adverts: bool = False
    vrrp_check_unicast_src: bool | None = None
    vrrp_skip_check_adv_addr: bool = False
    vrrp_strict: bool = False
    v3_checksum_as_v2: bool = False
    vrrp_startup_delay: float = 0.0
    vrrp_delay_after_boot: float = 0.0
    log_unknown_vrids: bool = False
    dynamic_interfaces: bool = False
    default_interface: str = "eth0"
    vmac_prefix: str = "vrrp"
    vmac_addr_prefix: str | None = None
    vrrp_fence: float = 0.0
    vrrp_director_timeout: float | None = None
    lvs_sync_daemon: SyncDaemon | None = None
    vrrp_garp_master_delay: float | None = None
    vrrp_garp_master_repeat: int | None = None
    vrrp_garp_master_refresh: float = 0.0
    vrrp_garp_master_refresh_repeat: int = 1
    vrrp_garp_lower_prio_delay: float | None = None
    vrrp_garp_lower_prio_repeat: int | None = None
    vrrp_garp_interval: float = 0.0
    vrrp_gna_interval: float = 0.0
    vrrp_min_garp: bool = False
    vrrp_garp_extra_if: float = 0.0
    notify_fifo: Fifo | None = None
    vrrp_notify_fifo: Fifo | None = None
    lvs_notify_fifo: Fifo | None = None
    notify_fifo_script: Command | None = None
    vrrp_notify_fifo_script: Command | None = None
    lvs_notify_fifo_script: Command | None = None
    rs_init_notifies: bool = False
    vrrp_notify_priority_changes: bool = False
    fifo_write_vrrp_states_on_reload: bool = False
    notification_email: tuple[str, ...] = ()
    notification_email_from: str = ""
    smtp_server: MailServer | None = None
    smtp_helo_name: str = ""
    smtp_connect_timeout: float = 30.0
    smtp_alert: bool | None = None
    smtp_alert_vrrp: bool | None = None
    smtp_alert_checker: bool | None = None
    no_checker_emails: bool = True
    checker_log_all_failures: bool = True
    no_email_faults: bool = False
    vrrp_priority: int = 0
    vrrp_no_swap: bool = False
    vrrp_rt_priority: int = 0
    vrrp_cpu_affinity: tuple[int, ...] = ()
    vrrp_rlimit_rttime: int = 0
    bfd_priority: int = 0
    bfd_no_swap: bool = False
    bfd_rt_priority: int = 0
    bfd_cpu_affinity: tuple[int, ...] = ()
    bfd_rlimit_rttime: int = 0
    use_symlink_paths: bool = False
    set_supplementary_groups: bool = False
    enable_script_security: bool = False


@final
class VrrpConfig(Model, frozen=True):
    """All VRRP settings."""

    globals: VrrpGlobals = field(default_factory=VrrpGlobals)
    instances: tuple["VrrpInstance", ...] = ()
    groups: tuple["SyncGroup", ...] = ()
    scripts: tuple["VrrpScript", ...] = ()
    checks: tuple["VrrpCheck", ...] = ()
    resources: tuple["VrrpResource", ...] = ()
    processes: tuple["TrackProcess", ...] = ()
    files: tuple["TrackFile", ...] = ()
    bfd_instances: tuple["BfdInstance", ...] = ()
    track_groups: tuple["TrackGroup", ...] = ()
    garp_groups: tuple["GarpGroup", ...] = ()
    link_delays: tuple["LinkDelay", ...] = ()
    static_ipaddress: tuple["AddressEntry", ...] = ()
    static_routes: tuple["RouteEntry", ...] = ()
    static_rules: tuple["RuleEntry", ...] = ()

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do for the router."""
        static = (self.static_ipaddress, self.static_routes, self.static_rules)
        return not self.instances and not any(static)

    @property
    def services(self) -> tuple[str, ...]:
        """The names of the virtual servers that instances or groups track."""
        trackers = (*self.instances, *self.groups)
        return tuple(
            sorted(
                {tracked.name for tracking in trackers for tracked in tracking.track_virtual_server}
            )
        )

    @property
    def synced_instance(self) -> str:
        """The name of the instance that the IPVS sync daemon follows, or an empty text."""
        daemon = self.globals.lvs_sync_daemon
        if daemon is not None and daemon.inst:
            return daemon.inst
        return next(
            (instance.name for instance in self.instances if instance.lvs_sync_daemon_interface), ""
        )
