"""The whole status page. It works without its script, which only keeps it up to date."""

import time
from collections.abc import Iterator
from typing import Final
from xml.etree.ElementTree import Element

from lvskeeper.observe.page.history import History
from lvskeeper.observe.page.markup import document, table, tag
from lvskeeper.observe.page.overview import directors, problem_section
from lvskeeper.observe.page.services import MAX_SHOWN, Choice, services
from lvskeeper.observe.status import text
from lvskeeper.observe.status.problem_text import is_bad, verdict
from lvskeeper.observe.status.text_bfd import bfd_section
from lvskeeper.observe.status.text_resources import resource_section
from lvskeeper.observe.status.text_table import Rows, Section, format_age
from lvskeeper.observe.views.snapshot import Snapshot

REFRESH_INTERVAL: Final = 15
"""Seconds after which a browser without scripts loads the page again."""
BAD_COUNTERS: Final = frozenset({"MISSING", "NO CONNTRACK"})
"""Counters of clients whose address did not reach the real server."""


def render_page(snapshot: Snapshot, history: History, choice: Choice) -> bytes:
    """Return the page of *snapshot*."""
    daemon, problems = snapshot.daemon, snapshot.problems
    virtuals = snapshot.director.virtual_servers if snapshot.director else ()
    facts = f"lvskeeper {daemon.version}, up {format_age(daemon.age)}, {daemon.file}"
    if daemon.dry_run:
        facts += "; a dry run that changes nothing"
    if daemon.unconfirmed is not None:
        facts += f"; the reload is rolled back in {format_age(daemon.unconfirmed)} unless confirmed"
    taken = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(daemon.time))
    return _page(
        daemon.host,
        verdict(snapshot, problems),
        "bad" if is_bad(snapshot, problems) else "warn" if problems else "good",
        tag("p", f"As of {taken}. {facts}", kind="note"),
        directors(snapshot),
        problem_section(problems, daemon.host),
        services(virtuals, daemon, history, choice) if virtuals else None,
        *(_section(section) for section in _tables(snapshot) if section.rows),
        *(_counters(section) for section in text.program_sections(snapshot, daemon.taken)),
    )


def render_silence(why: str) -> bytes:
    """Return the page of a daemon that does not answer."""
    return _page("lvskeeper", f"No answer: {why}. The state of this director is unknown.", "bad")


def _page(name: str, line: str, color: str, *parts: Element | None) -> bytes:
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("title", f"{name}: {line}"),
        tag("link", rel="stylesheet", href="status.css"),
        tag("script", src="status.js", defer=""),
        tag("noscript", tag("meta", http_equiv="refresh", content=str(REFRESH_INTERVAL))),
    )
    main = tag(
        "main", tag("h1", name), tag("p", line, id="verdict", role="status", kind=color), *parts
    )
    links = (
        tag("a", route, href=route) for route in ("status.json", "metrics", "healthz", "readyz")
    )
    footer = tag("footer", "This page is read only. For programs:", *links)
    return document(tag("html", head, tag("body", main, footer), lang="en"))


def _tables(snapshot: Snapshot) -> Iterator[Section]:
    now = snapshot.daemon.taken
    vrrp = text.vrrp_section(snapshot, now)
    instances = snapshot.router.instances if snapshot.router else ()
    rows: Rows = [
        [*row, text.why_instance(instance)]
        for row, instance in zip(vrrp.rows, instances, strict=True)
    ]
    yield Section(vrrp.title, (*vrrp.head, "WHY"), rows, vrrp.age)
    yield resource_section(snapshot, now)
    yield from (make(snapshot, now) for make in (bfd_section, text.override_section))
    refused = text.access_section(snapshot, now)
    rows = [row for row in refused.rows if row[1] != "0"]
    yield Section(refused.title, refused.head, rows[:MAX_SHOWN], refused.age)
    yield text.denial_section(snapshot, now, limit=MAX_SHOWN)
    yield from (make(snapshot, now) for make in (text.pool_section, text.state_sync_section))


def _section(section: Section) -> Element:
    shown = table(section.title, section.head, section.rows)
    return tag("section", tag("h2", section.title), shown, data_key=section.title)


def _counters(section: Section) -> Element:
    """Return the counters of an eBPF program, folded away while nothing is wrong."""
    counted = zip(section.head, section.rows[0], strict=True)
    wrong = any(name in BAD_COUNTERS and number != "0" for name, number in counted)
    return tag(
        "details", tag("summary", section.title), table(section.title, section.head, section.rows),
        kind="counters", data_key=section.title, **({"open": ""} if wrong else {}),
    )  # fmt: skip
