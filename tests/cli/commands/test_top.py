"""The screen of ``lvskeeper top``, driven by its keys."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support.observe.incidents import Incident

pytest.importorskip("textual", reason="textual is an extra: pip install 'lvskeeper[top]'")

from textual.app import App
from textual.pilot import Pilot
from textual.widgets import DataTable, RichLog, Static

from lvskeeper.cli.commands.top import install_command
from lvskeeper.cli.top_app import TopApp
from lvskeeper.core.health.spec import Phase
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.events.event_ring import EventsView
from lvskeeper.observe.views.snapshot import Snapshot

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]


class Daemon:
    """Answers with an incident, until it is *dead*."""

    def __init__(self, it: Incident, seen: Snapshot) -> None:
        self.it = it
        self.seen = seen
        self.dead = False
        self.asked: list[str] = []

    def snapshot(self) -> Snapshot:
        if self.dead:
            raise OperatorError("no daemon answers", status=ExitStatus.NO_DAEMON)
        return self.seen

    def get(self, path: str, kind: type[EventsView]) -> EventsView:
        self.asked.append(path)
        entries = () if "after" in path else self.it.diary.newest(50)
        return kind(self.seen.daemon.pid, self.it.diary.last, 0, entries)


async def incident() -> Daemon:
    it = Incident()
    it.script("chk", well=True)
    it.wait(5)
    for _ in range(3):
        it.probe("198.51.100.2:8080", Phase.CONNECT, "connection refused")
        it.wait(1)
    return Daemon(it, await it.snapshot())


@asynccontextmanager
async def driven(daemon: Daemon) -> AsyncIterator[tuple[TopApp, Pilot[None]]]:
    app = TopApp(daemon, 3600)
    async with app.run_test(size=(140, 40)) as pilot:
        await settle(app, pilot)
        yield app, pilot


async def settle(app: App[None], pilot: Pilot[None]) -> None:
    """Wait until what was asked is answered and shown."""
    await app.workers.wait_for_complete()
    await pilot.pause()


def rows(app: TopApp, part: str) -> list[list[str]]:
    table = app.query_one(f"#table-{part}", DataTable)
    return [[cell.plain for cell in table.get_row_at(row)] for row in range(table.row_count)]


def head(app: TopApp) -> str:
    return str(app.query_one("#head", Static).render())


async def test_keys_choose_the_tables_and_what_is_down_comes_first() -> None:
    daemon = await incident()
    async with driven(daemon) as (app, pilot):
        assert "MASTER; 1 service up; 1 of 2 real servers up" in head(app)
        assert [row[0] for row in rows(app, "rs")] == ["198.51.100.2:8080", "198.51.100.1:8080"]
        assert [row[2] for row in rows(app, "rs")] == ["DOWN", "up"]
        assert rows(app, "rs")[0][-1].endswith("connect: connection refused")
        await pilot.press("2")
        await pilot.pause()
        assert rows(app, "vs")[0][:2] == ["tcp 192.0.2.100:80", "up"]
        assert rows(app, "vs")[0][-1] == "eth0"
        await pilot.press("1")
        await pilot.pause()
        assert rows(app, "vrrp")[0][:2] == ["one", "MASTER"]


async def test_a_line_is_explained_in_the_words_of_explain() -> None:
    async with driven(await incident()) as (app, pilot):
        await pilot.press("3")
        await pilot.pause()
        await pilot.press("e")
        await pilot.pause()
        text = str(app.screen.query_one("#explanation", Static).render())
        assert text.startswith("198.51.100.2:8080 of tcp 192.0.2.100:80 has been down for ")
        assert "HTTP_GET 198.51.100.2:8080 fails: connect: connection refused" in text
        await pilot.press("escape")
        await pilot.pause()
        assert len(app.screen_stack) == 1


async def test_a_daemon_that_dies_has_no_state_until_it_answers_again() -> None:
    daemon = await incident()
    async with driven(daemon) as (app, pilot):
        daemon.dead = True
        app.poll()
        await settle(app, pilot)
        assert head(app).startswith("NO ANSWER: no daemon answers; it last answered ")
        assert rows(app, "rs") == []
        await pilot.press("e")
        await pilot.pause()
        assert len(app.screen_stack) == 1
        daemon.dead = False
        app.poll()
        await settle(app, pilot)
        assert rows(app, "rs")[0][2] == "DOWN"


async def test_events_are_asked_for_once_and_then_from_the_last_on() -> None:
    daemon = await incident()
    async with driven(daemon) as (app, pilot):
        app.poll()
        await settle(app, pilot)
        last = daemon.it.diary.last
        assert daemon.asked == ["/events?last=200", f"/events?after={last}"]
        shown = "\n".join(line.text for line in app.query_one("#events", RichLog).lines)
        assert "vrrp_state_changed" in shown
        assert shown.count("BACKUP, MASTER") == 1
        assert "vips_held" not in shown


async def test_q_ends_it() -> None:
    async with driven(await incident()) as (app, pilot):
        await pilot.press("q")
        await pilot.pause()
        assert not app.is_running


async def test_a_small_terminal_shows_all_tables_and_their_lines() -> None:
    daemon = await incident()
    app = TopApp(daemon, 3600)
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        _verdict, _problem, tabs, *_ = app.screen._compositor.render_strips()
        assert "7 Sync" in "".join(part.text for part in tabs)
        assert app.query_one("#table-rs", DataTable).size.height >= 13


async def test_a_small_terminal_shows_why_a_server_is_down_and_a_key_for_help() -> None:
    app = TopApp(await incident(), 3600)
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        await pilot.press("3")
        await settle(app, pilot)
        screen = [strip.text for strip in app.screen._compositor.render_strips()]
        assert any("DOWN" in line and "connection refused" in line for line in screen), screen
        assert "? Help" in screen[-1]
        await pilot.press("question_mark")
        assert "explain the line" in str(app.screen.query_one("#explanation", Static).content)


async def test_a_small_terminal_shows_the_whole_reason_beside_the_longest_address() -> None:
    address = "2001:db8:1234:5678:9abc:def0:1234:5678"
    server = f"real_server {address} 8080 {{\nTCP_CHECK {{\n}}\n}}\n"
    it = Incident(f"virtual_server 2001:db8::1 80 {{\nprotocol TCP\n{server}}}\n")
    for _ in range(3):
        it.probe(f"[{address}]:8080", Phase.CONNECT, "connection refused")
        it.wait(1)
    app = TopApp(Daemon(it, await it.snapshot()), 3600)
    async with app.run_test(size=(80, 24)) as pilot:
        await settle(app, pilot)
        await pilot.press("3")
        await settle(app, pilot)
        screen = [strip.text for strip in app.screen._compositor.render_strips()]
        top = next(number for number, line in enumerate(screen) if "WHY" in line)
        assert screen[top + 1].split()[:2] == [f"[{address}]:8080", "DOWN"]
        column = slice(screen[top].index("WHY"), screen[top].index("VIR"))
        reason = " ".join(line[column] for line in screen[top + 1 : top + 4])
        assert " ".join(reason.split()) == "TCP_CHECK: connect: connection refused"


async def test_an_environment_of_uv_has_no_pip(tmp_path: Path) -> None:
    (tmp_path / "uv-receipt.toml").touch()
    assert install_command(tmp_path) == f"uv pip install --python {tmp_path}/bin/python3 textual"


@pytest.mark.parametrize(
    ("prefix", "command"),
    [
        ("/home/a/.local/share/pipx/venvs/lvskeeper", "pipx inject lvskeeper textual"),
        ("/opt/pipx/venvs/lvskeeper", "sudo PIPX_HOME=/opt/pipx pipx inject lvskeeper textual"),
        ("/opt/lvskeeper", "/opt/lvskeeper/bin/python3 -m pip install textual"),
    ],
)
async def test_the_missing_library_goes_where_lvskeeper_is(prefix: str, command: str) -> None:
    assert install_command(Path(prefix)) == command
