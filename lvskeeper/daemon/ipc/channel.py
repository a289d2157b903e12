"""Messages between the supervisor and a role: length-prefixed JSON over a socket pair."""

import asyncio
import socket
import struct
from itertools import islice
from typing import Final, final
lazy from collections.abc import Callable

import msgspec

from lvskeeper.core.health.evidence import Evidence
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.ipc.requests import AccessRules, Request, Response
from lvskeeper.daemon.specs.common import LifetimeScripts, Namespaces
from lvskeeper.daemon.specs.empty_pool import EmptyPool
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.events.event_ring import ForwardedEvent
from lvskeeper.observe.problem import Problem

MAX_MESSAGE: Final = 256 * 1024 * 1024
"""Largest message in bytes; 100,000 real servers that all differ need about a tenth."""

MAX_WARNINGS: Final = 3
"""Warnings about the file that ``status`` and ``doctor`` repeat."""

DUMP_MODE: Final = 0o640
"""An exporter in the daemon's group may read the dumps."""

MAX_OFFERED: Final = 256 * 1024
"""Bytes. If more is waiting in the channel, :meth:`Channel.offer` refuses a message."""

PIECE: Final = 256 * 1024
"""Bytes that are written in one turn of the event loop; a status may have many megabytes."""

_LENGTH: Final = struct.Struct("!I")
HEAD: Final = _LENGTH.size
"""Bytes before each message."""


