"""The events of real servers: their checks, weights and replies, and the quorum."""

from typing import Annotated, ClassVar, final

from lvskeeper.core.health.spec import CheckKind
from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class RealServerUp(Event, frozen=True):
    """A real server passed its checks again and receives new connections."""

    NAME: ClassVar = "real_server_up"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    reason: Annotated[str, "the check that succeeded"]
    INTERNAL: ClassVar = frozenset({"kind"})
    kind: CheckKind | None = None


@final
class ChecksLate(Event, frozen=True):
    """The director cannot make all checks in time, so it notices a failure later."""

    NAME: ClassVar = "checks_late"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.CHECKS_LATE,)
    CURE: ClassVar = Kind.CHECKS_LATE.step
    late: Annotated[str, "how late the checks start now"]


@final
class ChecksOnTime(Event, frozen=True):
    """The checks start in time again."""

    NAME: ClassVar = "checks_on_time"
    LEVEL: ClassVar = Level.NOTICE


@final
class RealServerDown(Event, frozen=True):
    """A real server failed a check and receives no new connections."""

    NAME: ClassVar = "real_server_down"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SERVER_DOWN,)
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check that failed"]
    attempts: Annotated[int, "number of consecutive failed probes"]
    phase: Annotated[str, "step that failed: connect, tls, send, status, body or timeout"]
    reason: Annotated[str, "why this step failed"]
    probe_took: Annotated[str, "duration of the last probe"]
    INTERNAL: ClassVar = frozenset({"kind"})
    kind: CheckKind | None = None


@final
class ProbeFailed(Event, frozen=True):
    """A probe failed; more probes must fail before the server counts as down."""

    NAME: ClassVar = "probe_failed"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    phase: Annotated[str, "step that failed"]
    reason: Annotated[str, "why this step failed"]
    attempt: Annotated[str, "number of the attempt, and how many are allowed"]
    took: Annotated[str, "duration of the probe"]


@final
class ProbeBroken(Event, frozen=True):
    """A check could not run because of a problem on the director.

    The state of the real server is unknown.
    """

    NAME: ClassVar = "probe_broken"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SERVICE_IN_DOUBT, Kind.SERVER_DOWN)
    CURE: ClassVar = (
        "Provide what `reason` names, for example a file, a source address or more open files."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    reason: Annotated[str, "what failed on the director"]


@final
class RealServerHeld(Event, frozen=True):
    """A real server passes its checks again, but went down too often in a short time.

    It must pass its checks for `wait` before it receives connections.
    """

    NAME: ClassVar = "real_server_held"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SERVER_DOWN,)
    CURE: ClassVar = "Find out why the server keeps failing; `flap_damping` sets the limits."
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    wait: Annotated[str, "how long the server must pass its checks"]


@final
class CheckUnknown(Event, frozen=True):
    """A check had no result for three intervals, so its state is unknown.

    The real server keeps the state that it had.
    """

    NAME: ClassVar = "check_unknown"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.CHECKS_LATE, Kind.SERVICE_IN_DOUBT)
    MOMENTARY: ClassVar = "A probe that gets no clear answer shows no failure; `explain` has it."
    CURE: ClassVar = (
        "Look for `probe_broken` events and a high load. For a script check, see whether the "
        "process that runs scripts has stopped."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    silent: Annotated[str, "time since the last result"]


@final
class CertificateExpires(Event, frozen=True):
    """The certificate of a real server expires soon or has expired; logged once a day."""

    NAME: ClassVar = "certificate_expires"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.CERTIFICATE_EXPIRES,)
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    expires: Annotated[str, "when it expires (ISO 8601, UTC)"]
    days: Annotated[int, "whole days until then; -1 if it has expired"]


@final
class TlsFilesUnusable(Event, frozen=True):
    """A certificate, key or CA file of a check has changed, and cannot be used.

    The check keeps what it has read before, until the files can be used or until a reload.
    """

    NAME: ClassVar = "tls_files_unusable"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.FILE_UNUSABLE,)
    CURE: ClassVar = (
        "Complete the renewal, and let the daemon's user read the new files. No reload is needed."
    )
    reason: Annotated[str, "the file, and what is wrong with it"]


@final
class WeightChanged(Event, frozen=True):
    """A check changed the weight of a real server."""

    NAME: ClassVar = "weight_changed"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    before: Annotated[int, "the old weight"]
    weight: Annotated[int, "the new weight"]


@final
class QuorumGained(Event, frozen=True):
    """The quorum is reached, so the real servers serve the virtual server."""

    NAME: ClassVar = "quorum_gained"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    weight: Annotated[int, "total weight of the real servers that are up"]
    needed: Annotated[int, "quorum plus hysteresis"]
    sorry_server: Annotated[str, "the sorry server that is no longer used, if one is configured"]


@final
class QuorumMissing(Event, frozen=True):
    """A virtual server starts without its quorum.

    The sorry server serves it, if one is configured.
    """

    NAME: ClassVar = "quorum_missing"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.QUORUM_LOST, Kind.SERVICE_DOWN)
    virtual_server: Annotated[str, "the virtual server"]
    weight: Annotated[int, "total weight of the real servers that are up"]
    needed: Annotated[int, "quorum plus hysteresis"]


