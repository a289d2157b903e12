"""The screen of ``lvskeeper top``, with textual."""

import json
import textwrap
import time
from collections.abc import Sequence
from typing import ClassVar, Final, Protocol, final

from rich.text import Text
from textual import work
from textual.app import App, ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.screen import ModalScreen
from textual.widgets import DataTable, Footer, RichLog, Static, TabbedContent, TabPane

from lvskeeper.cli.commands.explain import explanations
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events.event_ring import Entry, EventsView
from lvskeeper.observe.status.peers import peer_lines
from lvskeeper.observe.status.problem_text import briefly, headline, verdict
from lvskeeper.observe.status.text import SECTIONS
from lvskeeper.observe.views.snapshot import Snapshot

TITLES: Final = {
    "vrrp": "VRRP", "vs": "Virtual", "rs": "Real", "checks": "Checks", "overrides": "Overrides",
    "lips": "LIPs", "sync": "Sync", "bfd": "BFD",
}  # fmt: skip
"""Titles of the tables; all of them fit into 80 columns."""
MAX_PROBLEMS: Final = 5
"""Lines for problems above the tables."""
SHORT: Final = 30
"""Screens with fewer lines show less above and below the table."""
KINDS: Final = {"vrrp": "instance", "bfd": "bfd", "vs": "vs", "rs": "rs"}
"""Tables whose rows can be explained, each with its kind in ``lvskeeper explain``."""
MAX_ROWS: Final = 500
"""Lines of a table; problems come first."""
EVENTS: Final = 200
"""Events that are kept on the screen."""
IMPORTANT: Final = frozenset({"notice", "warning", "error"})
"""The levels of the events that are shown."""
NARROW: Final = 120
"""On screens with fewer columns, the reason stands next to the state."""
MIN_REASON_WIDTH: Final = 15
"""Minimum width of a reason in columns, even if it then extends beyond the screen."""
HELP: Final = """\
1 to 8       choose a table
up, down     choose a line; what fails comes first
left, right  show more columns
e            explain the line
?            show this help
q            close it, or quit"""

_STYLES: Final = {
    "MASTER": "green", "up": "green", "UP": "green", "ok": "green", "BACKUP": "cyan",
    "REPLICA": "cyan", "replica": "cyan", "idle": "cyan",
    "FAULT": "bold red", "DOWN": "bold red", "exhausted": "bold red", "INIT": "yellow",
    "WEAK": "yellow", "SUSPECT": "yellow", "SORRY": "yellow", "nearly full": "yellow",
}  # fmt: skip


class Daemon(Protocol):
    """The source of the data: a client of the control socket."""

    def snapshot(self) -> Snapshot:
        """Return the state of the daemon; raise :class:`OperatorError`."""

    def get(self, path: str, kind: type[EventsView]) -> EventsView:
        """Return what is at *path*; raise :class:`OperatorError`."""


@final
class ExplainScreen(ModalScreen[None]):
    """The chain of reasons of one line."""

    CSS = """
    ExplainScreen { align: center middle; }
    ExplainScreen VerticalScroll {
        width: 90%; height: auto; max-height: 80%; border: round $accent; padding: 1 2;
        background: $surface;
    }
    """
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,e,q,enter", "dismiss", "Close"),
    ]

    def __init__(self, text: str) -> None:
        super().__init__()
        self._text = text

    def compose(self) -> ComposeResult:
        """Show the text."""
        with VerticalScroll():
            yield Static(self._text, id="explanation", markup=False)


