"""Opens the sources of a trace, and continues without any that this machine does not allow."""

import contextlib
import select
import time
from typing import Final, Self, final

from lvskeeper.core.trace.connections import Connections
from lvskeeper.core.trace.steps import Machine, RuleDrop, Step
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.packet_trace import PacketTrace
from lvskeeper.kernel.network.reverse_path import ReversePathWatch
from lvskeeper.kernel.trace.entries import read_conntrack, read_ipvs
from lvskeeper.kernel.trace.machine import MachineReader
from lvskeeper.kernel.trace.rules import RuleTrace
from lvskeeper.units import Address

BATCH_DELAY: Final = 0.05
"""Seconds to wait for more packets, so that a busy client does not keep this process busy."""
BATCH: Final = 8192
"""Most reports of nftables in one turn."""


@final
class Tracer:
    """Follows the packets of *client*, in the network namespace of the process.

    As a context manager, it removes at the end what it has put into the kernel. The kernel does so
    if the process is killed.
    """

    def __init__(self, client: Address) -> None:
        self._client: Final = client
        self._open: Final = contextlib.ExitStack()
        self._packets: PacketTrace | None = None
        self._rules: RuleTrace | None = None
        self._machine: Final = MachineReader()
        self.servers: Final = self._open.enter_context(contextlib.closing(ReversePathWatch()))
        """Watches real servers, because their ARP requests belong to no connection."""
        self.blind: Final[list[str]] = []
        """What this machine does not show, and why, one sentence each."""

    def __enter__(self) -> Self:
        """Open the sources. Raises :class:`OperatorError` without the privilege for any."""
        denied = []
        try:
            self._packets = self._open.enter_context(contextlib.closing(PacketTrace(self._client)))
        except OperatorError as error:
            denied.append(error.status is ExitStatus.PERMISSION)
            self.blind.append(f"drops by anything but nftables ({_reason(error)})")
        try:
            self._rules = self._open.enter_context(RuleTrace(self._client))
        except OperatorError as error:
            denied.append(error.status is ExitStatus.PERMISSION)
            self.blind.append(f"rules of nftables ({_reason(error)})")
        if denied == [True, True]:
            self._open.close()
            raise OperatorError(
                "tracing packets needs CAP_NET_ADMIN, and CAP_BPF for all causes",
                status=ExitStatus.PERMISSION,
                hint="Run it as root.",
            )
        return self

    def __exit__(self, *_: object) -> None:
        self._open.close()

    @property
    def sees_packets(self) -> bool:
        """Whether any source reports packets."""
        return self._packets is not None or self._rules is not None

    def read(self, seconds: float) -> list[Step | RuleDrop]:
        """Return what the sources have reported; wait *seconds* for it at most."""
        sources = [tracer for tracer in (self._packets, self._rules) if tracer is not None]
        if select.select(sources, [], [], seconds)[0]:
            time.sleep(BATCH_DELAY)
        news: list[Step | RuleDrop] = []
        if self._packets is not None:
            news += self._packets.drain()
        if self._rules is not None:
            self._rules.mark_replies()
            found = self._rules.reader.read(self._rules.drain(BATCH))
            news += [
                record for record in found if isinstance(record, RuleDrop) or self._packets is None
            ]
        return news

    def complete(self, connections: Connections) -> Machine:
        """Add the entries of IPVS and conntrack to *connections*; return the machine's facts."""
        if self._packets is None:
            for tracked in read_conntrack(self._client):
                connections.track(tracked)
        for entry in read_ipvs(self._client):
            connections.enter(entry)
        return self._machine.read(
            self.servers.filtered(),
            packets_seen=self._packets is not None,
            rules_seen=self._rules is not None,
        )

    def begin(self) -> None:
        """Count drops from now on, for the connections that follow."""
        self._machine.begin()


def _reason(error: OperatorError) -> str:
    """Return the message of *error* without libbpf's details."""
    return error.message.partition(" (")[0]
