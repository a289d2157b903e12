"""``lvskeeper reload``: make a running daemon apply its changed file."""

import argparse
import contextlib
import json
import sys
from typing import Final

import msgspec

from lvskeeper.cli.client import Client, add_run_dir, problem_of
from lvskeeper.cli.orders import duration
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.views.snapshot import MAX_LINES, ReloadView
from lvskeeper.units import format_count, format_duration
lazy from lvskeeper.observe.problem_kinds import Cost, ProblemKind
lazy from lvskeeper.observe.status.problem_text import problem_lines

RELOAD_TIMEOUT: Final = 320.0
"""Seconds to wait; the daemon gives up earlier."""
SHOWN: Final = 20
"""Changes that are listed; losses come first."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``reload``."""
    waiting = parser.add_mutually_exclusive_group()
    waiting.add_argument(
        "--wait", action="store_true",
        help="return when the result is known (default)",
    )  # fmt: skip
    waiting.add_argument("--no-wait", action="store_true", help="return at once")
    parser.add_argument(
        "--confirm", type=duration, metavar="TIME",
        help="restore the old configuration after this time, unless you run `lvskeeper confirm`; "
        "implies --wait",
    )  # fmt: skip
    parser.add_argument(
        "--allow-empty", action="store_true",
        help="accept a file that leaves no virtual server, or nothing at all",
    )  # fmt: skip
    add_output(parser)
    add_run_dir(parser)
    parser.epilog = (
        "A file that `lvskeeper check` refuses changes nothing (status 2), and neither does a file "
        "without virtual servers while there are some. The command waits for elections and first "
        "checks. It lists what became of VRRP instances and virtual servers, and new real servers "
        "that fail their first check. "
        "Status 11: the file is in force, but something in it is no longer served. If a part of "
        "the file cannot be applied, the rest is in force, and lvskeeper tries that part again "
        "(status 5). If you reload again before `lvskeeper confirm`, a rollback undoes those "
        "reloads, too. A restart of the daemon cancels the rollback and loads the file."
    )


def run(args: argparse.Namespace) -> int:
    """Reload; return the exit status."""
    waits = not args.no_wait or args.confirm is not None
    fields = {"wait": waits} | ({} if args.confirm is None else {"confirm_seconds": args.confirm})
    if args.allow_empty:
        fields["allow_empty"] = True
    client = Client(args.run_dir)
    status, body = client.exchange("POST", "/reload", json.dumps(fields).encode(), RELOAD_TIMEOUT)
    if b'"applied"' not in body[:32]:
        raise problem_of(body)
    view = msgspec.json.decode(body, type=ReloadView)
    if args.output == "json":
        print_json({"result": view.result} | msgspec.to_builtins(view))
    else:
        _print(view, refused=status != 200, waits=waits)
        if waits and status == 200 and not view.peers_need:  # the election is still to come
            _print_outages(client)
    if status != 200:
        return ExitStatus.CONFIG if view.errors else ExitStatus.REFUSED
    if view.result == "lost":
        return ExitStatus.LOST
    return ExitStatus.KERNEL if view.refused else ExitStatus.OK


def _print(view: ReloadView, *, refused: bool, waits: bool) -> None:
    for line in view.errors:
        print(line, file=sys.stderr)
    if refused:
        print(f"lvskeeper reload: {view.message}", file=sys.stderr)
        return
    print(summary(view) if waits else view.message)
    for change in view.served[:SHOWN]:
        print(change)
    if len(view.served) > SHOWN:
        least = "at least " if len(view.served) >= MAX_LINES else ""
        print(f"and {least}{len(view.served) - SHOWN} more: lvskeeper status")
    if view.peers_need:
        keywords = " and ".join(view.peers_need)
        print(f"the peers need the same {keywords}: while that differs, two directors are master")
    if view.confirm_within is not None:
        within = format_duration(view.confirm_within)
        print(f"will be rolled back in {within} unless confirmed: lvskeeper confirm")
    if view.refused:
        changes = format_count(view.refused, "change")
        print(f"lvskeeper reload: {changes} failed; lvskeeper tries again", file=sys.stderr)
        for text in view.refusals[:SHOWN]:
            print(f"- {text}", file=sys.stderr)
    if view.result == "lost":
        print(f"lvskeeper reload: {view.message}", file=sys.stderr)


def _print_outages(client: Client) -> None:
    """Print what stops clients or scrapes besides real servers, whatever has caused it."""
    with contextlib.suppress(OperatorError):
        stopping = [
            problem
            for problem in client.snapshot().problems
            if (problem.kind.is_defect and problem.kind.cost is Cost.OUTAGE)
            or problem.kind is ProblemKind.WEB_FAILS
        ]
        for line in problem_lines(stopping):
            print(line, file=sys.stderr)


def summary(view: ReloadView) -> str:
    """Return what a reload did, in one line or two."""
    done = ", ".join(f"{kind}: {count}" for kind, count in view.changes.items())
    serves = ", ".join([
        format_count(view.virtual_servers, "virtual server"),
        format_count(view.real_servers, "real server"),
        *([format_count(view.instances, "VRRP instance")] if view.instances else []),
    ])  # fmt: skip
    how = "applied" if view.result == "lost" else view.message
    text = f"{how} in {format_duration(view.took)}; {done or 'IPVS table unchanged'}"
    warnings = format_count(len(view.warnings), "warning")
    warned = f"; {warnings}, see lvskeeper check" if view.warnings else ""
    return f"{text}\nserves {serves}{warned}"