@final
class TopApp(App[None]):
    """The application, which polls the daemon every *period* seconds."""

    TITLE = "lvskeeper top"

    CSS = """
    #head { padding: 0 1; height: auto; }
    .-short #head { text-wrap: nowrap; text-overflow: ellipsis; }
    .-short #head.gone { text-wrap: wrap; }
    #head.gone { background: $error; color: $text; }
    TabbedContent { height: 1fr; }
    DataTable { height: 1fr; }
    #events { height: 8; border-top: solid $accent; }
    .-short #events { height: 4; }
    """
    ENABLE_COMMAND_PALETTE = False
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q", "quit", "Quit"),
        Binding("e", "explain", "Explain"),
        Binding("question_mark", "help", "Help"),
        *(
            Binding(str(number), f"choose('{part}')", title, show=False)
            for number, (part, title) in enumerate(TITLES.items(), 1)
        ),
    ]

    def __init__(self, daemon: Daemon, period: float) -> None:
        super().__init__()
        self.VERTICAL_BREAKPOINTS = [(0, "-short"), (SHORT, "-tall")]
        self._daemon = daemon
        self._period = period
        self._snapshot: Snapshot | None = None
        self._answered: float | None = None
        self._rows: dict[str, list[Sequence[str]]] = {}
        """The lines of each table, with the columns of ``status``."""
        self._last = (0, 0)
        """Process and number of the last event that is shown."""

    def compose(self) -> ComposeResult:
        """Make the widgets."""
        yield Static("asking ...", id="head", markup=False)
        with TabbedContent(initial="vrrp"):
            for number, (part, title) in enumerate(TITLES.items(), 1):
                with TabPane(f"{number} {title}", id=part):
                    yield DataTable[Text](id=f"table-{part}", cursor_type="row")
        yield RichLog(id="events", max_lines=EVENTS, markup=False)
        yield Footer()

    def on_mount(self) -> None:
        """Start polling."""
        self.set_interval(self._period, self.poll)
        self.poll()

    def on_tabbed_content_tab_activated(self) -> None:
        """Fill the table that has become visible."""
        self._fill()

    @work(thread=True, exclusive=True)
    def poll(self) -> None:
        """Query the daemon in a worker thread, so that the screen stays responsive."""
        try:
            snapshot = self._daemon.snapshot()
            pid, last = self._last
            path = (
                f"/events?after={last}" if pid == snapshot.daemon.pid else f"/events?last={EVENTS}"
            )
            view = self._daemon.get(path, EventsView)
        except OperatorError as error:
            self.call_from_thread(self.forget, error.message)
        else:
            self.call_from_thread(self.show, snapshot, view)

    def show(self, snapshot: Snapshot, view: EventsView) -> None:
        """Show a new snapshot and the new events."""
        if self._answered is None:
            self.action_choose(_first_table(snapshot))
        self._snapshot, self._answered = snapshot, time.monotonic()
        head = self.query_one("#head", Static)
        head.remove_class("gone")
        head.update(self._head(snapshot))
        log = self.query_one("#events", RichLog)
        for entry in view.entries:
            if entry.level in IMPORTANT:
                log.write(_short_line(entry))
        self._last = (view.pid, view.last)
        self._fill()

    def _head(self, snapshot: Snapshot) -> str:
        return head_text(snapshot, 1 if self.size.height < SHORT else MAX_PROBLEMS)

    def forget(self, why: str) -> None:
        """Clear the tables, and show why the daemon does not answer."""
        ago = ""
        if self._answered is not None:
            ago = f"; it last answered {time.monotonic() - self._answered:.0f} s ago"
        self._snapshot = None
        head = self.query_one("#head", Static)
        head.add_class("gone")
        head.update(f"NO ANSWER: {why}{ago}")
        for part in TITLES:
            self._table(part).clear()

    def action_choose(self, part: str) -> None:
        """Show another table."""
        self.query_one(TabbedContent).active = part

    async def action_help(self) -> None:
        """List the keys."""
        await self.push_screen(ExplainScreen(HELP))

    async def action_explain(self) -> None:
        """Explain the line under the cursor."""
        part = self.query_one(TabbedContent).active
        table, kind = self._table(part), KINDS.get(part)
        if self._snapshot is None or kind is None or not table.row_count:
            return
        row = self._rows[part][table.cursor_row]
        found = [*explanations(self._snapshot, kind, row[0], time.monotonic())]
        if kind == "rs":
            found = [about for about in found if about.virtual_server == row[1]] or found
        if found:
            await self.push_screen(ExplainScreen("\n".join(map(str, found))))

    def _table(self, part: str) -> DataTable[Text]:
        return self.query_one(f"#table-{part}", DataTable)

    def _fill(self) -> None:
        """Fill the visible table; the cursor stays on its row."""
        if self._snapshot is None:
            return
        part = self.query_one(TabbedContent).active
        section = SECTIONS[part](self._snapshot, time.monotonic())
        table = self._table(part)
        narrow = self.size.width < NARROW and "WHY" in section.head
        order = _column_order(section.head) if narrow else range(len(section.head))
        cursor = table.cursor_row
        before = self._rows[part][cursor][:2] if table.row_count else ()
        head = [section.head[column] for column in order]
        if head != [column.label.plain for column in table.columns.values()]:
            table.clear(columns=True).add_columns(*head)
        table.clear()
        rows = self._rows[part] = sorted(section.rows, key=_is_healthy)[:MAX_ROWS]
        # To save room, drop the server's address from the name of a check.
        lines = [[row[column].replace(f" {row[0]}:", ":") for column in order] for row in rows]
        if narrow:
            _wrap_reasons(head, lines, self.size.width - table.styles.scrollbar_size_vertical)
        for number, (row, cells) in enumerate(zip(rows, lines, strict=True)):
            table.add_row(
                *(Text(cell or "-", style=_STYLES.get(cell, "")) for cell in cells),
                height=1 + max(cell.count("\n") for cell in cells),
            )
            if row[:2] == before:
                cursor = number
        table.move_cursor(row=min(cursor, max(0, len(rows) - 1)))


