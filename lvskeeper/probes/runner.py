"""Runs probes: a limited number at a time, each with one result."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from functools import partial
from typing import Final, assert_never, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    Exchange,
    ForwardingPath,
    Phase,
    ProbeResult,
    Tunnel,
)
from lvskeeper.probes.datagram import DatagramFlow
from lvskeeper.probes.dns import dns_steps
from lvskeeper.probes.engine import Engine, Flow
from lvskeeper.probes.exchange import exchange_steps
from lvskeeper.probes.half_open import HalfOpenFlow, HalfOpenSockets
from lvskeeper.probes.http import http_steps
from lvskeeper.probes.kept import MAX_KEPT, KeptConnections, KeptFlow, SynFlow
from lvskeeper.probes.regex_search import Searcher
from lvskeeper.probes.smtp import smtp_steps
from lvskeeper.probes.stream import Step, StreamFlow, TcpFlow, Tools
from lvskeeper.probes.tls import Contexts, OnUnusable
from lvskeeper.units import Address

MAX_PROBES: Final = 16_384
"""Probes at a time; each uses one file descriptor. Others wait in a queue.

A healthy farm needs far fewer: of 2,000 probes per second, 400 are running after 0.2 s. But probes
of dead servers last until their timeout, and the others must not wait for them.
"""
MAX_SOCKETS: Final = MAX_PROBES + MAX_KEPT
CANCEL_DELAY: Final = 1.0
"""Seconds. A task that exceeds its own timeout by more than this is cancelled as stuck."""


type Prober = Callable[[CheckSpec], Awaitable[ProbeResult]]
"""Makes one probe; cancelling it ends the probe."""


@final
class ProbeRunner[Id: Hashable]:
    """Starts probes and passes each result to *on_result*, on the event loop, exactly once.

    A cancelled probe has no result. Any unexpected error in a probe becomes a result with
    ``Phase.INTERNAL``.
    """

    def __init__(
        self,
        on_result: Callable[[Id, ProbeResult], None],
        *,
        limit: int = MAX_SOCKETS,
        others: Mapping[CheckKind, Prober] = frozendict(),
        batches: bool = True,
        on_unusable: OnUnusable = lambda _reasons: None,
    ) -> None:
        """Create a runner without probes.

        *limit* is the number of descriptors for its probes and kept connections.
        *others* makes the probes of kinds that are implemented elsewhere: scripts, files, BFD.
        *batches* collects the answers of a burst, which saves time only with many probes.
        *on_unusable* learns why renewed TLS files cannot be used.
        """
        self._on_result = on_result
        self._limit = min(limit, MAX_PROBES)
        self._max_sockets = limit
        self._kept = KeptConnections()
        self._half_open = HalfOpenSockets()
        self._engine = Engine(self._on_end, batches=batches)
        self._tools = Tools(Contexts(on_unusable), Searcher())
        self._others = others
        self._running: dict[Id, Flow | asyncio.Task[ProbeResult]] = {}
        self._ending: set[asyncio.Task[ProbeResult]] = set()
        # It has one entry per id at most, so the configuration limits its size.
        self._waiting: dict[Id, CheckSpec] = {}
        self._marks: Mapping[ForwardingPath, int] = {}
        self._marked: dict[CheckSpec, CheckSpec] = {}
        self._closed = False

    @property
    def running(self) -> int:
        """Number of running probes."""
        return len(self._running)

    @property
    def waiting(self) -> int:
        """Number of probes that wait for others to end. If it stays above 0, raise the limit."""
        return len(self._waiting)

    @property
    def backlog(self) -> int:
        """Number of running probes that wait for their turn in the event loop."""
        return self._engine.backlog

    @property
    def first_packets(self) -> int:
        """Number of TCP connections that the probes have begun, plus their unsent datagrams."""
        return self._engine.first_packets

    def started(self) -> list[Id]:
        """Return the ids of all probes, running or waiting."""
        return [*self._running, *self._waiting]

    def forget_files(self) -> None:
        """Read the files that checks name again, as after a reload."""
        self._marked.clear()
        self._tools.contexts.forget_files()
        self._kept.renew_all()
        self._engine.closing.forget_servers()

    def reconnect(self, addresses: Iterable[Address]) -> None:
        """Let the next probes of *addresses* open new connections, even with a kept one."""
        self._kept.renew(addresses)

    def read_tcp_options(self, *, wanted: bool) -> None:
        """Choose whether results contain the TCP options of servers; at first they do."""
        self._engine.reads_offers = wanted

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for probes that follow the forwarding path of clients.

        Without a mark they go to the server's own address.
        """
        self._marks = marks
        self._marked.clear()

    def start(self, probe_id: Id, spec: CheckSpec) -> None:
        """Probe *spec* once. Raises ``ValueError`` while *probe_id* has a probe."""
        if self._closed:
            raise RuntimeError("the probe runner is closed")
        if probe_id in self._running or probe_id in self._waiting:
            raise ValueError(f"{probe_id} has a probe already")
        if len(self._running) + len(self._ending) < self._limit:
            self._launch(probe_id, spec)
        else:
            self._waiting[probe_id] = spec

    def cancel(self, probe_id: Id) -> None:
        """Cancel the probe of *probe_id*, if any, without a result."""
        self._waiting.pop(probe_id, None)
        running = self._running.pop(probe_id, None)
        if isinstance(running, Flow):
            running.drop()
            self._start_next()
        elif running is not None:
            self._ending.add(running)
            running.cancel()

    async def close(self) -> None:
        """Cancel all probes and wait until their sockets are closed."""
        if self._closed:
            return
        self._closed = True
        self._waiting.clear()
        for probe_id in list(self._running):
            self.cancel(probe_id)
        if self._ending:
            await asyncio.wait(self._ending)
        self._kept.close()
        self._half_open.close()
        self._engine.close()
        self._tools.contexts.close()
        self._tools.searcher.close()

    def _launch(self, probe_id: Id, spec: CheckSpec) -> None:
        flow: Flow
        self._kept.shrink_to(self._max_sockets - len(self._running) - 1)
        if spec.way is not None:
            spec = self._marked.get(spec) or self._mark(spec, spec.way)
        match spec.kind:
            case _ if spec.reconnect_interval:
                flow = self._keeping(probe_id, spec)
            case CheckKind.TCP if spec.exchange is not None or spec.proxy_header:
                flow = self._stream(
                    probe_id, spec, exchange_steps(spec, spec.exchange or Exchange())
                )
            case CheckKind.TCP if spec.half_open:
                flow = HalfOpenFlow(self._engine, probe_id, spec, self._half_open)
            case CheckKind.TCP:
                flow = TcpFlow(self._engine, probe_id, spec)
            case CheckKind.HTTP | CheckKind.SSL:
                flow = self._stream(probe_id, spec, http_steps(spec))
            case CheckKind.SMTP:
                flow = self._stream(probe_id, spec, smtp_steps(spec))
            case CheckKind.UDP | CheckKind.DNS | CheckKind.PING:
                flow = DatagramFlow(self._engine, probe_id, spec)
            case CheckKind.MISC | CheckKind.FILE | CheckKind.BFD | CheckKind.AGENT:
                task = asyncio.get_running_loop().create_task(self._probe(spec))
                self._running[probe_id] = task
                task.add_done_callback(partial(self._on_done, probe_id))
                return
            case _:
                assert_never(spec.kind)
        self._running[probe_id] = flow
        self._engine.begin_soon(flow)

    def _keeping(self, probe_id: Id, spec: CheckSpec) -> Flow:
        """Return the next flow of a probe with ``keep_connection``."""
        if self._kept.is_unfit(spec):
            return self._closing(probe_id, spec)
        if self._kept.needs_syn(spec):
            return SynFlow(self._engine, probe_id, spec, self._half_open)
        kept = self._kept.take(spec, probe_id)
        return kept or KeptFlow(self._engine, probe_id, spec, self._tools)

    def _closing(self, probe_id: Id, spec: CheckSpec) -> Flow:
        return self._stream(probe_id, spec, http_steps(replace(spec, reconnect_interval=0.0)))

    def _mark(self, spec: CheckSpec, way: ForwardingPath) -> CheckSpec:
        """Return *spec* with the mark for *way*, and remember it."""
        if mark := self._marks.get(way, 0):
            # Replies of tunnelled packets do not show which server has sent them, so a shared port
            # would confuse them.
            own_port = way.tunnel is not Tunnel.NONE
            source = replace(spec.source, mark=mark, own_port=own_port)
            self._marked[spec] = replace(spec, source=source)
        else:
            self._marked[spec] = spec
        return self._marked[spec]

    def _stream(self, probe_id: Id, spec: CheckSpec, steps: list[Step]) -> Flow:
        return StreamFlow(self._engine, probe_id, spec, steps, self._tools)

    def _on_end(self, flow: Flow) -> None:
        probe_id: Id = flow.key
        if self._running.get(probe_id) is not flow:
            return  # it was cancelled
        result = flow.result
        again: Flow | None = None
        assert result is not None
        # isinstance() is slow for the subclasses of an abstract class.
        if type(flow) is KeptFlow:
            if result.phase is Phase.DONE:
                self._kept.put(flow)
            else:
                flow.drop()
                if flow.lacks_end:
                    self._kept.note_unfit(flow.spec)
                    again = self._closing(probe_id, flow.spec)
                elif flow.must_repeat:
                    again = KeptFlow(self._engine, probe_id, flow.spec, self._tools, reuses=False)
        elif type(flow) is SynFlow:
            self._kept.on_syn(flow.check, answered=result.ok)
            again = self._keeping(probe_id, flow.check) if result.ok else None
        elif type(flow) is DatagramFlow and flow.truncated:
            steps = dns_steps(flow.spec, int.from_bytes(os.urandom(2)))
            again = self._stream(probe_id, flow.spec, steps)
        if again is not None:
            self._running[probe_id] = again
            self._engine.begin_soon(again)
            return
        del self._running[probe_id]
        if self._waiting:
            self._start_next()
        self._on_result(probe_id, result)

    def _on_done(self, probe_id: Id, task: asyncio.Task[ProbeResult]) -> None:
        wanted = self._running.get(probe_id) is task
        if wanted:
            del self._running[probe_id]
        self._ending.discard(task)
        if not wanted and not task.cancelled():
            task.exception()  # mark the exception as retrieved; nothing needs it any more
        self._start_next()
        if wanted:
            self._on_result(probe_id, _outcome(task))

    def _start_next(self) -> None:
        """Start the first waiting probe, because another has ended."""
        if self._waiting and not self._closed:
            next_id = next(iter(self._waiting))
            self._launch(next_id, self._waiting.pop(next_id))

    async def _probe(self, spec: CheckSpec) -> ProbeResult:
        limit = spec.longest + CANCEL_DELAY
        if (prober := self._others.get(spec.kind)) is None:
            return ProbeResult(Phase.INTERNAL, f"no probe is registered for {spec.kind.value}")
        try:
            async with asyncio.timeout(limit):
                return await prober(spec)
        except TimeoutError:
            # The kinds have their own timeouts for slow servers. A task that is stuck beyond that
            # is lvskeeper's fault.
            return ProbeResult(Phase.INTERNAL, "the probe was stuck and was cancelled", limit)


def _outcome(task: asyncio.Task[ProbeResult]) -> ProbeResult:
    if task.cancelled():
        return ProbeResult(Phase.INTERNAL, "the probe was cancelled from outside")
    if (error := task.exception()) is not None:
        return ProbeResult(Phase.INTERNAL, f"{type(error).__name__}: {error}")
    return task.result()
