"""The catalogue of all events, and the events of the daemon itself and of the IPVS table.

The class is the single source of the documentation: its docstring says what happened, ``CURE`` what
to do, and the annotated fields what the event contains. Event names and fields are stable.
``docs/reference/events.md`` is generated from here.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class DaemonStarted(Event, frozen=True):
    """The supervisor has started and loads the configuration."""

    NAME: ClassVar = "daemon_started"
    IS_FOR_MONITORS: ClassVar = True
    version: Annotated[str, "version of lvskeeper"]
    file: Annotated[str, "configuration file"]
    run_dir: Annotated[str, "runtime directory"]


@final
class DaemonReady(Event, frozen=True):
    """The first configuration is in the kernel; reading it back confirmed it."""

    NAME: ClassVar = "daemon_ready"
    LEVEL: ClassVar = Level.NOTICE
    virtual_servers: Annotated[int, "virtual servers served"]
    real_servers: Annotated[int, "real servers configured"]
    vrrp_instances: Annotated[int, "VRRP instances that run"]
    operations: Annotated[
        int,
        "changes made to the kernel's IPVS table; 0 if it was complete already",
    ]
    refused: Annotated[
        int,
        "operations that the kernel refused; each has its own `operation_refused` event",
    ]
    took: Annotated[str, "time since the start"]


@final
class ConfigurationRefused(Event, frozen=True):
    """The configuration file has errors, so the daemon does not start."""

    NAME: ClassVar = "configuration_refused"
    LEVEL: ClassVar = Level.ERROR
    MOMENTARY: ClassVar = "The daemon ends."
    CURE: ClassVar = "Correct the first error; `lvskeeper check FILE` lists all of them."
    file: Annotated[str, "configuration file"]
    errors: Annotated[int, "number of errors"]
    first: Annotated[str, "the first error, with file and line"]
    hint: Annotated[str, "advice about all errors"] = ""


@final
class ConfigurationError(Event, frozen=True):
    """One error of a file that a start or a reload refuses."""

    NAME: ClassVar = "configuration_error"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.RELOAD_FAILED,)
    MOMENTARY: ClassVar = "At a start, the daemon exits."
    error: Annotated[str, "the error, with file and line"]
    hint: Annotated[str, "what to do"]


@final
class ConfigurationWarned(Event, frozen=True):
    """The configuration is accepted, but has warnings."""

    NAME: ClassVar = "configuration_warned"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.FILE_MISTAKE,)
    MOMENTARY: ClassVar = "The other warnings are advice, which `lvskeeper check` repeats."
    file: Annotated[str, "configuration file"]
    warnings: Annotated[int, "number of warnings"]
    first: Annotated[str, "the first warning, with file and line"]


@final
class ReloadApplied(Event, frozen=True):
    """The reloaded configuration is in the kernel; reading it back confirmed it."""

    NAME: ClassVar = "reload_applied"
    LEVEL: ClassVar = Level.NOTICE
    operations: Annotated[int, "changes made to the kernel's IPVS table"]
    virtual_servers: Annotated[int, "virtual servers served"]
    vrrp_instances: Annotated[int, "VRRP instances that run"]
    refused: Annotated[
        int,
        "operations that the kernel refused; each has its own `operation_refused` event",
    ]
    took: Annotated[str, "duration of the reload"]


@final
class ReloadRefused(Event, frozen=True):
    """The new file has errors, so the reload was rejected; the old configuration stays active."""

    NAME: ClassVar = "reload_refused"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.RELOAD_FAILED,)
    file: Annotated[str, "configuration file"]
    errors: Annotated[int, "number of errors"]
    first: Annotated[str, "the first error, with file and line"]


@final
class ReloadLostService(Event, frozen=True):
    """The reload was applied, but something that was served before is no longer served."""

    NAME: ClassVar = "reload_lost_service"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.RELOAD_FAILED,)
    what: Annotated[str, "the lost VRRP instances and virtual servers, each with the reason"]


@final
class ApplyFailed(Event, frozen=True):
    """The configuration could not be applied to the kernel."""

    NAME: ClassVar = "apply_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.RELOAD_FAILED, Kind.PROCESS_SILENT)
    MOMENTARY: ClassVar = "At a start, the daemon ends."
    message: Annotated[str, "what failed, and why"]
    hint: Annotated[str, "what to do"]


@final
class StartDelayed(Event, frozen=True):
    """The kernel lacks something that the first configuration needs; the start is retried."""

    NAME: ClassVar = "start_delayed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The start soon succeeds, or the daemon ends."
    CURE: ClassVar = "Nothing, if the start succeeds: a module was still loading."
    message: Annotated[str, "what is missing"]
    limit: Annotated[str, "for how long it is retried"]


@final
class UpkeepFailed(Event, frozen=True):
    """Reconciling the kernel's tables failed.

    lvskeeper retries, and does not repeat this event until a retry succeeds.
    """

    NAME: ClassVar = "upkeep_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES, Kind.FILE_UNUSABLE, Kind.TABLE_FULL)
    message: Annotated[str, "what failed, and why"]
    hint: Annotated[str, "what to do"]


@final
class KernelTableFull(Event, frozen=True):
    """A table of the kernel is full, or nearly so: new clients may be dropped.

    lvskeeper now reserves entries for adverts, BFD, state sync and the link between the directors.
    """

    NAME: ClassVar = "kernel_table_full"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.TABLE_FULL, Kind.CONNTRACK_FULL)
    tables: Annotated[str, "`conntrack`, `neighbours` or both"]


@final
class KernelTablesHaveRoom(Event, frozen=True):
    """No table of the kernel has been full for 30 seconds."""

    NAME: ClassVar = "kernel_tables_have_room"
    LEVEL: ClassVar = Level.NOTICE
    lasted: Annotated[str, "how long lvskeeper has reserved entries"]


@final
class FlightRecorded(Event, frozen=True):
    """The flight recorder wrote the events, adverts and probes of the last minutes to a file."""

    NAME: ClassVar = "flight_recorded"
    CURE: ClassVar = "Run `lvskeeper replay FILE` to see what happened and why."
    file: Annotated[str, "the recording"]
    reason: Annotated[str, "the event that triggered the recording, or the user who requested it"]
    size: Annotated[int, "size in bytes"]
    took: Annotated[str, "time to collect and write the data"]


@final
class OperationRefused(Event, frozen=True):
    """The kernel refused one change; all other changes are in place.

    lvskeeper retries after a second, then at growing intervals, and immediately after a reload.
    """

    NAME: ClassVar = "operation_refused"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SERVICE_IN_DOUBT, Kind.SERVER_DOWN)
    CURE: ClassVar = "Remove the cause that `reason` names, for example a missing kernel module."
    operation: Annotated[str, "the change"]
    reason: Annotated[str, "why the kernel refused it"]


@final
class DaemonStopping(Event, frozen=True):
    """The daemon received a request to stop."""

    NAME: ClassVar = "daemon_stopping"
    LEVEL: ClassVar = Level.NOTICE
    reason: Annotated[str, "the signal, or another cause"]


@final
class StopDelayed(Event, frozen=True):
    """The daemon withdrew its announced addresses, and serves on until the routers know.

    `announce_stop_delay` sets the time. A second signal ends the wait.
    """

    NAME: ClassVar = "stop_delayed"
    LEVEL: ClassVar = Level.NOTICE
    addresses: Annotated[int, "number of withdrawn addresses"]
    delay: Annotated[str, "time until the services end"]


@final
class DaemonStopped(Event, frozen=True):
    """The daemon ended and removed its services from the kernel, unless `kept` is true."""

    NAME: ClassVar = "daemon_stopped"
    LEVEL: ClassVar = Level.NOTICE
    kept: Annotated[bool, "whether services were left in the kernel (`lvs_keep_on_stop`)"]
    took: Annotated[str, "time since the request to stop"]


@final
class RoleDied(Event, frozen=True):
    """A role process ended unexpectedly.

    The kernel keeps forwarding packets. lvskeeper starts a new process, which adopts the table.
    """

    NAME: ClassVar = "role_died"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.PROCESS_SILENT, Kind.PROCESS_DIES)
    MOMENTARY: ClassVar = "A single restart repairs it."
    process: Annotated[str, "director or router"]
    status: Annotated[str, "exit status or signal"]
    restart_in: Annotated[str, "pause before the restart"]


@final
class RoleRevived(Event, frozen=True):
    """A role process runs again after it had ended unexpectedly."""

    NAME: ClassVar = "role_revived"
    LEVEL: ClassVar = Level.NOTICE
    process: Annotated[str, "director or router"]
    operations: Annotated[int, "changes made to the kernel; 0 if it was still as configured"]


@final
class StopIncomplete(Event, frozen=True):
    """The daemon or a role stopped, but some of lvskeeper's entries are still in the kernel."""

    NAME: ClassVar = "stop_incomplete"
    LEVEL: ClassVar = Level.ERROR
    MOMENTARY: ClassVar = "The daemon ends."
    CURE: ClassVar = (
        "Remove them with `ipvsadm -D`, `nft delete table inet lvskeeper` or `ip address del`."
    )
    reason: Annotated[str, "what is left, and why"]


