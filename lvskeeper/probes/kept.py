"""``keep_connection``: probes that leave their connection open, and run again on it.

An idle connection stays in epoll. So it is closed as soon as the server ends it, and a probe on it
costs only the system calls that send and receive. It does not show whether the server still takes
new connections, so from time to time a SYN precedes the probe.
"""

import asyncio
import contextlib
from collections.abc import Hashable, Iterable
from itertools import islice
from math import inf
from time import monotonic
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import KEPT_SYN_INTERVAL, CheckSpec, Phase
from lvskeeper.probes.engine import Engine
from lvskeeper.probes.errors import ProbeError
from lvskeeper.probes.half_open import HalfOpenFlow, HalfOpenSockets
from lvskeeper.probes.http import http_steps
from lvskeeper.probes.http_answer import HttpProtocol
from lvskeeper.probes.stream import READ_SIZE, Step, StreamFlow, Tools
from lvskeeper.units import Address

MAX_KEPT: Final = 16_384
"""The limit of idle connections; further checks connect for each probe."""
SWEEP_INTERVAL: Final = 2.0
"""Seconds between two searches for idle connections that no probe may use any more."""
MAX_SWEPT: Final = 1024
"""The limit of connections that one search closes."""


@final
class KeptFlow(StreamFlow):
    """The probes of one HTTP check. Without *reuses*, the first has a new connection per URL."""

    __slots__ = (
        "_all_steps",
        "_http",
        "_name",
        "_reused",
        "_reuses",
        "accepted",
        "expiry",
        "idle",
        "opened",
        "spec",
    )

    _http: HttpProtocol

    def __init__(
        self, engine: Engine, key: Hashable, spec: CheckSpec, tools: Tools, *, reuses: bool = True
    ) -> None:
        self._all_steps: Final = http_steps(spec)
        super().__init__(engine, key, spec, self._all_steps.copy(), tools)
        self.spec: Final = spec
        self.idle = False
        """Whether it has a connection that can take a request."""
        self.opened = self.expiry = -inf
        """When that connection was opened, and when it must be replaced."""
        self.accepted = -inf
        """When the server was last seen to take a new connection."""
        self._name: str | None = None
        """The connection's server name for TLS, which can differ between the URLs."""
        self._reuses = reuses
        self._reused = False
        """Whether the running request is not the first on its connection."""

    @property
    def must_repeat(self) -> bool:
        """Whether it has ended without an answer on a kept connection; that is no result."""
        return self._reused and not self._http.answered

    @property
    def lacks_end(self) -> bool:
        """Whether it has waited in vain for the end of a page, whose length may be wrong."""
        timed_out = self.result is not None and self.result.phase is Phase.TIMEOUT
        return timed_out and self._http.phase is Phase.BODY

    def rewind(self) -> None:
        """Prepare the next probe, after the result of this one was read."""
        self._steps += self._all_steps
        for step in self._steps:
            if step.text:
                step.text.clear()  # a page must not stay in memory
        self.offer = self.expires = None
        self.remark = self.distrust = ""
        self._reuses = True

    def ready(self, mask: int) -> None:
        """Continue the probe; *mask* says what the socket is ready for."""
        if self.idle:  # the server has ended the connection, or sends data without a request
            self._close_idle()
        else:
            super().ready(mask)

    def fail(self, error: Exception) -> None:
        """End with the result that *error* means."""
        self._close_idle()
        super().fail(error)

    def drop(self) -> None:
        """Release everything without a report."""
        self._close_idle()
        super().drop()

    def _open_connection(self, step: Step) -> None:
        assert isinstance(step.protocol, HttpProtocol)
        self._http = step.protocol
        self._http.reset()
        if self.idle and self._reuses and step.name == self._name:
            assert self._sock is not None
            self.idle, self._reused = False, True
            protocol = self._use_protocol(step)
            self._send(self._sock, protocol, protocol.start())
            return
        self._close_idle()
        self._name = step.name
        self.opened = self.accepted = monotonic()
        # Each check has its own phase, so that the connections of one start do not end together.
        interval = self.spec.reconnect_interval
        phase = hash(self.spec) % 1000 / 1000 * interval
        self.expiry = self.opened + interval - (self.opened + phase) % interval
        super()._open_connection(step)

    def _end_connection(self) -> None:
        http, session = self._http, self._session
        if self._reused and http.remark:
            raise ProbeError(Phase.BODY, http.remark)  # the connection may be at fault
        self._reused = False
        if http.reusable and not (session and session.has_unread_data):
            self.idle = True
        else:
            super()._end_connection()

    def _close_idle(self) -> None:
        if self.idle:
            assert self._sock is not None
            self.idle = False
            with contextlib.suppress(OSError):
                self._sock.recv(READ_SIZE)  # unread data would turn the close into a reset
            super()._end_connection()

    def _release(self) -> None:
        if self.idle and self._cancel_search is None:
            self._clear_timeout()
        else:
            self._close_idle()
            super()._release()