@final
class QuorumLost(Event, frozen=True):
    """The quorum is lost.

    The sorry server takes over; without a sorry server, the virtual server is down.
    """

    NAME: ClassVar = "quorum_lost"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.QUORUM_LOST, Kind.SERVICE_DOWN)
    virtual_server: Annotated[str, "the virtual server"]
    weight: Annotated[int, "total weight of the real servers that are up"]
    needed: Annotated[int, "quorum minus hysteresis"]
    sorry_server: Annotated[str, "the sorry server that takes over, if one is configured"]


@final
class HealthApplied(Event, frozen=True):
    """Changes that follow from check results are in the kernel's IPVS table."""

    NAME: ClassVar = "health_applied"
    LEVEL: ClassVar = Level.DEBUG
    virtual_servers: Annotated[str, "the affected virtual servers"]
    operations: Annotated[int, "changes made to the table in one batch"]
    refused: Annotated[int, "changes that the kernel refused"]
    took: Annotated[str, "time from the deciding probe result to the kernel's acknowledgement"]


@final
class ChecksRest(Event, frozen=True):
    """The checks of a virtual server paused or resumed.

    With `ha_suspend`, checks run only while the director has the virtual address.
    """

    NAME: ClassVar = "checks_rest"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    resting: Annotated[bool, "true: paused; false: resumed"]


@final
class RealServerSilent(Event, frozen=True):
    """Clients of a real server get no reply, although its checks may succeed.

    The kernel's counters show it. Replies that do not pass through the director (DR, TUN) cannot be
    counted.
    """

    NAME: ClassVar = "real_server_silent"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SERVICE_IN_DOUBT,)
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    what: Annotated[str, "what the counters show"]
    connections: Annotated[int, "new connections since its last reply"]
    packets: Annotated[int, "packets to it since then"]


@final
class RealServerReplies(Event, frozen=True):
    """A silent real server replies to clients again, or has received no packet for 30 seconds."""

    NAME: ClassVar = "real_server_replies"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]


@final
class LipsRefused(Event, frozen=True):
    """A real server answers the director's own address, but refuses or ignores its LIPs.

    FULLNAT clients come from the LIPs, so they fail. The server becomes a suspect, if another one
    can take its clients.
    """

    NAME: ClassVar = "lips_refused"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.LIPS_REFUSED,)
    real_server: Annotated[str, "the real server"]
    lips: Annotated[str, "the LIPs that fail"]
    reason: Annotated[str, "the error of their probes"]


@final
class LipsCleared(Event, frozen=True):
    """A real server accepts the LIPs again, or is down, or the LIPs have left this director."""

    NAME: ClassVar = "lips_cleared"
    LEVEL: ClassVar = Level.NOTICE
    real_server: Annotated[str, "the real server"]


@final
class VirtualServerSilent(Event, frozen=True):
    """No client of a virtual server gets a reply: all its real servers with clients are silent."""

    NAME: ClassVar = "virtual_server_silent"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SERVICE_SILENT,)
    virtual_server: Annotated[str, "the virtual server"]


@final
class VirtualServerReplies(Event, frozen=True):
    """Clients of a silent virtual server get replies again, or none has sent a packet lately."""

    NAME: ClassVar = "virtual_server_replies"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]


@final
class BackupServersServe(Event, frozen=True):
    """The backup servers serve, because too many real servers are down or the quorum is lost."""

    NAME: ClassVar = "backup_servers_serve"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SERVER_DOWN, Kind.QUORUM_LOST)
    virtual_server: Annotated[str, "the virtual server"]
    down: Annotated[str, "how many of its real servers are down"]


@final
class BackupServersRest(Event, frozen=True):
    """The backup servers no longer serve."""

    NAME: ClassVar = "backup_servers_rest"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    up: Annotated[bool, "whether any backup server is up; if so, the real servers serve again"]


@final
class RealServerLeaving(Event, frozen=True):
    """A healthy server gets no new clients any more, and keeps its connections with weight 0.

    A reload has removed it, or it has given way to other servers.
    """

    NAME: ClassVar = "real_server_leaving"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the server that leaves"]
    connections: Annotated[int, "its connections, with those that have just been closed"]
    longest: Annotated[str, "how long it stays at most"]


@final
class RealServerLeft(Event, frozen=True):
    """Such a server has left the table: its connections or its time have ended, or it is silent."""

    NAME: ClassVar = "real_server_left"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the server that has left"]
    connections: Annotated[int, "the connections that it still had"]


@final
class ClientsReset(Event, frozen=True):
    """The clients of a server that has failed or left are reset, so that they connect again."""

    NAME: ClassVar = "clients_reset"
    service: Annotated[str, "the virtual service"]
    real_server: Annotated[str, "the failed real server"]
    clients: Annotated[int, "their connections"]


@final
class ClientRefused(Event, frozen=True):
    """A real server has refused a client, so it is probed at once; at most once a second."""

    NAME: ClassVar = "client_refused"
    LEVEL: ClassVar = Level.DEBUG
    address: Annotated[str, "address of the real server"]


@final
class SlowStartBegan(Event, frozen=True):
    """A real server has come up, and gets its share of the clients step by step."""

    NAME: ClassVar = "slow_start_began"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    takes: Annotated[str, "time until it gets its whole share"]


@final
class SlowStartEnded(Event, frozen=True):
    """A real server gets its whole share of the clients now."""

    NAME: ClassVar = "slow_start_ended"
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]


@final
class PageIncomplete(Event, frozen=True):
    """A check succeeded, but the page has a wrong length; logged once for each check."""

    NAME: ClassVar = "page_incomplete"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = "Correct the web server. With `digest`, such a page takes the server down."
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    detail: Annotated[str, "what is wrong"]