@final
class WebClientRefused(Event, frozen=True):
    """`web_listen` has refused a connection. This is logged at most once a minute."""

    NAME: ClassVar = "web_client_refused"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "If the client is yours, such as Prometheus, add its address to `web_allow`."
    client: Annotated[str, "its address"]
    reason: Annotated[str, "why it was refused"]
    total: Annotated[int, "connections refused since the control process started"]


@final
class RoleStuck(Event, frozen=True):
    """A role process sent no heartbeat for too long, so the supervisor kills and restarts it."""

    NAME: ClassVar = "role_stuck"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.PROCESS_SILENT, Kind.PROCESS_DIES)
    MOMENTARY: ClassVar = "A single restart repairs it."
    process: Annotated[str, "director, router, bfd or control"]
    silent: Annotated[str, "time since the last heartbeat"]


@final
class KernelReady(Event, frozen=True):
    """The kernel's IPVS module responds."""

    NAME: ClassVar = "kernel_ready"
    dialect: Annotated[str, "netlink dialect: mainline, fork-v2 or fork-v3"]
    fullnat: Annotated[str, "how FULLNAT works here: native or nftables"]


@final
class TableAdopted(Event, frozen=True):
    """At its start, lvskeeper found configured services in the kernel and took them over."""

    NAME: ClassVar = "table_adopted"
    LEVEL: ClassVar = Level.NOTICE
    services: Annotated[int, "services taken over"]
    destinations: Annotated[int, "their destinations"]
    down: Annotated[int, "real servers that the kernel did not have; they start as down"]


