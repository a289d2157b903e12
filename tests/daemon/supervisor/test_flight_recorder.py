"""When the flight recorder writes by itself, and what it keeps."""

import asyncio
import os
import signal
from pathlib import Path

import msgspec
import pytest
from support.daemon.running_supervisor import GOOD, running
from support.waiting import LIMIT

from lvskeeper.daemon.ipc.requests import RequestError, Response
from lvskeeper.daemon.supervisor import flight_recorder as room
from lvskeeper.daemon.supervisor.flight_recorder import FlightRecorder
from lvskeeper.observe.events.event_ring import Entry, EventRing, ForwardedEvent
from lvskeeper.observe.views.recording import RouterFlight, read_flight
lazy from lvskeeper.observe.events.event import Event

pytestmark = [pytest.mark.integration, pytest.mark.asyncio, pytest.mark.steady_clock(skip=False)]


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(room, "RECORDING_DELAY", 0.01)
    monkeypatch.setattr(room, "STARTUP_DELAY", 0.0)


class Bench:
    def __init__(self, run_dir: Path) -> None:
        self.reported: list[Event] = []
        self.came = asyncio.Event()
        self.diary = EventRing()
        self.folder = run_dir / "flight"
        self.flight_recorder = FlightRecorder(self.parts, self.diary, run_dir, self.report)

    async def parts(self) -> tuple[Response | RequestError, Response | RequestError]:
        router = msgspec.Raw(msgspec.json.encode(RouterFlight()))
        return RequestError("timed_out", "the director role did not answer"), Response(1, router)

    def happen(self, name: str, **fields: str) -> Entry:
        event = ForwardedEvent(1.0, 2.0, "notice", name, msgspec.Raw(msgspec.json.encode(fields)))
        entry = self.diary.note("router", event)
        self.flight_recorder.on_entry(entry)
        return entry

    @property
    def waits(self) -> bool:
        """Whether a recording is about to be written."""
        return self.flight_recorder._waiting is not None

    def report(self, event: Event) -> None:
        self.reported.append(event)
        self.came.set()

    async def file(self) -> Path:
        async with asyncio.timeout(LIMIT):
            await self.came.wait()
        (found,) = self.folder.glob("*.gz")
        return found


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("vrrp_state_changed", {"old": "BACKUP", "new": "MASTER"}),
        ("vrrp_state_changed", {"old": "MASTER", "new": "FAULT"}),
        ("quorum_lost", {}),
        ("role_died", {}),
    ],
)
async def test_it_writes_after_what_is_worth_it(
    tmp_path: Path, name: str, fields: dict[str, str]
) -> None:
    bench = Bench(tmp_path)
    entry = bench.happen(name, **fields)
    flight = read_flight(await bench.file())
    assert (flight.reason, flight.events) == (name, (entry,))
    assert flight.director is None
    assert flight.router == RouterFlight()
    assert flight.problems == ("the director role did not answer",)
    assert [event.NAME for event in bench.reported] == ["flight_recorded"]


async def test_other_events_and_the_same_again_soon_write_nothing(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.happen("vrrp_state_changed", old="INIT", new="BACKUP")
    bench.happen("link_changed")
    assert not bench.waits
    bench.happen("quorum_lost")
    assert bench.waits
    await bench.file()
    bench.happen("quorum_lost")
    assert not bench.waits


async def test_the_start_is_nothing_special(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(room, "STARTUP_DELAY", 60.0)
    bench = Bench(tmp_path)
    bench.happen("vrrp_state_changed", old="BACKUP", new="MASTER")
    assert not bench.waits


async def test_only_the_newest_files_are_kept(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.folder.mkdir()
    for number in range(10):
        (bench.folder / f"20200101-00000{number}.json.gz").touch()
    path = await bench.flight_recorder.write("a test")
    kept = sorted(bench.folder.iterdir())
    assert len(kept) == room.MAX_FILES
    assert kept[-1] == path
    assert path.stat().st_mode & 0o777 == 0o640


async def test_a_full_disk_is_reported(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.folder.touch()  # no directory
    bench.happen("quorum_lost")
    async with asyncio.timeout(LIMIT):
        await bench.came.wait()
    assert [event.NAME for event in bench.reported] == ["upkeep_failed"]


async def test_the_death_of_a_role_is_recorded_by_the_daemon(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.supervisor.request_handler.ROLE_TIMEOUT", 0.2)
    async with running(tmp_path, GOOD) as daemon:
        await daemon.until("daemon_ready")
        pid = int((tmp_path / "applied").read_text().split()[0])
        os.kill(pid, signal.SIGKILL)
        await daemon.until("flight_recorded")
        (file,) = (tmp_path / "flight").glob("*.gz")
        flight = read_flight(file)
    assert flight.reason == "role_died"
    reported = [(entry.role, entry.event) for entry in flight.events]
    assert ("supervisor", "daemon_started") in reported
    assert ("supervisor", "role_died") in reported
    # What is there of the director in its first moments has no answer to give
    assert flight.director is None


async def test_a_clock_that_was_set_back_costs_no_recording(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    bench.folder.mkdir()
    for second in range(room.MAX_FILES):
        (bench.folder / f"20990101-00000{second}.json.gz").touch()
    assert (await bench.flight_recorder.write("asked for")).exists()
    assert len([*bench.folder.glob("*.gz")]) == room.MAX_FILES


@pytest.mark.root
async def test_the_group_of_the_control_socket_reads_what_it_asked_for(tmp_path: Path) -> None:
    bench = Bench(tmp_path)
    (tmp_path / "control.sock").touch()
    os.chown(tmp_path / "control.sock", -1, 54321)
    own = await bench.flight_recorder.write("quorum_lost")
    own = own.rename(own.with_name("20200101-000000.json.gz"))
    path = await bench.flight_recorder.write("asked for")
    bench.flight_recorder.share(path)
    assert [file.stat().st_gid for file in (bench.folder, path, own)] == [54321, 54321, 0]
    assert [file.stat().st_mode & 0o777 for file in (bench.folder, path)] == [0o750, 0o640]