@final
class Apply(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to a role: apply *spec*, an encoded ``DirectorMessage`` or other role's spec."""

    generation: int
    spec: msgspec.Raw
    reload: bool = False
    """Whether an operator requested it. The role may refuse that, but not a start or rollback."""


@final
class Stop(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to a role: end. With *remove*, first remove what lvskeeper has in the kernel.

    With ``lvs_keep_on_stop``, the kernel's state is kept despite *remove*.
    """

    remove: bool


@final
class DirectorFitness(msgspec.Struct, frozen=True):
    """What the IPVS process says of itself for the election. The supervisor only passes it on."""

    problem: str = ""
    """Why this director should not replace a master that works, as a clause."""
    has_connections: bool = False
    """Whether state sync has brought it the connections of its peer."""


@final
class DirectorHeartbeat(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to router: the IPVS process's event loop runs."""

    fitness: DirectorFitness = DirectorFitness()
    orders_at: float | None = None
    """As in the last ``OrdersCompared``."""


@final
class Report(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to a role: log the state and the counters of every instance."""


@final
class ServiceStates(msgspec.Struct, frozen=True, tag=True):
    """IPVS process to supervisor to router: the virtual servers that VRRP tracks, by name."""

    states: dict[str, Evidence]


@final
class CheckServices(msgspec.Struct, frozen=True, tag=True):
    """Router to supervisor to IPVS process: check these tracked virtual servers now."""

    names: tuple[str, ...]


@final
class NeedReadiness(msgspec.Struct, frozen=True, tag=True):
    """Router to supervisor: send :class:`Readiness`."""


@final
class Readiness(msgspec.Struct, frozen=True, tag=True):
    """IPVS process to supervisor to router: what a change of master must keep."""

    served: tuple[str, ...] = ()
    """The virtual servers whose real servers get clients."""
    problem: str = ""
    """Why connections may be lost, or why this is not known."""


@final
class Mail(msgspec.Struct, frozen=True, tag=True):
    """Router to supervisor: send a mail with *settings*, an encoded ``MailSpec``."""

    settings: msgspec.Raw
    subject: str
    body: str


@final
class Heartbeat(msgspec.Struct, frozen=True, tag=True):
    """A role to the supervisor, once a second: its event loop runs."""

    rounds: int = 0
    """Completed checks of the kernel's state. An event loop may run without making progress."""
    good: int = 0
    """Real servers that are up; instances that are MASTER."""
    total: int = 0
    """All real servers; all instances."""
    fitness: DirectorFitness = DirectorFitness()


@final
class EventBatch(msgspec.Struct, frozen=True, tag=True):
    """A role to the supervisor: events that it has logged."""

    events: tuple[ForwardedEvent, ...]
    lost: int = 0
    """Events before these that could not be sent."""


@final
class Applied(msgspec.Struct, frozen=True, tag=True):
    """A role to the supervisor: *generation* is in the kernel; its changes were read back."""

    generation: int
    operations: int = 0
    refused: int = 0
    """Operations that the kernel refused. Each was logged as an event and will be tried again."""
    virtual_servers: int = 0
    real_servers: int = 0
    instances: int = 0
    """VRRP instances."""
    changes: dict[str, int] = {}
    """The operations by kind."""
    idle: bool = False
    """The role has nothing to do, now and later: its process may end."""


@final
class Failed(msgspec.Struct, frozen=True, tag=True):
    """A role to the supervisor: *generation* could not be applied."""

    generation: int
    message: str
    hint: str
    status: ExitStatus
    intact: bool
    """Nothing was changed, and the old configuration still runs. If False, a new role must repair
    what was half applied."""


@final
class Stopped(msgspec.Struct, frozen=True, tag=True):
    """A role to the supervisor: all that had to be removed is gone, except *left*."""

    kept: bool = False
    left: tuple[str, ...] = ()
    """Why some of lvskeeper's entries are still in the kernel, one sentence each."""


@final
class LoadFile(msgspec.Struct, frozen=True, tag=True):
    """Supervisor to loader: load the configuration file."""

    allow_empty: bool = False
    """Accept a file that serves nothing, or no virtual server any more."""
    running: int = 0
    """Number of virtual servers in force."""


@final
class FileDiagnostic(msgspec.Struct, frozen=True):
    """An error or a warning about the configuration."""

    text: str
    """One line, with file and line number."""
    is_error: bool
    code: str = ""
    hint: str = ""
    reason: str = ""
    """As in ``Diagnostic``."""
    mistake: Problem | None = None
    """The problem, if it is a warning about something that stops clients or a fail-over."""
    stops_restart: bool = False
    """Whether that may work in the daemon that runs now, which must then go on."""


@final
class Loaded(msgspec.Struct, frozen=True, tag=True):
    """Loader to supervisor: a configuration file after parsing, lint and compilation."""

    spec: msgspec.Raw
    """The encoded ``DirectorMessage``; JSON's ``null`` when there are errors."""
    diagnostics: tuple[FileDiagnostic, ...]
    report: str
    """The errors and warnings as ``lvskeeper check`` prints them."""
    note: str = ""
    """Advice about all errors."""
    status: ExitStatus = ExitStatus.CONFIG
    """Exit status of a start that cannot use the file."""
    router: msgspec.Raw = msgspec.Raw(b"null")
    """The encoded ``RouterSpec``; JSON's ``null`` if the router role has nothing to do."""
    bfd: msgspec.Raw = msgspec.Raw(b"null")
    """The encoded ``BfdSpec``; JSON's ``null`` if no BFD session can exist."""
    snmp: msgspec.Raw = msgspec.Raw(b"null")
    """The encoded ``SnmpSpec``; JSON's ``null`` if no MIB is served."""
    control: AccessRules = AccessRules()
    """Who may use the control socket."""
    stop_delay: float = 0.0
    """Seconds that the daemon keeps serving after it has withdrawn its addresses; 0 if it announces
    none."""
    announces: bool = False
    """Whether a virtual server has its address on a device, for a routing daemon."""
    delays_copies: bool = False
    """Whether ``state_sync`` has ``copy_after``."""
    has_checks: bool = False
    """Whether the router needs the check process."""
    scripts: LifetimeScripts = LifetimeScripts()
    namespaces: Namespaces = Namespaces()
    virtual_servers: int = 0
    empty_pools: tuple[EmptyPool, ...] = ()
    fingerprint: str = ""
    """Equal for equal files; empty without a cluster, whose nodes compare it."""
    settings: msgspec.Raw = msgspec.Raw(b"{}")
    """The encoded ``SharedSettings``, which nodes compare if their files differ."""
    settings_digest: str = ""
    dumps: dict[str, str] = {}
    """The files of the dumps in keepalived's format, by their usual names."""
    dump_mode: int = DUMP_MODE
    files: msgspec.Raw = msgspec.Raw(b"{}")
    """The encoded ``FilesView``."""
    own_packets: tuple[OwnPackets, ...] = ()
    sync_packets: tuple[OwnPackets, ...] = ()
    """What must pass while a kernel table is full; ``sync_packets`` is for the IPVS namespace."""

    @property
    def errors(self) -> tuple[str, ...]:
        """The texts of the errors."""
        return tuple(found.text for found in self.diagnostics if found.is_error)

    @property
    def warnings(self) -> tuple[str, ...]:
        """The texts of the warnings."""
        return tuple(found.text for found in self.diagnostics if not found.is_error)

    @property
    def mistakes(self) -> tuple[Problem, ...]:
        """The problems among the warnings, each with its code as the subject."""
        return tuple(found.mistake for found in self.diagnostics if found.mistake)

    @property
    def other_warnings(self) -> tuple[FileDiagnostic, ...]:
        """The first warnings that are no problems."""
        others = (found for found in self.diagnostics if not (found.is_error or found.mistake))
        return tuple(islice(others, MAX_WARNINGS))


type ToDirector = Apply | Stop | SyncRole | CheckServices | Report | Request
type ToRouter = Apply | Stop | DirectorHeartbeat | ServiceStates | Readiness | Report | Request
type FromRole = (
    EventBatch
    | Heartbeat
    | Applied
    | Failed
    | Stopped
    | SyncRole
    | ServiceStates
    | CheckServices
    | NeedReadiness
    | Mail
    | Response
)

_ENCODER: Final = msgspec.json.Encoder()


def encode(message: msgspec.Struct) -> bytearray:
    """Return the bytes of *message*, preceded by their length."""
    data = bytearray(_LENGTH.size)
    _ENCODER.encode_into(message, data, _LENGTH.size)
    _LENGTH.pack_into(data, 0, len(data) - _LENGTH.size)
    return data


@final
class Channel:
    """One end of the channel between the supervisor and a role, for asyncio."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._sending = asyncio.Lock()
        self.ahead: Callable[[], None] = lambda: None
        """Called before each message is sent, so that waiting events are sent first."""

    @classmethod
    async def connect(cls, sock: socket.socket) -> Channel:
        """Return a channel that uses the connected *sock* and owns it."""
        reader, writer = await asyncio.open_connection(sock=sock, limit=2**20)
        return cls(reader, writer)

    async def send(self, message: msgspec.Struct) -> None:
        """Send *message*; raise ``ConnectionError`` if the other end is gone."""
        self.ahead()
        data = memoryview(encode(message))
        async with self._sending:
            try:
                while data:
                    piece, data = data[:PIECE], data[PIECE:]
                    self._writer.write(piece)
                    await self._writer.drain()
            except asyncio.CancelledError:
                self._writer.write(data)  # finish the message to keep the stream in sync
                raise

    def offer(self, message: msgspec.Struct) -> bool:
        """Queue *message* without waiting; return False if too much waits already."""
        if self._sending.locked() or self._writer.transport.get_write_buffer_size() > MAX_OFFERED:
            return False
        if not self._writer.is_closing():
            self._writer.write(encode(message))
        return True

    async def receive[Message](self, decoder: msgspec.json.Decoder[Message]) -> Message | None:
        """Return the next message, or ``None`` if the other end is gone."""
        try:
            (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
            if length > MAX_MESSAGE:
                raise ValueError(f"message of {length} bytes on a role channel")
            return decoder.decode(await self._reader.readexactly(length))
        except asyncio.IncompleteReadError, ConnectionError:
            return None

    def close(self) -> None:
        """Close this end."""
        self._writer.close()
