"""Probes over TCP and TLS; a state machine controls each conversation."""

import contextlib
import errno
import socket
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from math import inf
from time import monotonic
from typing import Final, final

import msgspec

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import CheckSpec, Phase, Regex, Source, Tls
from lvskeeper.probes.engine import FAILED, READ, WRITE, Engine, Flow
from lvskeeper.probes.errors import ProbeError, timeout_detail
from lvskeeper.probes.protocol import ProbeProtocol
from lvskeeper.probes.proxy_header import header_for
from lvskeeper.probes.regex_search import Searcher
from lvskeeper.probes.sockets import open_socket
from lvskeeper.probes.stream_causes import exchange_cause, stream_cause
from lvskeeper.probes.tcp_options import read_offer
from lvskeeper.probes.tls import Contexts, GetContext, TlsProtocol, TlsSession
from lvskeeper.units import Address

READ_SIZE: Final = 65_536
"""The limit of bytes to read at a time, before other probes continue."""
MAX_PROBE_TIMEOUT: Final = 600.0
"""Seconds. Time limit of a whole probe without a ``check_timeout``: a slow answer must end, too."""

_UNDER_WAY: Final = frozenset({0, errno.EINPROGRESS})


@final
class Step(msgspec.Struct, eq=False):
    """One conversation of a probe."""

    to: Address
    port: int
    source: Source
    limit: float
    """Seconds. Timeout of the connection, of each wait for data, and of the regex search."""
    protocol: ProbeProtocol
    tls: Tls | None = None
    name: str | None = None
    """Server name for TLS."""
    regex: Regex | None = None
    text: bytearray | None = None
    """The text that the regex searches."""
    about: str = ""
    """Prefix of the failure text."""
    own: bool = True
    """Whether it connects to the real server itself."""
    header: bool = False
    """Whether a PROXY header comes first, even before TLS."""
    first_line: Callable[[], bytes] | None = None
    """Returns a part that is searched first; a match there decides without the rest."""


@final
@dataclass(frozen=True, slots=True)
class Tools:
    """What all probes share."""

    contexts: Contexts
    searcher: Searcher


class ConnectedFlow(Flow):
    """A probe over TCP."""

    __slots__ = ()

    def _connect(self, sock: socket.SocketType, to: Address, port: int) -> None:
        self._sock = sock
        code = sock.connect_ex((socket.inet_ntop(sock.family, to), port))
        if code not in _UNDER_WAY:
            raise OSError(code, "")
        self._engine.first_packets += 1
        self._watch(sock, WRITE)

    @staticmethod
    def _raise_error(sock: socket.SocketType) -> None:
        """Raise ``OSError`` if the connection has failed."""
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, "")


@final
class TcpFlow(ConnectedFlow):
    """TCP_CHECK: connects, and nothing else."""

    __slots__ = ("_spec",)

    def __init__(self, engine: Engine, key: Hashable, spec: CheckSpec) -> None:
        super().__init__(engine, key)
        self._spec = spec

    def _begin(self) -> None:
        spec = self._spec
        self._engine.limit(self, spec.connect_timeout)
        sock = open_socket(spec.address, spec.source, socket.SOCK_STREAM)
        self._connect(sock, spec.address, spec.port)

    def ready(self, mask: int) -> None:
        """Continue the probe; *mask* says what the socket is ready for."""
        sock = self._sock
        assert sock is not None
        if mask & FAILED:
            self._raise_error(sock)
        if self._engine.reads_offers:
            self.offer = read_offer(sock)
        spec, closing = self._spec, self._engine.closing
        server = spec.address, spec.port
        # A configured source port must be free for the next probe.
        if closing.wants(server) and not spec.source.port:
            self._engine.release(self)
            self._sock = None
            closing.add(server, sock)
        self.end(Phase.DONE)