@final
class ServiceAdded(Event, frozen=True):
    """A virtual service was added to the kernel's IPVS table."""

    NAME: ClassVar = "service_added"
    service: Annotated[str, "the service"]


@final
class ServiceChanged(Event, frozen=True):
    """The settings of a virtual service were changed in the kernel's IPVS table."""

    NAME: ClassVar = "service_changed"
    service: Annotated[str, "the service"]
    change: Annotated[str, "the operation"]


@final
class ServiceRemoved(Event, frozen=True):
    """A virtual service was removed from the kernel's IPVS table."""

    NAME: ClassVar = "service_removed"
    service: Annotated[str, "the service"]


@final
class RealServersAdded(Event, frozen=True):
    """A reload has added real servers to a virtual server, or the virtual server itself."""

    NAME: ClassVar = "real_servers_added"
    virtual_server: Annotated[str, "the virtual server"]
    real_servers: Annotated[str, "their addresses and ports; a long list takes several events"]


@final
class RealServersRemoved(Event, frozen=True):
    """A reload has removed real servers from a virtual server, or the virtual server itself."""

    NAME: ClassVar = "real_servers_removed"
    virtual_server: Annotated[str, "the virtual server"]
    real_servers: Annotated[str, "their addresses and ports; a long list takes several events"]


