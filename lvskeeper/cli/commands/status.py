"""``lvskeeper status``: show the state of a running daemon, as tables or JSON."""

import argparse
import sys
import time
from typing import Final
lazy from collections.abc import Iterable

lazy import msgspec
lazy from msgspec.structs import asdict

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.cli.orders import duration
lazy from lvskeeper.cli.outdated import outdated, unloaded_files
lazy from lvskeeper.cli.output import print_json
lazy from lvskeeper.cli.waiting import wait_until_none
lazy from lvskeeper.observe.problem_kinds import ProblemKind
lazy from lvskeeper.observe.status.readiness import HANDED_OVER, obstacles
lazy from lvskeeper.observe.status.text import SECTIONS, is_master, is_serving, render_status
lazy from lvskeeper.observe.status.text_nodes import render_cluster
lazy from lvskeeper.observe.views.nodes import ClusterView
lazy from lvskeeper.observe.views.snapshot import Snapshot

PARTS: Final = (
    "vs", "rs", "vrrp", "bfd", "checks", "overrides", "drains", "access", "denials", "lips", "sync",
    "resources",
)  # fmt: skip
CLEAR: Final = "\x1b[H\x1b[2J"
"""Clears a terminal."""
WATCH_INTERVAL: Final = 2.0
"""Seconds between two updates of ``--watch``."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``status``."""
    parser.add_argument(
        "part", nargs="?", choices=PARTS, metavar="PART",
        help="show only one table: vs (virtual servers), rs (real servers), vrrp, bfd, checks, "
        "overrides or drains, access (refused packets), denials, lips (local addresses), sync, or "
        "resources",
    )  # fmt: skip
    parser.add_argument(
        "-o", "--output", choices=("table", "wide", "json"), default="table",
        help="table (default), a table with more columns, or JSON with all values",
    )  # fmt: skip
    parser.add_argument(
        "--watch", nargs="?", type=float, const=WATCH_INTERVAL, metavar="SECONDS",
        help=f"repeat it every {WATCH_INTERVAL:g} seconds, or as often as given",
    )  # fmt: skip
    parser.add_argument(
        "--cluster", action="store_true",
        help="show configuration, health and announced addresses of all nodes side by side",
    )  # fmt: skip
    parser.add_argument(
        "--is-master", metavar="INSTANCE",
        help="print nothing; exit with 0 if the VRRP instance or sync group is MASTER, else 1",
    )  # fmt: skip
    parser.add_argument(
        "--is-serving", metavar="VS",
        help="print nothing; exit with 0 if the virtual server takes new connections, else 1",
    )  # fmt: skip
    parser.add_argument(
        "--is-ready", action="store_true",
        help="exit with 0 if this director is healthy, and serves or could take over; else print "
        "why not, and exit with 1",
    )  # fmt: skip
    parser.add_argument(
        "--limit", type=_duration, default=0.0, metavar="TIME",
        help="with --is-ready: wait up to this time for a yes, also for a daemon that starts",
    )  # fmt: skip
    parser.add_argument(
        "--ignore", action="append", default=[], type=_kind, metavar="KIND",
        help="with --is-ready: a kind of problem that does not count, as it stands in brackets "
        "after the reason; may be repeated",
    )  # fmt: skip
    parser.add_argument(
        "--names", choices=("vs", "rs", "instance", "bfd"),
        help="print only the names of virtual servers, real servers, VRRP instances or BFD "
        "sessions, one a line",
    )  # fmt: skip
    add_run_dir(parser)
    parser.epilog = (
        "Every table shows the age of its values. Exit status: 0 all roles answered, 1 the answer "
        "to --is-... is no, 7 no daemon runs, 9 nothing has this name, 10 a process "
        "of the daemon (director, router or bfd) or, with --cluster, a node does not answer, and "
        "its part is missing."
    )


def _duration(text: str) -> float:
    return duration(text)


def _kind(text: str) -> str:
    if text not in (labels := [HANDED_OVER, *(kind.value for kind in ProblemKind)]):
        raise argparse.ArgumentTypeError(f"'{text}' is none of {', '.join(labels)}")
    return text


def run(args: argparse.Namespace) -> int:
    """Print the state; return the exit status."""
    client = Client(args.run_dir)
    if (args.limit or args.ignore) and not args.is_ready:
        raise OperatorError("--limit and --ignore need --is-ready", status=ExitStatus.CONFIG)
    if args.is_ready and not _is_ready(client, args):
        return ExitStatus.ATTENTION
    if args.names is not None:
        print("\n".join(_names(client.snapshot(), args.names)))
        return ExitStatus.OK
    if args.is_master is not None or args.is_serving is not None:
        return _answer(client.snapshot(args.is_serving or ""), args.is_master, args.is_serving)
    if args.is_ready:
        return ExitStatus.OK
    if args.watch is None:
        return _show_cluster(client, args) if args.cluster else _show(client, args)
    if args.watch <= 0:
        raise OperatorError("--watch needs a time above 0", status=ExitStatus.CONFIG)
    return _watch(client, args)