class StreamFlow(ConnectedFlow):
    """Executes the steps in turn; the first failure ends the probe."""

    __slots__ = (
        "_cancel_search",
        "_connecting_since",
        "_ends",
        "_enough_at",
        "_kind",
        "_longest",
        "_protocol",
        "_session",
        "_step",
        "_steps",
        "_tools",
        "_unsent",
    )

    _connecting_since: float
    _ends: float
    """When the whole probe must have ended."""
    _enough_at: float
    """When a response whose rest cannot change the result counts as complete."""

    _step: Step
    _protocol: ProbeProtocol
    _unsent: bytes
    """The rest of what the socket did not take at once."""

    def __init__(
        self, engine: Engine, key: Hashable, spec: CheckSpec, steps: list[Step], tools: Tools
    ) -> None:
        super().__init__(engine, key)
        if spec.proxy_header:
            for step in steps:
                step.header = step.port == spec.port
        self._longest = spec.check_timeout or MAX_PROBE_TIMEOUT
        self._kind = spec.kind
        self._steps = steps
        self._tools = tools
        self._session: TlsSession | None = None
        self._cancel_search: Callable[[], None] | None = None

    def expire(self) -> None:
        """Handle the timeout; the server is not at fault while the step waits for lvskeeper itself.

        The step waits for lvskeeper while TLS files are being read, and while all search threads
        are busy.
        """
        if self.phase is Phase.INTERNAL:
            self.end(Phase.INTERNAL, f"{self.doing} takes too long")
        elif self._step.first_line and self._sock is not None and self._protocol.may_pass:
            self._disconnect()  # the server keeps the connection open
        elif monotonic() >= self._ends:
            number = errno.ETIMEDOUT if self.is_unanswered else 0
            self.end(Phase.TIMEOUT, timeout_detail(self.doing, self._longest), number)
        elif self._step.first_line and (answer := self._step.text):
            cause = exchange_cause(answer, Cause.OPEN_ANSWER)
            self.end(Phase.TIMEOUT, timeout_detail(self.doing, self.limit), cause=cause)
        else:
            super().expire()

    def _cause_of(self, error: ProbeError | OSError) -> Cause | None:
        cause = stream_cause(self._kind, self.phase, error, super()._cause_of(error))
        if cause is Cause.OTHER_ANSWER and self._step.first_line:
            return exchange_cause(self._step.text or b"", cause)
        return cause

    def _begin(self) -> None:
        self._ends = monotonic() + self._longest
        self._take_step()

    def _wait(self) -> None:
        """Let the timeout of a step begin again."""
        limit, left = self._step.limit, self._ends - monotonic()
        self._engine.limit(self, limit if limit < left else max(0.0, left))

    def _take_step(self) -> None:
        if not self._steps:
            self.end(Phase.DONE)
            return
        step = self._step = self._steps.pop(0)
        self.about = step.about
        self._enough_at = inf
        self._open_connection(step)

    def _open_connection(self, step: Step) -> None:
        self._wait()
        if step.tls is None:
            self._go(step)
            return
        self.phase, self.doing = Phase.INTERNAL, "reading TLS files"
        self._tools.contexts.use(step.tls, self._on_context)

    def _on_context(self, get_context: GetContext) -> None:
        """Continue after the TLS files were read, or could not be read."""
        step = self._step
        if self.result is not None or step.tls is None:
            return
        try:
            self._session = TlsSession(get_context(), step.name)
            self._go(step)
        except Exception as error:  # noqa: BLE001 - the engine does not catch errors here
            self.fail(error)

    def _use_protocol(self, step: Step) -> ProbeProtocol:
        if self._session is None or step.tls is None:
            self._protocol = step.protocol
        else:
            self._protocol = TlsProtocol(step.protocol, self._session, step.tls)
        return self._protocol

    def _go(self, step: Step) -> None:
        self.phase, self.doing = Phase.CONNECT, "connecting"
        self._use_protocol(step)
        self._connecting_since = monotonic()
        self._connect(open_socket(step.to, step.source, socket.SOCK_STREAM), step.to, step.port)

    def ready(self, mask: int) -> None:
        """Continue the probe; *mask* says what the socket is ready for."""
        sock, protocol = self._sock, self._protocol
        assert sock is not None
        if self.mask == READ:
            self._receive(sock, protocol)
        elif self.phase is Phase.CONNECT:
            if mask & FAILED:
                self._raise_error(sock)
            self.round_trip = monotonic() - self._connecting_since
            if self._engine.reads_offers and self._step.own:
                self.offer = read_offer(sock)
            header = header_for(sock) if self._step.header else b""
            self._send(sock, protocol, header + protocol.start())
        else:
            self._send(sock, protocol, self._unsent)

    def _send(self, sock: socket.SocketType, protocol: ProbeProtocol, data: bytes) -> None:
        """Send *data*, then wait for the server's reply."""
        if data:
            self.phase, self.doing = Phase.SEND, "sending"
            try:
                sent = sock.send(data)
            except BlockingIOError:
                sent = 0
            if sent < len(data):
                self._unsent = data[sent:]
                if self.peers is None:  # the first request on a kept connection
                    self._wait()
                if self.mask != WRITE:
                    self._watch_for(WRITE)
                return
        if protocol.done:
            self._disconnect()
            return
        self.phase, self.doing = protocol.phase, protocol.doing
        if protocol.phase is not Phase.TLS:  # the TLS handshake shares the connect timeout
            self._wait()
        if self.mask != READ:
            self._watch_for(READ)

    def _receive(self, sock: socket.SocketType, protocol: ProbeProtocol) -> None:
        try:
            data = sock.recv(READ_SIZE)
        except ConnectionResetError, BrokenPipeError:
            # A server that replies and closes without reading the request sends a reset.
            if not protocol.may_end:
                raise
            data = b""
        if not data:
            protocol.end()
        elif (answer := protocol.receive(data)) or not (
            protocol.done or self._has_enough(protocol)
        ):
            self._send(sock, protocol, answer)
            self._search_first_line()
            return
        if protocol.done or data:
            self._disconnect()

    def _search_first_line(self) -> None:
        """Start the search of the first line once, and keep reading meanwhile."""
        step = self._step
        if (
            step.regex
            and step.first_line
            and self._cancel_search is None
            and self._protocol.may_pass
        ):
            self._cancel_search = self._tools.searcher.search(
                step.regex, [step.first_line()], lambda: None, self._on_first_line
            )

    def _on_first_line(self, error: ProbeError | None) -> None:
        regex = self._step.regex
        if regex is not None and (error is None) is not regex.forbidden:
            self._on_found(error)

    def _has_enough(self, protocol: ProbeProtocol) -> bool:
        """Return whether an answer has gone on for so long that its end does not matter.

        This requires data to arrive after a whole step timeout, so a server that stalls still
        fails.
        """
        if not protocol.may_pass:
            return False
        now = monotonic()
        self._enough_at = min(self._enough_at, now + self._step.limit)
        return now >= self._enough_at

    def _disconnect(self) -> None:
        """Disconnect, because the server has sent all that is needed."""
        step = self._step
        self.remark = self.remark or self._protocol.remark
        if self._session is not None and (end := self._session.expires) is not None:
            self.expires = end if self.expires is None else min(end, self.expires)
            self.distrust = self.distrust or self._session.distrust
        self._end_connection()
        if step.regex is None:
            self._take_step()
            return
        self._wait()
        self.phase, self.doing = Phase.INTERNAL, "waiting for other regex searches"
        if self._cancel_search is not None:
            self._cancel_search()
        texts = [bytes(step.text or b"")]
        if step.first_line and (line := step.first_line()):
            texts.insert(0, line)
        self._cancel_search = self._tools.searcher.search(
            step.regex, texts, self._on_search, self._on_found
        )

    def _end_connection(self) -> None:
        if self._session is not None:
            self._say_farewell(self._session)
        self._close()

    def _on_search(self) -> None:
        self.phase, self.doing = Phase.BODY, "searching the body"

    def _on_found(self, error: ProbeError | None) -> None:
        self._cancel_search = None
        if self.result is not None:
            return
        if error is not None:
            self.fail(error)
            return
        try:
            self._take_step()
        except Exception as caught:  # noqa: BLE001 - the engine does not catch errors here
            self.fail(caught)

    def _say_farewell(self, session: TlsSession) -> None:
        """End TLS, just before the socket is closed."""
        self._session = None
        if self._sock is not None:
            with contextlib.suppress(OSError):  # send it only if that does not block
                self._sock.send(session.farewell())

    def _release(self) -> None:
        if self._session is not None:
            self._say_farewell(self._session)
        super()._release()
        if self._cancel_search is not None:
            self._cancel_search()
            self._cancel_search = None
