"""What an explanation says: the cause, a sentence, and the command that repairs it."""

from enum import Enum
from typing import final

from msgspec import Struct

from lvskeeper.core.trace.steps import Endpoint


@final
class Cause(Enum):
    """Why a client gets no answer; the values are in the JSON output, so they are stable."""

    WORKS = "works"
    ONE_WAY = "one_way"
    """Replies do not come through the director, and nothing shows whether the client gets them."""
    FILTERED = "filtered"
    """A rule of nftables, or of iptables-nft."""
    OWN_RULE = "own_rule"
    """A rule of lvskeeper."""
    LEGACY_FILTER = "legacy_filter"
    """A rule of iptables-legacy."""
    CONNTRACK_FULL = "conntrack_full"
    RP_FILTER = "rp_filter"
    NO_ROUTE = "no_route"
    SILENT_NEXT_HOP = "silent_next_hop"
    MTU = "mtu"
    SILENT_SERVER = "silent_server"
    REFUSED = "refused"
    """By the real server, or by a host in front of it."""
    CLOSED_PORT = "closed_port"
    """The director has no such service."""
    NO_SERVER = "no_server"
    """The service has no real server that takes new connections."""
    FLOWTABLE = "flowtable"
    NOT_TRANSLATED = "not_translated"
    DROPPED = "dropped"
    """Another reason of the kernel, which the text names."""
    UNFINISHED = "unfinished"
    """The client has connected, but has not sent a request yet."""
    UNKNOWN = "unknown"


SERVED = frozenset({Cause.WORKS, Cause.ONE_WAY, Cause.UNFINISHED})
"""Causes for which there is nothing to repair."""


@final
class Finding(Struct, frozen=True):
    """The end of an explanation."""

    cause: Cause
    text: str
    command: str = ""
    """A command that repairs it or shows more; it names the machine unless that is the director."""
    final: bool = True
    """Whether later packets are unlikely to change it."""


@final
class Explanation(Struct, frozen=True):
    """One connection: how far it got, and what stopped it."""

    protocol: str
    client: Endpoint
    service: Endpoint
    server: Endpoint | None
    cause: Cause
    text: str
    command: str
    final: bool

    @property
    def served(self) -> bool:
        """Whether there is nothing to repair."""
        return self.cause in SERVED