@final
class SynFlow(HalfOpenFlow):
    """The SYN before a probe of *check*. If it fails, so would a probe on a new connection."""

    __slots__ = ("check",)

    def __init__(
        self, engine: Engine, key: Hashable, check: CheckSpec, sockets: HalfOpenSockets
    ) -> None:
        # The kept connection occupies a configured source port.
        spec = replace(check, source=replace(check.source, port=0)) if check.source.port else check
        super().__init__(engine, key, spec, sockets)
        self.check: Final = check


@final
class KeptConnections:
    """The flows that wait for the next probe of their check."""

    def __init__(self) -> None:
        self._flows: dict[CheckSpec, KeptFlow] = {}
        self._valid_from = -inf
        """Connections that were opened earlier are not used again."""
        self._valid_from_by_address: dict[Address, float] = {}
        self._unfit: dict[CheckSpec, float] = {}
        """Until when a check asks its server to close, because only that ends its page."""
        self._timer: asyncio.TimerHandle | None = None

    def is_unfit(self, spec: CheckSpec) -> bool:
        """Return whether the next probe of *spec* should be made as without the keyword."""
        return bool(self._unfit) and self._unfit.get(spec, -inf) > monotonic()

    def note_unfit(self, spec: CheckSpec) -> None:
        """Note that a page of *spec* has not ended on an open connection."""
        self._unfit[spec] = monotonic() + spec.reconnect_interval

    def needs_syn(self, spec: CheckSpec) -> bool:
        """Return whether a SYN must show first that the server of *spec* takes new connections."""
        flow = self._flows.get(spec)
        return flow is not None and monotonic() - flow.accepted >= KEPT_SYN_INTERVAL and flow.idle

    def on_syn(self, spec: CheckSpec, *, answered: bool) -> None:
        """Note the result of that SYN. A server that stops may wait for the connection to end."""
        if answered and (flow := self._flows.get(spec)) is not None:
            flow.accepted = monotonic()
        elif (flow := self._flows.pop(spec, None)) is not None:
            flow.drop()

    def take(self, spec: CheckSpec, key: Hashable) -> KeptFlow | None:
        """Return the flow of *spec* for the probe *key*, if its connection may be used."""
        flow = self._flows.pop(spec, None)
        if flow is None:
            return None
        valid_from = self._valid_from
        if self._valid_from_by_address:
            valid_from = self._valid_from_by_address.get(spec.address, valid_from)
        if flow.opened <= valid_from or flow.expiry <= monotonic():
            flow.drop()
            return None
        flow.key, flow.result = key, None
        return flow

    def put(self, flow: KeptFlow) -> None:
        """Keep *flow*, whose probe has passed, if it has a connection and there is room."""
        full = len(self._flows) >= MAX_KEPT
        if not flow.idle or full or self._flows.setdefault(flow.spec, flow) is not flow:
            flow.drop()
            return
        flow.rewind()
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(SWEEP_INTERVAL, self._sweep)

    def shrink_to(self, count: int) -> None:
        """Close idle connections above *count*, because probes need their descriptors."""
        flows = self._flows
        while flows and len(flows) > count:
            flows.popitem()[1].drop()  # the newest, because the oldest is the next to be used

    def renew(self, addresses: Iterable[Address]) -> None:
        """Let the next probes of *addresses* open new connections."""
        if self._timer is not None:
            self._valid_from_by_address.update(dict.fromkeys(addresses, monotonic()))

    def renew_all(self) -> None:
        """Let all next probes open new connections."""
        self._valid_from = monotonic()
        self._valid_from_by_address.clear()
        self._unfit.clear()

    def close(self) -> None:
        """Close all idle connections."""
        if self._timer is not None:
            self._timer.cancel()
        self.shrink_to(0)

    def _sweep(self) -> None:
        """Close what no probe will take, such as the connections of removed or paused checks."""
        now, valid_from = monotonic(), self._valid_from
        flows = self._flows.values()
        ended = (flow for flow in flows if flow.expiry <= now or flow.opened <= valid_from)
        for flow in list(islice(ended, MAX_SWEPT)):
            self._flows.pop(flow.spec).drop()
        self._timer = asyncio.get_running_loop().call_later(SWEEP_INTERVAL, self._sweep)
