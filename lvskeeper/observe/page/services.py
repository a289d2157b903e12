"""The virtual servers on the status page, each with its graphs and its real servers."""

import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, final
from xml.etree.ElementTree import Element

from lvskeeper.observe.page.graphs import graph, last_drop, number
from lvskeeper.observe.page.history import DAY, HOUR, History, Span
from lvskeeper.observe.page.markup import state, table, tag
from lvskeeper.observe.status.override_text import in_words
from lvskeeper.observe.status.problem_text import is_served
from lvskeeper.observe.status.state_age import server_age, virtual_age
from lvskeeper.observe.status.text import server_notes, server_state, virtual_state_text
from lvskeeper.observe.status.text_table import count, format_age
from lvskeeper.observe.views.director import ServerView, TrafficView, VirtualView
from lvskeeper.observe.views.snapshot import DaemonView

MAX_SHOWN: Final = 50
"""Virtual servers on the page, and real servers of each; the filter finds the others."""
FEW: Final = 12
"""Number of real servers up to which they are shown without a click."""

_HEAD: Final = (
    "real server",
    "state",
    "for",
    "weight",
    "method",
    "open",
    "new",
    "in",
    "out",
    "why",
)


@final
class Choice(NamedTuple):
    """What the reader wants to see."""

    text: str = ""
    """A part of the name of a virtual or a real server."""
    span: Span = HOUR


def services(
    virtuals: Sequence[VirtualView], daemon: DaemonView, history: History, choice: Choice
) -> Element:
    """Return the services that match *choice*; those with problems come first."""
    text = choice.text.strip().lower()
    found = [
        (virtual, servers)
        for virtual in virtuals
        if (servers := _matching(virtual, text)) or text in virtual.name.lower()
    ]
    found.sort(key=lambda pair: (is_served(pair[0]), all(server.up for server in pair[0].servers)))
    few = sum(len(servers) for _, servers in found) <= FEW or len(found) == 1
    items = [
        _service(virtual, servers, daemon, history, choice.span, opened=few)
        for virtual, servers in found[:MAX_SHOWN]
    ]
    shown = f"{len(items)} of " if len(items) < len(virtuals) else ""
    note = f"{shown}{count(len(virtuals), 'service')}"
    head = tag("h2", "Services"), _form(choice), tag("p", note, kind="note")
    return tag("section", *head, tag("div", *items), id="services")


def _matching(virtual: VirtualView, text: str) -> Sequence[ServerView]:
    if any(text in name.lower() for name in (virtual.name, *virtual.services)):
        return virtual.servers
    return [server for server in virtual.servers if text in server.name]


def _form(choice: Choice) -> Element:
    options = (
        tag(
            "option", f"last {span.name}", value=span.name, **_flag("selected", span is choice.span)
        )
        for span in (HOUR, DAY)
    )
    return tag(
        "form",
        tag("label", "Filter ", tag("input", type="search", name="q", value=choice.text)),
        tag("label", "Graphs ", tag("select", *options, name="span")),
        tag("button", "Show"),
        role="search",
    )


def _flag(name: str, on: object) -> dict[str, str]:
    return {name: ""} if on else {}


def _service(
    virtual: VirtualView,
    servers: Sequence[ServerView],
    daemon: DaemonView,
    history: History,
    span: Span,
    *,
    opened: bool,
) -> Element:
    def total(value: Callable[[TrafficView], int]) -> float | None:
        known = [value(server.traffic) for server in virtual.servers if server.traffic]
        return sum(known) if known else None

    series = history.series(virtual.services, span, daemon.taken)
    up = sum(server.up for server in virtual.servers)
    age = format_age(virtual_age(virtual))
    facts = f"{age and f' for {age}'}, {up} of {len(virtual.servers)} servers up"
    if drained := sum(server.up and not server.serving for server in virtual.servers):
        facts += f", {drained} of them without new clients"
    times = [_clock(daemon.time - span.step * span.slots * part) for part in (1, 0.5, 0)]
    title = tag(
        "span", tag("strong", virtual.name), tag("span", state(virtual_state_text(virtual)), facts),
        _drop(series.size, daemon, span), kind="title",
    )  # fmt: skip
    traffic = total(lambda traffic: traffic.byte_rate_in + traffic.byte_rate_out)
    summary = tag(
        "summary",
        title,
        graph("open", series.connections, total(lambda traffic: traffic.active), "", times),
        graph("new", series.new, total(lambda traffic: traffic.connection_rate), "/s", times),
        graph("traffic", series.size, traffic, "B/s", times),
    )
    rows = [
        _row(server, virtual)
        for server in sorted(servers, key=lambda server: server.up)[:MAX_SHOWN]
    ]
    more = len(servers) - len(rows)
    return tag(
        "details", summary, table(f"Real servers of {virtual.name}", _HEAD, rows),
        tag("p", f"and {more} more: use the filter", kind="note") if more else None,
        data_key=virtual.name, **_flag("open", opened or (up < len(virtual.servers) <= FEW)),
    )  # fmt: skip


def _drop(values: list[float], daemon: DaemonView, span: Span) -> Element | None:
    drop = last_drop(values)
    if drop is None:
        return None
    # A slot holds the traffic of the interval that ends at its sample.
    ago = (len(values) - drop.slot) * span.step
    text = (
        f"traffic fell at {_clock(daemon.time - ago)} from {number(drop.before, 'B/s')} to "
        f"{number(drop.after, 'B/s')}{'' if drop.lasts else ', and came back'}"
    )
    return tag("span", text, kind="drop" if drop.lasts else "note")


def _row(server: ServerView, virtual: VirtualView) -> list[str]:
    numbers = [""] * 4
    if traffic := server.traffic:
        numbers = [number(traffic.active), number(traffic.connection_rate, "/s")]
        numbers += [number(traffic.byte_rate_in, "B/s"), number(traffic.byte_rate_out, "B/s")]
    notes = [server_notes(server, virtual, 0.0), server.override and in_words(server.override)]
    return [
        server.name, server_state(server), format_age(server_age(server)), str(server.weight),
        server.forward, *numbers, "; ".join(filter(None, notes)),
    ]  # fmt: skip


def _clock(moment: float) -> str:
    return time.strftime("%H:%M", time.localtime(moment))
