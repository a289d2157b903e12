"""Writes the flight recorder's files: on request, and shortly after a failure."""

import asyncio
import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final, final
lazy import gzip

import msgspec

from lvskeeper import __version__
from lvskeeper.daemon.ipc.requests import NOTHING, RequestError, Response
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.kernel.system.safe_paths import held, make_folder
from lvskeeper.observe.events.catalogue import FlightRecorded, UpkeepFailed
from lvskeeper.observe.events.event_ring import Entry, EventRing
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.probe_records import FORM, LEVEL
from lvskeeper.observe.views.snapshot import SOCKET_NAME
from lvskeeper.units import format_duration

FOLDER: Final = "flight"
"""Name of the folder in the runtime directory."""
MAX_FILES: Final = 8
"""Files to keep; the oldest is deleted first."""
RECORDING_DELAY: Final = 3.0
"""Seconds between a trigger and its recording, which thus shows what followed."""
MIN_RECORDING_INTERVAL: Final = 60.0
"""Seconds. Shortest time between two automatic recordings."""
STARTUP_DELAY: Final = 15.0
"""Seconds after the start in which nothing triggers a recording: state changes are normal then."""

TRIGGERS: Final = frozenset(
    {"quorum_lost", "role_died", "role_stuck", "vrrp_contention_began", "director_silent"}
)
"""Events that trigger a recording. A change from or to MASTER triggers one too."""


@final
class _Recording(msgspec.Struct, frozen=True):
    """:class:`~lvskeeper.observe.views.recording.Flight` with the JSON that the roles sent."""

    form: int
    version: str
    reason: str
    time: float
    at: float
    events: tuple[Entry, ...]
    lost: int
    director: msgspec.Raw
    router: msgspec.Raw
    problems: tuple[str, ...]


@final
class FlightRecorder:
    """Writes the records that *collect* returns for the IPVS process and the router."""

    def __init__(
        self,
        collect: Callable[[], Awaitable[tuple[Response | RequestError, Response | RequestError]]],
        ring: EventRing,
        run_dir: Path,
        emit: Emit,
    ) -> None:
        self._collect = collect
        self._ring = ring
        self._folder = run_dir / FOLDER
        self._emit = emit
        self._born = time.monotonic()
        self._written = -MIN_RECORDING_INTERVAL
        self._waiting: asyncio.TimerHandle | None = None
        self._writing: asyncio.Task[None] | None = None

    def on_entry(self, entry: Entry) -> None:
        """Schedule a recording if *entry* triggers one."""
        now = time.monotonic()
        if (
            self._waiting is not None
            or now - self._born < STARTUP_DELAY
            or now - self._written < MIN_RECORDING_INTERVAL
        ):
            return
        if entry.event in TRIGGERS or _is_change_of_master(entry):
            loop = asyncio.get_running_loop()
            self._waiting = loop.call_later(RECORDING_DELAY, self._begin, entry.event)

    def close(self) -> None:
        """Cancel a recording that waits or is being written."""
        if self._waiting is not None:
            self._waiting.cancel()
            self._waiting = None
        if self._writing is not None:
            self._writing.cancel()

    async def write(self, reason: str) -> Path:
        """Write a recording and return its path; raise :class:`RequestError` if that fails."""
        began = time.monotonic()
        parts: list[msgspec.Raw] = []
        problems: list[str] = []
        for found in await self._collect():
            if isinstance(found, RequestError):
                parts.append(NOTHING)
                if found.problem.code != "not_found":
                    problems.append(found.problem.message)
            else:
                parts.append(found.body)
        made = _Recording(
            FORM,
            __version__,
            reason,
            time.time(),
            time.monotonic(),
            self._ring.entries(),
            self._ring.lost,
            parts[0],
            parts[1],
            tuple(problems),
        )
        body = gzip.compress(msgspec.json.encode(made), LEVEL)
        path = self._folder / f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime(made.time))}.json.gz"
        try:
            self._put(path, body)
        except OSError as error:
            hint = "The runtime directory must be writable and have free space; /run is usual."
            raise RequestError("internal", f"{path}: {error.strerror}", hint) from error
        took = format_duration(time.monotonic() - began)
        self._emit(FlightRecorded(str(path), reason, len(body), took))
        return path

    def share(self, path: Path) -> None:
        """Let the control socket's group, which may request recordings, read *path*."""
        with contextlib.suppress(OSError):
            group = (self._folder.parent / SOCKET_NAME).stat().st_gid
            with held(self._folder) as folder, held(folder / path.name) as file:
                for shared in (folder, file):
                    os.chown(shared, -1, group)

    def _put(self, path: Path, body: bytes) -> None:
        make_folder(self._folder, 0o750)
        with held(self._folder) as folder:
            write_whole(folder / path.name, body, mode=0o640)
            # Never delete the new file: if the clock was set back, older files have later names.
            others = sorted(old for old in folder.glob("*.json.gz") if old.name != path.name)
            for old in others[: 1 - MAX_FILES]:
                old.unlink(missing_ok=True)

    def _begin(self, reason: str) -> None:
        self._waiting = None
        self._written = time.monotonic()
        self._writing = asyncio.get_running_loop().create_task(self._write_quietly(reason))

    async def _write_quietly(self, reason: str) -> None:
        try:
            await self.write(reason)
        except RequestError as error:
            self._emit(UpkeepFailed(error.problem.message, error.problem.hint))


def _is_change_of_master(entry: Entry) -> bool:
    if entry.event != "vrrp_state_changed":
        return False
    fields = msgspec.json.decode(entry.fields, type=dict[str, object])
    return "MASTER" in {fields.get("old"), fields.get("new")}
