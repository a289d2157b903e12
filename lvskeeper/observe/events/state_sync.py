"""The events of ``state_sync``: conntrackd, its peer, and take-overs.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class StateSyncStarted(Event, frozen=True):
    """conntrackd runs and copies connections to the peer director."""

    NAME: ClassVar = "state_sync_started"
    LEVEL: ClassVar = Level.NOTICE
    how: Annotated[str, "started, adopted (it ran already) or external"]
    link: Annotated[str, "interface and addresses, or the control socket of an external conntrackd"]


@final
class StateSyncStopped(Event, frozen=True):
    """lvskeeper stopped conntrackd, because of a new configuration or its own stop."""

    NAME: ClassVar = "state_sync_stopped"
    LEVEL: ClassVar = Level.NOTICE


@final
class StateSyncLost(Event, frozen=True):
    """conntrackd does not run: a fail-over now would cut connections; all else works."""

    NAME: ClassVar = "state_sync_lost"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.SYNC_CUTS,)
    CURE: ClassVar = (
        "Install the package conntrackd and run `systemctl disable --now conntrackd`, because its "
        "own service is not needed, or correct what `reason` names."
    )
    reason: Annotated[str, "why it does not run"]
    again: Annotated[str, "time until lvskeeper tries to start it again"]


@final
class StateSyncPeerLost(Event, frozen=True):
    """The peer's conntrackd sends nothing.

    After a fail-over, the peer would not know this director's connections.
    """

    NAME: ClassVar = "state_sync_peer_lost"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SYNC_CUTS,)
    silence: Annotated[str, "time since its last message"]
    own: Annotated[int, "connections that the peer does not receive"]


@final
class StateSyncPeerFound(Event, frozen=True):
    """The peer's conntrackd responds again; both directors send all their connections."""

    NAME: ClassVar = "state_sync_peer_found"
    LEVEL: ClassVar = Level.NOTICE
    own: Annotated[int, "connections that this director sends"]


@final
class StateSyncWithholds(Event, frozen=True):
    """The peer is master too and no client arrives here, so this director sends it no entries."""

    NAME: ClassVar = "state_sync_withholds"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.TWO_MASTERS, Kind.ADDRESS_CLAIMED)
    CURE: ClassVar = "Check the links of both directors, and whether VRRP passes between them."
    own: Annotated[int, "connections that it had when it stopped sending"]


@final
class StateSyncProblem(Event, frozen=True):
    """Some connections were not copied between the directors; a fail-over now may cut them."""

    NAME: ClassVar = "state_sync_troubled"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SYNC_CUTS,)
    MOMENTARY: ClassVar = "Lost copies are sent again."
    CURE: ClassVar = (
        "If `overruns` grows, leave out short connections with `copy_after 1` in `state_sync`, or"
        " use a faster CPU. If `refused` grows, set the same nf_conntrack_max on both directors."
    )
    refused: Annotated[int, "connections of the peer that this kernel refused since the last event"]
    overruns: Annotated[
        int,
        "times that this kernel's events came too fast for conntrackd since then",
    ]
    errors: Annotated[int, "send and receive errors since then"]


@final
class StateSyncTookOver(Event, frozen=True):
    """This director took over, with the connections that it had received from the peer."""

    NAME: ClassVar = "state_sync_took_over"
    LEVEL: ClassVar = Level.NOTICE
    known: Annotated[int, "connections received from the peer, approximately"]
    own: Annotated[int, "connections of this director itself"]
    ipvs: Annotated[str, "mode of the IPVS sync daemon before: backup, both or none"]
    hold: Annotated[str, "how long packets without a known connection are dropped; or off"]
    doubts: Annotated[str, "why connections may be cut nevertheless; empty if there is no reason"]


@final
class StateSyncHoldEnded(Event, frozen=True):
    """After a take-over, packets without a known connection are processed normally again.

    Until now they were dropped, so that no reset ended a connection that was still being copied.
    """

    NAME: ClassVar = "state_sync_hold_ended"
    LEVEL: ClassVar = Level.NOTICE
    servers: Annotated[int, "packets from real servers that were dropped"]
    clients: Annotated[int, "packets from clients to VIPs that were dropped"]
    took: Annotated[str, "duration"]


@final
class StateSyncKeeps(Event, frozen=True):
    """A fail-over now would keep the connections."""

    NAME: ClassVar = "state_sync_keeps"
    LEVEL: ClassVar = Level.NOTICE
    own: Annotated[int, "connections of this director that the peer has"]


@final
class StateSyncCuts(Event, frozen=True):
    """A fail-over now would cut some or all connections."""

    NAME: ClassVar = "state_sync_cuts"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SYNC_CUTS,)
    reasons: Annotated[str, "why connections would be cut"]


@final
class StateSyncReport(Event, frozen=True):
    """State of the connection sync, logged on request (SIGUSR1)."""

    NAME: ClassVar = "state_sync_report"
    LEVEL: ClassVar = Level.NOTICE
    keeps: Annotated[str, "whether a fail-over now would keep the connections: yes, no or unknown"]
    reasons: Annotated[str, "why it would not"]
    serves: Annotated[str, "whether this director serves clients now: yes, no or unknown"]
    peer: Annotated[str, "whether the peer's conntrackd responds: yes, no or unknown"]
    entries: Annotated[int, "connections in the connection-tracking table"]
    own: Annotated[int, "connections that this director sends to the peer"]
    injected: Annotated[int, "connections received from the peer since conntrackd started"]
    removed: Annotated[int, "received connections that have ended on the peer"]
    refused: Annotated[int, "received connections that this kernel refused"]
    unconfirmed: Annotated[int, "sent messages that the peer has not acknowledged yet"]
    lost: Annotated[int, "messages that had to be sent again"]
    overruns: Annotated[int, "times that the kernel's events came too fast for conntrackd"]
    errors: Annotated[int, "send and receive errors"]
    ipvs: Annotated[str, "mode of the IPVS sync daemon: master, backup, both or none"]