def _is_ready(client: Client, args: argparse.Namespace) -> bool:
    until = time.monotonic() + args.limit
    found = wait_until_none(lambda: obstacles(client.snapshot(), args.ignore), until)
    if args.output == "json":
        print_json({"ready": not found, "obstacles": found})
    elif found:
        print(*(f"not ready: {text}" for text in found), sep="\n", file=sys.stderr)
    return not found


def _answer(snapshot: Snapshot, instance: str | None, virtual: str | None) -> int:
    yes = True
    for name, fetch, role, view in (
        (instance, is_master, "router", snapshot.router),
        (virtual, is_serving, "director", snapshot.director),
    ):
        if name is None:
            continue
        if view is None and (problem := snapshot.problem_of(role)):
            raise OperatorError(problem.text, status=ExitStatus.TIMED_OUT, hint=problem.remedy)
        answer = fetch(snapshot, name)
        if answer is None:
            thing = "virtual server" if role == "director" else "VRRP instance or sync group"
            raise OperatorError(f"there is no {thing} '{name}'", status=ExitStatus.NOT_FOUND)
        yes = yes and answer
    return ExitStatus.OK if yes else ExitStatus.ATTENTION


def _names(snapshot: Snapshot, kind: str) -> Iterable[str]:
    """Return the names of *kind*, each once; virtual servers without their protocol."""
    if kind == "instance":
        return [instance.name for instance in snapshot.router.instances] if snapshot.router else []
    if kind == "bfd":
        return [session.name for session in snapshot.bfd.sessions] if snapshot.bfd else []
    virtuals = snapshot.director.virtual_servers if snapshot.director else ()
    if kind == "vs":
        return dict.fromkeys(virtual.name.partition(" ")[2] or virtual.name for virtual in virtuals)
    return dict.fromkeys(server.name for virtual in virtuals for server in virtual.servers)


def _show(client: Client, args: argparse.Namespace) -> int:
    snapshot = client.snapshot()
    sys.stdout.write(_text(client, snapshot, args))
    sys.stdout.flush()
    for problem in snapshot.silent:
        print(f"lvskeeper status: {problem.text}", file=sys.stderr)
    return ExitStatus.TIMED_OUT if snapshot.silent else ExitStatus.OK


def _show_cluster(client: Client, args: argparse.Namespace) -> int:
    view = client.get("/cluster", ClusterView)
    sys.stdout.write(_cluster_text(view, args))
    silent = any(node.view is None for node in view.nodes)
    return ExitStatus.TIMED_OUT if silent else ExitStatus.OK


def _cluster_text(view: ClusterView, args: argparse.Namespace) -> str:
    if args.output == "json":
        return msgspec.json.format(msgspec.json.encode(view), indent=2).decode() + "\n"
    return render_cluster(view, wide=args.output == "wide")


def _text(client: Client, snapshot: Snapshot, args: argparse.Namespace) -> str:
    now = time.monotonic()
    wide = args.output == "wide"
    if args.output == "json":
        shown = msgspec.json.encode(_part(client, snapshot, args.part))
        return msgspec.json.format(shown, indent=2).decode() + "\n"
    if args.part is None:
        notes = [f"note: {text}: run `{command}`" for text, command in outdated(client, snapshot)]
        return render_status(snapshot, now, wide=wide, notes=notes)
    return str(
        SECTIONS["overrides" if args.part == "drains" else args.part](snapshot, now, wide=wide)
    )


def _part(client: Client, snapshot: Snapshot, part: str | None) -> object:
    match part:
        case None:
            return asdict(snapshot) | {"changed_files": unloaded_files(client)}
        case "vrrp":
            return snapshot.router
        case "bfd":
            return snapshot.bfd
        case _:
            return snapshot.director


def _watch(client: Client, args: argparse.Namespace) -> int:
    """Repeat until Ctrl-C; if the daemon does not answer, say so and show no old values."""
    clear = CLEAR if sys.stdout.isatty() else ""
    seen: float | None = None
    while True:
        try:
            if args.cluster:
                text = _cluster_text(client.get("/cluster", ClusterView), args)
            else:
                text = _text(client, client.snapshot(), args)
        except OperatorError as error:
            ago = "" if seen is None else f"; it last answered {time.monotonic() - seen:.0f} s ago"
            text = f"NO ANSWER: {error.message}{ago}\n"
        else:
            seen = time.monotonic()
        stamp = "" if args.output == "json" else time.strftime("%H:%M:%S\n")
        sys.stdout.write(f"{clear}{stamp}{text}")
        sys.stdout.flush()
        time.sleep(args.watch)