def _first_table(snapshot: Snapshot) -> str:
    """Return the table that shows what is wrong, or else the first with lines."""
    rows = {
        part: SECTIONS[part](snapshot, 0.0).rows for part in ("vrrp", "rs", "vs", "bfd", "lips")
    }
    wrong = [part for part in rows if not all(map(_is_healthy, rows[part]))]
    if wrong:
        return wrong[0]
    return "vs" if rows["vs"] and not rows["vrrp"] else "vrrp"


def head_text(snapshot: Snapshot, lines: int) -> str:
    """Return the verdict, and the problems and peers in at most so many more *lines*."""
    problems = snapshot.problems
    whole = problems if len(problems) <= lines else problems[: lines - 1]
    shown = [f"{snapshot.daemon.host}: {verdict(snapshot, problems)}"]
    shown += (f"PROBLEM: {headline(problem)}" for problem in whole)
    shown.append(briefly(problems[len(whole) :]))
    shown += [*peer_lines(snapshot)][: max(0, lines - len(problems))]
    return "\n".join(filter(None, shown))


def _short_line(entry: Entry) -> str:
    """Return the event without the names of its fields, so that it fits a narrow screen."""
    values = (str(value) for value in json.loads(bytes(entry.fields)).values())
    return (
        f"{time.strftime('%H:%M:%S', time.localtime(entry.time))} {entry.event} {', '.join(values)}"
    )


def _column_order(head: Sequence[str]) -> list[int]:
    """Return the columns for a narrow screen: name, state and reason come first."""
    first = [0, *(head.index(name) for name in ("STATE", "WHY") if name in head)]
    return [*dict.fromkeys([*first, *range(len(head))])]


def _wrap_reasons(head: Sequence[str], lines: list[list[str]], width: int) -> None:
    """Break the reasons in *lines*, so that they end within *width* columns of the screen."""
    why, padding = head.index("WHY"), 2
    before = sum(max(len(line[index]) for line in (head, *lines)) + padding for index in range(why))
    room = max(MIN_REASON_WIDTH, width - before - padding)
    for line in lines:
        line[why] = textwrap.fill(line[why], room)


def _is_healthy(row: Sequence[str]) -> bool:
    return not any(
        cell in {"SILENT", "SUSPECT"} or "red" in _STYLES.get(cell.partition(",")[0], "")
        for cell in row
    )