@final
class DriftRepaired(Event, frozen=True):
    """Another program changed the kernel's IPVS table; lvskeeper restored it."""

    NAME: ClassVar = "drift_repaired"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.DRIFT_RETURNS,)
    MOMENTARY: ClassVar = "A single repair leaves none."
    differences: Annotated[int, "number of differences"]
    repaired: Annotated[str, "the first few repairs"]
    took: Annotated[str, "time from detection to repair"]


@final
class SysctlSet(Event, frozen=True):
    """lvskeeper set a sysctl that a feature needs, such as FULLNAT or a VMAC."""

    NAME: ClassVar = "sysctl_set"
    LEVEL: ClassVar = Level.NOTICE
    sysctl: Annotated[str, "its name"]
    before: Annotated[str, "its value before"]
    value: Annotated[str, "its value now"]


@final
class SysctlWrong(Event, frozen=True):
    """A sysctl does not have the value that FULLNAT, a VMAC or PING_CHECK needs."""

    NAME: ClassVar = "sysctl_wrong"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    CURE: ClassVar = (
        "Set it in /etc/sysctl.d, or let lvskeeper set it with `lvs_manage_sysctls yes`."
    )
    sysctl: Annotated[str, "its name"]
    value: Annotated[str, "its value, or why lvskeeper cannot read or set it"]
    wanted: Annotated[str, "the required value"]
    consequence: Annotated[str, "what fails with the wrong value"]


@final
class LogLinesLost(Event, frozen=True):
    """Log lines were dropped because the log's reader blocked; the role process did not wait."""

    NAME: ClassVar = "log_lines_lost"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The log works again."
    CURE: ClassVar = "Find out why the journal, the pipe or the terminal does not read."
    lines: Annotated[int, "lines that were dropped"]


@final
class DumpFailed(Event, frozen=True):
    """A status file in keepalived's format, requested by a signal, could not be written."""

    NAME: ClassVar = "dump_failed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It concerns one request."
    CURE: ClassVar = "Set `run --dump-dir` to a directory that the daemon's user may write to."
    file: Annotated[str, "its name"]
    reason: Annotated[str, "why"]


@final
class RepeatsSuppressed(Event, frozen=True):
    """The same event occurred several times within a minute; the repeats were only counted.

    The latest of them follows as a line of its own. `--log-level debug` logs each of them.
    """

    NAME: ClassVar = "repeats_suppressed"
    LEVEL: ClassVar = Level.NOTICE
    of: Annotated[str, "name of the event"]
    times: Annotated[int, "number of events that were not logged"]
    during: Annotated[str, "time since the first of them"]
    latest: Annotated[str, "the fields of the latest one"]


def catalogue() -> tuple[type[Event], ...]:
    """Return all event classes, sorted by name."""
    # Their classes register themselves
    import lvskeeper.observe.events.access
    import lvskeeper.observe.events.bfd
    import lvskeeper.observe.events.cluster
    import lvskeeper.observe.events.dry_run
    import lvskeeper.observe.events.fullnat
    import lvskeeper.observe.events.health
    import lvskeeper.observe.events.links
    import lvskeeper.observe.events.notify
    import lvskeeper.observe.events.operator
    import lvskeeper.observe.events.problems
    import lvskeeper.observe.events.programs
    import lvskeeper.observe.events.redispatch
    import lvskeeper.observe.events.resources
    import lvskeeper.observe.events.state_sync
    import lvskeeper.observe.events.syn_cookies
    import lvskeeper.observe.events.vips
    import lvskeeper.observe.events.vrrp  # noqa: F401 - see above

    by_name = {kind.NAME: kind for kind in Event.__subclasses__()}
    return tuple(by_name[name] for name in sorted(by_name))
