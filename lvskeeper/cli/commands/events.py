"""``lvskeeper events``: show the latest events, and follow new ones."""

import argparse
import json
import re
import sys
import time
from math import inf
from typing import Final
from urllib.parse import urlencode
lazy from collections.abc import Iterable

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.defaults import add_state_dir, state_dir_of
from lvskeeper.cli.moments import FORMS, moment
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.logs.values import format_value
lazy from lvskeeper.observe.events.event_ring import Entry, EventsView
lazy from lvskeeper.observe.logs.event_store import stored_events

LEVELS: Final = ("error", "warning", "notice", "info", "debug")
LAST: Final = 20
EVENT_TIMEOUT: Final = 10.0
"""Seconds that one request waits for the next event."""
POLL_INTERVAL: Final = 1.0
"""Seconds between two requests if the daemon answers at once."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``events``."""
    parser.add_argument("-f", "--follow", action="store_true", help="show new events until Ctrl-C")
    parser.add_argument(
        "-n", "--last", type=int, metavar="COUNT",
        help=f"number of earlier events to show first (default: {LAST}; all with --since)",
    )  # fmt: skip
    parser.add_argument(
        "--since", metavar="TIME", help=f"from this time, also before a reboot: {FORMS}"
    )
    parser.add_argument("--until", metavar="TIME", help="up to this time")
    parser.add_argument(
        "--about", metavar="NAME",
        help="only events that name this real server, virtual server, instance or address",
    )  # fmt: skip
    parser.add_argument(
        "-l", "--level", choices=LEVELS, default="info",
        help="least urgent level to show (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "-e", "--event", action="append", default=[], metavar="NAME",
        help="only events of this name; may be repeated",
    )  # fmt: skip
    parser.add_argument("-o", "--output", choices=("text", "json"), default="text")
    add_run_dir(parser)
    add_state_dir(parser)
    parser.epilog = (
        "docs/reference/events.md describes every event. The daemon keeps some thousand events in "
        "memory, and 32 MB in its state directory; --since and --until read these without a "
        "daemon, too. With -f, the command counts events that it could not read in time, and waits "
        "if the daemon ends."
    )


def run(args: argparse.Namespace) -> int:
    """Print events; return the exit status."""
    client = Client(args.run_dir)
    if args.since is not None or args.until is not None:
        view, found = _read_period(client, args)
    else:
        view, found = _read_last(client, args, LAST if args.last is None else args.last)
    _print(found, args)
    if args.follow:
        _follow(client, view, args)
    return ExitStatus.OK


def _read_last(
    client: Client, args: argparse.Namespace, count: int
) -> tuple[EventsView, list[Entry]]:
    """Return the last *count* matching events, and the answer with the newest one."""
    view = _read(client, last=count)
    found = _wanted(view.entries, args)
    if len(found) < count and view.entries and view.entries[0].number > 1:
        # Some of the last events do not match, so search all events that the daemon keeps.
        view, kept = _read_all(client)
        found = _wanted(kept, args)
    return view, found[max(0, len(found) - count) :]


def _read_all(client: Client) -> tuple[EventsView, list[Entry]]:
    view = _read(client, after=0)
    found: list[Entry] = []
    while view.entries:
        found += view.entries
        view = _read(client, after=view.last)
    return view, found


def _read_period(client: Client, args: argparse.Namespace) -> tuple[EventsView, list[Entry]]:
    """Return the matching events on the disk and in the daemon, and the daemon's last answer."""
    since, until = _period(args)
    kept = {(entry.time, entry.number): entry for entry in _stored(args)}
    try:
        view, recent = _read_all(client)
    except OperatorError:
        if not kept:
            raise
        view, recent = EventsView(0, 0, 0, ()), []
    kept |= {(entry.time, entry.number): entry for entry in recent}
    if kept and args.since is not None and since < (oldest := min(kept)[0]):
        _note(f"the oldest event that is kept is of {_stamp(oldest)}")
    found = _wanted((kept[key] for key in sorted(kept) if since <= key[0] <= until), args)
    count = args.last
    if count is None:
        count = len(found) if args.since else LAST
    return view, found[max(0, len(found) - count) :]


