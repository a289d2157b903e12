"""Shared by the commands for overrides: options, the request, and its result in words."""

import argparse
import contextlib
import re
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Final, final

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.cli.waiting import (
    POLL_INTERVAL,
    TRANSIENT_ERRORS,
    unhealthy,
    wait_until_none,
    without_clients,
)
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.status.override_text import in_words, silence_in_words
from lvskeeper.observe.status.text_table import format_age
from lvskeeper.observe.views.director import OrderView, OverridesView, OverrideView, VirtualView
from lvskeeper.observe.views.nodes import ClusterView, DirectorHealth, SharedOrder
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import MAX_REASON, format_count

RESTART_TIMEOUT: Final = 60.0
"""Seconds that ``--wait`` waits for a daemon or IPVS process that restarts."""

FIRST_SHOWN_SILENCE: Final = 5.0
"""Seconds. ``--wait`` prints a line then, and whenever the silence has doubled."""

_LIFTED: Final = {"drain": "undrained", "disable": "enabled"}

_DURATION: Final = re.compile(r"(\d+(?:\.\d+)?)(s|m|h|d)?", re.ASCII)
_UNITS: Final = {"s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0}
_TOTAL: Final = re.compile(r"(?:\d+(?:\.\d+)?[smhd])+", re.ASCII)


WHERE: Final = (
    "It survives reloads, restarts and reboots. With `share_orders` it holds on all directors; "
    "exit status 10 then means that one of them gets it only when it answers again."
)
"""The end of the help of each command that gives an order."""


def duration(text: str) -> float:
    """Return the seconds of ``90``, ``90s``, ``30m``, ``1h30m`` or ``2d``."""
    if not (_TOTAL.fullmatch(text) or re.fullmatch(r"\d+(?:\.\d+)?", text, re.ASCII)):
        raise argparse.ArgumentTypeError(f"'{text}' is not a time such as 90s, 30m or 1h30m")
    return sum(float(number) * _UNITS[unit or "s"] for number, unit in _DURATION.findall(text))


def add_server(parser: argparse.ArgumentParser, *, several: bool = False) -> None:
    """Declare the real server, or *several*, and the virtual servers that have it."""
    parser.add_argument(
        "servers", metavar="SERVER", nargs="+" if several else 1,
        help="real server: ADDRESS for all its ports, or ADDRESS:PORT, [ADDRESS]:PORT",
    )  # fmt: skip
    parser.add_argument(
        "--vs", action="append", default=[], metavar="VS",
        help="only in this virtual server: its name in status, or its address with or without the "
        "port; may be given several times (default: in all)",
    )  # fmt: skip


def add_daemon(parser: argparse.ArgumentParser) -> None:
    """Declare the daemon that is asked, and the form of its answer."""
    add_output(parser)
    add_run_dir(parser)


def add_time(parser: argparse.ArgumentParser) -> None:
    """Declare how long the override lasts, and why."""
    parser.add_argument(
        "--for", dest="lasts", type=duration, metavar="TIME",
        help="put it back into service after this time, such as 30m (default: never)",
    )  # fmt: skip
    add_reason(parser)


def add_reason(
    parser: argparse.ArgumentParser, meaning: str = "text that status shows with it"
) -> None:
    """Declare why an order is given."""
    parser.add_argument(
        "--reason",
        "--why",
        default="",
        metavar="TEXT",
        help=f"{meaning}; at most {MAX_REASON} characters",
    )


def add_force(parser: argparse.ArgumentParser) -> None:
    """Declare that the virtual server may end up without servers."""
    parser.add_argument(
        "--force", action="store_true",
        help="do it even if no server is left for new connections, or the quorum is lost",
    )  # fmt: skip


def add_deadline(parser: argparse.ArgumentParser) -> None:
    """Declare how long a drain waits for connections, and whether the command waits."""
    parser.add_argument(
        "--deadline", type=duration, metavar="TIME",
        help="wait at most this long for connections, then remove the server and cut the rest "
        "(default: wait until all have ended)",
    )  # fmt: skip
    parser.add_argument(
        "--wait",
        action="store_true",
        help="return when no client has an open connection to it; with share_orders, on any node",
    )
    parser.add_argument(
        "--idle", type=duration, default=inf, metavar="TIME",
        help="like --wait, but also return once all its connections have been silent for this "
        "time, as when their clients have vanished; it cuts none",
    )  # fmt: skip
    add_limit(parser, "the drain goes on (default: none)", inf)


def add_limit(parser: argparse.ArgumentParser, then: str, default: float) -> None:
    """Declare how long ``--wait`` waits."""
    parser.add_argument(
        "--limit", type=duration, default=default, metavar="TIME",
        help=f"end --wait with status 10 after this time; {then}",
    )  # fmt: skip


def add_if_needed(parser: argparse.ArgumentParser) -> None:
    """Declare that a command that ends an order can be repeated."""
    parser.add_argument(
        "--if-needed", action="store_true",
        help="exit with 0 instead of 9 if there is no order to end",
    )  # fmt: skip


@contextlib.contextmanager
def reporting_failure(args: argparse.Namespace, **fields: object) -> Iterator[None]:
    """With ``-o json``, print whether a failed order in the block may have changed anything."""
    try:
        yield
    except OperatorError as error:
        if args.output != "text":
            is_unknown = error.status in {ExitStatus.TIMED_OUT, ExitStatus.INTERNAL}
            print_json({"changed": None if is_unknown else False, **fields})
        raise


def carry_out(
    args: argparse.Namespace, action: str, servers: Sequence[str] = ("",), **fields: object
) -> int:
    """Ask the daemon for *action* for all *servers*; print the result, and return the exit status.

    Raises :class:`OperatorError` if the daemon refuses one server; nothing has changed then.
    """
    client, text = Client(args.run_dir), args.output == "text"
    idle = getattr(args, "idle", inf)
    waits = getattr(args, "wait", False) or idle < inf
    until = time.monotonic() + getattr(args, "limit", inf)
    request: dict[str, object] = {"action": action, "server": servers[0]}
    request["more_servers"] = servers[1:]
    request |= {name: value for name, value in fields.items() if value is not None}
    lifts = action in ("undrain", "enable")
    if lifts and args.if_needed:
        request["if_needed"] = True
    before = client.get("/overrides", OverridesView).orders if lifts or text else ()
    if lifts and waits:
        with reporting_failure(args, changed=False, orders=[], lifted=[]):
            plan = client.post("/overrides", request | {"dry_run": True}, OverridesView)
            _wait_for_health(client, plan, until)
    with reporting_failure(args, orders=[], lifted=[]):
        answer = client.post("/overrides", request, OverridesView)
    given, lifted = [*answer.orders], _lifted(client, before) if lifts else []
    if text:
        lines = [*(describe(order) + _replaced(order, before) for order in given), *lifted]
        print(*lines or ["there was no order to end"], sep="\n", flush=True)
    status = _say_where(client, answer, quiet=not text)
    try:
        if waits and lifts:
            found = wait_until_none(partial(without_clients, client, {*answer.subjects}), until)
            _give_up(found, "The order has ended. See `lvskeeper explain rs SERVER`.")
        elif waits:
            status = wait(client, given, until, idle, quiet=not text, shared=bool(answer.shared))
            if answer.shared and status == ExitStatus.OK:
                status = wait_for_nodes(client, given, until, idle, quiet=not text)
            subjects = {(order.virtual_server, order.real_server) for order in given}
            now = () if text else client.get("/overrides", OverridesView).orders
            given = [new for new in now if (new.virtual_server, new.real_server) in subjects]
    finally:
        if not text:
            result = {"changed": answer.changed, "orders": given, "lifted": lifted}
            print_json(result | _nodes(answer))
    return status


def _wait_for_health(client: Client, plan: OverridesView, until: float) -> None:
    """Wait for new results: the last ones may be from before the restart of the server."""
    if plan.changed:
        since, shared = time.monotonic(), bool(plan.shared)
        find = partial(unhealthy, client, {*plan.subjects}, since, shared=shared)
        _give_up(wait_until_none(find, until), "The order stays. Repair the server, and try again.")


def _give_up(obstacles: Sequence[str], hint: str) -> None:
    if obstacles:
        message = f"the time is up: {'; '.join(obstacles[:3])}"
        raise OperatorError(message, status=ExitStatus.TIMED_OUT, hint=hint)


def _pause(until: float) -> None:
    if time.monotonic() >= until:
        hint = (
            "The drain goes on: `lvskeeper status overrides`. A short --idle ends the wait for "
            "silent connections, and --deadline cuts all."
        )
        _give_up(["clients may still have open connections"], hint)
    time.sleep(POLL_INTERVAL)


def _replaced(order: OrderView, before: Sequence[OrderView]) -> str:
    """Return a note if *order* has ended a weight: a server has one order at a time."""
    subject = order.virtual_server, order.real_server
    for old in before:
        if (old.virtual_server, old.real_server) == subject and old.override.kind == "weight":
            ended = f"; this ends the order `weight {old.override.weight}`"
            return ended if order.override.kind != "weight" else ""
    return ""


def _nodes(answer: OverridesView) -> dict[str, object]:
    return {"nodes": answer.nodes} if answer.shared else {}


def unreached(name: str, why: str) -> str:
    """Return the note about a director that lacks an order."""
    return f"cannot reach {name} ({why}). It gets the order when it is back"


def _say_where(client: Client, answer: OverridesView, *, quiet: bool) -> int:
    """Say on which directors the orders hold; return the exit status."""
    if not quiet and (reached := [name for name, why in answer.nodes.items() if not why]):
        print(f"also on {', '.join(reached)}", flush=True)
    notes = [unreached(name, why) for name, why in answer.nodes.items() if why]
    status = ExitStatus.TIMED_OUT if notes else ExitStatus.OK
    if answer.not_stored:
        notes.append(f"the order holds, but is not stored: {answer.not_stored}")
    elif answer.until_reboot and answer.orders and not answer.shared:
        notes.append("a reboot ends the order, because the daemon has no state directory")
    here = "this holds on this director only"
    if answer.shared is False:
        notes.append(f"{here}; `share_orders` in the block `cluster` brings orders to all nodes")
    elif answer.shared is None and _has_vrrp(client):
        notes.append(
            f"{here}. If it has a peer, repeat it there, or let `lvskeeper pair` join the two"
        )
    for note in notes:
        print(f"lvskeeper: {note}", file=sys.stderr)
    return status


def _has_vrrp(client: Client) -> bool:
    with contextlib.suppress(OperatorError):  # the order already holds, so do not fail now
        roles = client.get("/snapshot?roles=false", Snapshot).daemon.roles
        return any(role.name == "router" and role.needed for role in roles)
    return False


@final
@dataclass(frozen=True, slots=True)
class Lifted:
    """An override that no longer holds, and the state of its subject now."""

    virtual_server: str
    real_server: str
    kind: str
    now: str

    def __str__(self) -> str:
        subject = _subject(self.virtual_server, self.real_server)
        return f"{subject}: {_LIFTED.get(self.kind, 'weight lifted')}; {self.now}"


def _lifted(client: Client, before: Sequence[OrderView]) -> list[Lifted]:
    """Return the overrides of *before* that do not hold any more."""
    held = {
        (order.virtual_server, order.real_server)
        for order in client.get("/overrides", OverridesView).orders
    }
    gone = [order for order in before if (order.virtual_server, order.real_server) not in held]
    if not gone:
        return []
    director = client.snapshot().director
    virtuals = {virtual.name: virtual for virtual in director.virtual_servers} if director else {}
    return [
        Lifted(
            order.virtual_server, order.real_server, order.override.kind,
            _state(virtuals.get(order.virtual_server), order.real_server),
        )
        for order in gone
    ]  # fmt: skip


def _state(virtual: VirtualView | None, server: str) -> str:
    """Return the state of *server* in *virtual*, or of the whole virtual server, in words."""
    if virtual is None:
        return "not configured now"
    if not server:
        serving = sum(real.serving for real in virtual.servers)
        return f"{virtual.state}, {serving} of {format_count(len(virtual.servers), 'server')} serve"
    found = next((real for real in virtual.servers if real.name == server), None)
    if found is None:
        return "not configured now"
    if found.serving:
        return f"serves with weight {found.weight}"
    down = ", ".join(check.detail or check.name for check in found.failing)
    return f"down: {down}" if down else "gets no new connections"


def describe(order: OrderView) -> str:
    """Return an override with its subject, as one line."""
    subject = _subject(order.virtual_server, order.real_server)
    return (
        f"{subject}: {in_words(order.override)}{' (not configured now)' if order.orphaned else ''}"
    )


def _subject(virtual_server: str, real_server: str) -> str:
    return f"{real_server} of {virtual_server}" if real_server else virtual_server


def _has_clients(view: OverrideView, idle: float) -> bool:
    return view.state == "draining" and (view.silent_for is None or view.silent_for < idle)


def _only_silent(idle: float) -> str:
    return (
        f"the remaining connections have been silent for {format_age(idle)}; they stay open "
        "until you stop the server"
    )


def _silence_step(silence: float | None) -> int:
    """Return a number that changes whenever the silence is worth another line."""
    periods = int((silence or 0) / FIRST_SHOWN_SILENCE)
    return periods.bit_length()  # it grows by one whenever they have doubled


def _show_progress(
    draining: Sequence[OrderView], shown: dict[tuple[str, str], tuple[int, int]]
) -> None:
    for order in draining:
        view = order.override
        subject = order.virtual_server, order.real_server
        if view.connections is not None:
            left = view.connections, _silence_step(view.silent_for)
            if shown.get(subject) != left:
                print(describe(order), flush=True)
            shown[subject] = left


def wait(
    client: Client,
    given: Sequence[OrderView],
    until: float,
    idle: float,
    *,
    quiet: bool,
    shared: bool,
) -> int:
    """Wait until the overrides *given* are drained, *idle* or lifted; return the exit status.

    Prints each change of the number of connections, unless it must be *quiet*. If orders are
    *shared*, the director that has the virtual address decides.
    """
    subjects = {(order.virtual_server, order.real_server) for order in given}
    shown: dict[tuple[str, str], tuple[int, int]] = {}
    lifted = False
    while True:
        now = _get_with_retry(client, "/overrides", OverridesView)
        held = {(order.virtual_server, order.real_server): order for order in now.orders}
        draining = []
        for subject in sorted(subjects):
            order = held.get(subject)
            if order is None or order.override.kind == "weight":
                lifted = True
            elif order.override.state == "draining" and not (
                shared and order.override.is_elsewhere
            ):
                draining.append(order)
                continue
            elif not quiet:
                print(describe(order), flush=True)
            subjects.discard(subject)
        # A silent connection may wake up while others are still busy.
        is_over = not any(_has_clients(order.override, idle) for order in draining)
        if not quiet:
            _show_progress(draining, shown)
        if is_over:
            if draining and not quiet:
                print(_only_silent(idle))
            break
        _pause(until)
    if lifted:
        print("lifted before it was drained", file=sys.stderr)
    return ExitStatus.REFUSED if lifted else ExitStatus.OK


def wait_for_nodes(
    client: Client, given: Sequence[OrderView], limit: float, idle: float, *, quiet: bool
) -> int:
    """Wait until the other nodes have drained *given* too; return the exit status.

    A node that does not yet report exactly these orders gets :data:`RESTART_TIMEOUT` to do so.
    """
    subjects = {(order.virtual_server, order.real_server) for order in given}
    shown: dict[str, tuple[bool, int, int]] = {}
    until = time.monotonic() + RESTART_TIMEOUT
    while True:
        view = _get_with_retry(client, "/cluster", ClusterView)
        others = [node.name for node in view.nodes if node.name != view.own]
        own = view.directors.get(view.own)
        drains = _drains(own, subjects) if own else []
        if own and len(drains) < len(subjects):
            print("lifted before it was drained", file=sys.stderr)
            return ExitStatus.REFUSED
        reported = (_drains(director, subjects) for director in view.directors.values())
        served = {
            order.subject
            for orders in reported
            for order in orders
            if order.override and not order.override.is_elsewhere
        }
        unknown = []
        waited_for = _draining(drains, served)
        for name in others:
            director = view.directors.get(name)
            held = _copies(drains, director) if own and director else None
            if held is None:
                unknown.append(name)
                continue
            left = _draining(held, served)
            waited_for += left
            count = sum(view.connections or 0 for view in left)
            silence = min((view.silent_for or 0 for view in left if view.connections), default=0)
            state = bool(left), count, _silence_step(silence)
            if not quiet and shown.get(name) != state:
                words = f"draining, {count} connections left{silence_in_words(silence)}"
                print(f"on {name}: {words if left else 'drained'}", flush=True)
            shown[name] = state
        draining = any(_has_clients(drain, idle) for drain in waited_for)
        if not unknown:
            until = time.monotonic() + RESTART_TIMEOUT
        if not draining and (not unknown or time.monotonic() > min(until, limit)):
            if waited_for and not quiet and not _draining(drains, served):
                print(_only_silent(idle))
            break
        _pause(limit)
    if unknown:
        names = ", ".join(unknown)
        message = f"drained here, but {names} has not reported the order in time"
        hint = "If it is down, it has no connections. See `lvskeeper status --cluster`."
        raise OperatorError(message, status=ExitStatus.TIMED_OUT, hint=hint)
    return ExitStatus.OK


def _draining(orders: Sequence[SharedOrder], served: set[tuple[str, str]]) -> list[OverrideView]:
    """Return the drains that go on, without a backup's drains of *served* subjects."""
    return [
        view
        for order in orders
        if (view := order.override) and view.state == "draining"
        if not (view.is_elsewhere and order.subject in served)
    ]


def _drains(director: DirectorHealth, subjects: set[tuple[str, str]]) -> list[SharedOrder]:
    return [
        order
        for order in director.orders
        if order.subject in subjects and order.override and order.override.kind != "weight"
    ]


def _copies(orders: Sequence[SharedOrder], director: DirectorHealth) -> list[SharedOrder] | None:
    """Return the state of *orders* on *director*; ``None`` if it lacks one of them."""
    held = {(order.subject, order.stamp): order for order in director.orders if order.override}
    found = [
        held.get((order.subject, order.stamp)) for order in orders if director.has(order.subject)
    ]
    return None if None in found else list(filter(None, found))


def _get_with_retry[T](client: Client, path: str, kind: type[T]) -> T:
    """Return the answer, also from a restarted daemon; raise after :data:`RESTART_TIMEOUT`."""
    until = time.monotonic() + RESTART_TIMEOUT
    reported = False
    while True:
        try:
            return client.get(path, kind)
        except OperatorError as error:
            if error.status not in TRANSIENT_ERRORS:
                raise
            if time.monotonic() > until:
                raise OperatorError(
                    f"{error.message}; given up after {RESTART_TIMEOUT:g} s",
                    status=error.status,
                    hint="The drain is kept, and goes on with the daemon: lvskeeper status drains.",
                ) from error
            if not reported:
                print(f"{error.message}; waiting for it", file=sys.stderr, flush=True)
                reported = True
        time.sleep(POLL_INTERVAL)