def _period(args: argparse.Namespace) -> tuple[float, float]:
    now, since, until, text = time.time(), -inf, inf, ""
    if args.follow and args.until is not None:
        args.refuse("--follow has no end, so it takes no --until")
    try:
        if (text := args.since) is not None:
            since = moment(text, now)
        if (text := args.until) is not None:
            until = moment(text, now, since if since > -inf else None)
    except ValueError, OverflowError:
        args.refuse(f"'{text}' is not a time; write {FORMS}")
    if until < since:
        args.refuse("--until is before --since")
    return since, until


def _stored(args: argparse.Namespace) -> list[Entry]:
    folder = state_dir_of(args)
    try:
        return [*stored_events(folder)] if folder else []
    except OSError as error:
        _note(f"{error.filename}: {error.strerror}; only the daemon's latest events are shown")
        return []


def _note(text: str) -> None:
    print(f"lvskeeper events: {text}", file=sys.stderr)


def _follow(client: Client, view: EventsView, args: argparse.Namespace) -> None:
    pid, last, gone = view.pid, view.last, False
    while True:
        requested_at = time.monotonic()
        try:
            view = _read(client, after=last, wait=EVENT_TIMEOUT)
            if view.pid != pid:
                _note("another daemon runs now")
                pid, last, gone = view.pid, 0, False
                continue
        except OperatorError as error:
            if not gone:
                _note(f"{error.message}; waiting for it")
            gone = True
            time.sleep(POLL_INTERVAL)
            continue
        gone = False
        if view.missed:
            _note(f"{view.missed} events were not read in time")
        _print(_wanted(view.entries, args), args)
        last = view.last
        if not view.entries and time.monotonic() - requested_at < POLL_INTERVAL:
            time.sleep(POLL_INTERVAL)  # the daemon did not wait: it has too many waiting clients


def _read(client: Client, **fields: float) -> EventsView:
    return client.get(f"/events?{urlencode(fields)}", EventsView)


def _wanted(entries: Iterable[Entry], args: argparse.Namespace) -> list[Entry]:
    levels = LEVELS[: LEVELS.index(args.level) + 1]
    return [
        entry for entry in entries
        if entry.level in levels and (not args.event or entry.event in args.event)
        and (not args.about or _is_about(entry, args.about))
    ]  # fmt: skip


def _is_about(entry: Entry, name: str) -> bool:
    """Return whether a field contains the whole *name*: 192.0.2.1 does not match 192.0.2.10."""
    # A port may follow an IPv4 address, but after a colon and a digit an IPv6 address goes on.
    more = r"[\w-]|[.:]\w" if ":" in name else r"[\w-]|\.\w"
    pattern = rf"(?<![\w.:-]){re.escape(name)}(?!{more})"
    values = json.loads(bytes(entry.fields)).values()
    return any(isinstance(value, str) and re.search(pattern, value) for value in values)


def _print(entries: list[Entry], args: argparse.Namespace) -> None:
    for entry in entries:
        print(line_of(entry) if args.output == "text" else _json(entry))
    sys.stdout.flush()


def line_of(entry: Entry) -> str:
    """Return *entry* as a line of text."""
    stamp, part = _stamp(entry.time), entry.time % 1
    fields = json.loads(bytes(entry.fields))
    text = " ".join(f"{name}={format_value(value)}" for name, value in fields.items())
    return f"{stamp}.{int(part * 1000):03} {entry.level} {entry.role} {entry.event} {text}".rstrip()


def _stamp(when: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(when))


def _json(entry: Entry) -> str:
    head = {"number": entry.number, "time": entry.time, "level": entry.level}
    head |= {"event": entry.event, "role": entry.role}
    return json.dumps(head | json.loads(bytes(entry.fields)), ensure_ascii=False)
