"""``lvskeeper rehearse``: simulate each single failure of a pair before it happens."""

import argparse
import gc
import os
import sys
import time
from collections.abc import Callable, Sequence
from typing import Final

from lvskeeper.cli.defaults import DEFAULT_FILE
from lvskeeper.cli.output import print_json
from lvskeeper.cli.reading_options import add_leniency
from lvskeeper.errors import ExitStatus
from lvskeeper.units import format_count
lazy from lvskeeper.config.builder.compat import HINT
lazy from lvskeeper.config.diagnostics.diagnostic import (
    Diagnostic,
    as_json,
    render_github,
    render_text,
)
lazy from lvskeeper.config.load import Loaded, load
lazy from lvskeeper.daemon.rehearsal import report
lazy from lvskeeper.daemon.rehearsal.files import (
    NodeFile,
    load_nodes,
    nodes_of,
    unsimulated,
    unused_conditions,
)
lazy from lvskeeper.daemon.rehearsal.rehearsal import Rehearsal
lazy from lvskeeper.daemon.rehearsal.unknown_peer import peer_notes
lazy from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings

PROGRESS_INTERVAL: Final = 2.0
"""Seconds between two lines about the progress."""
UNKNOWN_PEER: Final = (
    "the file describes one director only. Name the peer's file too; name the same file twice if "
    "both directors use it"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments of the command."""
    parser.add_argument(
        "files", metavar="FILE", nargs="*", default=[str(DEFAULT_FILE)],
        help="the file of each director, or one file with lines such as @lb1 or with a cluster "
        f"(default: {DEFAULT_FILE})",
    )  # fmt: skip
    parser.add_argument(
        "--table", action="store_true", help="print all failures as Markdown, for a change request"
    )
    parser.add_argument(
        "--strict", action="store_true", help="exit with status 1 if there are warnings"
    )
    parser.add_argument(
        "-i", "--config-id", metavar="ID", action="append", default=[],
        help="the name of a director, once for each (default: the names in the one file, or "
        "the names of the files)",
    )  # fmt: skip
    add_leniency(parser)
    parser.add_argument(
        "-o", "--output", "--format", dest="format", choices=("text", "json", "github"),
        default="text",
        help="form of the output; github: workflow commands, which show findings at their lines",
    )  # fmt: skip
    parser.epilog = (
        "It needs only the files, and runs nothing that they name. Each tracked script, process, "
        "file, BFD session and virtual server, each link, director and daemon fails alone, at the "
        "worst moment, and comes back. Exit status: 0 simulated, 1 warnings with --strict, 2 a "
        "file is refused, or the peer is unknown."
    )


def run(args: argparse.Namespace) -> int:
    """Print the results; return the exit status."""
    paths, ids = args.files, args.config_id
    if len({*ids}) < len(ids) or (ids and len(paths) not in {1, len(ids)}):
        args.refuse("give a different --config-id for each file")
    if args.table and args.format != "text":
        args.refuse("--table has only one form; -o json includes its rows")
    # The results live until the end, so collections would only take time.
    gc.disable()
    try:
        return _rehearse(read_nodes(paths, ids, compat=bool(args.compat)), args)
    finally:
        gc.enable()


def read_nodes(
    paths: Sequence[str], ids: Sequence[str], *, compat: bool, first: str | None = None
) -> list[NodeFile]:
    """Return what the nodes read from *paths* on any machine; see ``load_nodes``."""
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")

    def read(path: str, node: str) -> Loaded:
        return load(
            path,
            LocalFiles(copies=True),
            local_surroundings(node or None),
            compat=compat,
            allow_empty=True,
        )

    return load_nodes(paths, ids, read, first)


def _rehearse(files: list[NodeFile], args: argparse.Namespace) -> int:
    errors = {str(error): error for file in files for error in file.loaded.errors}
    if errors:
        notes = [HINT] if any(file.loaded.relaxable for file in files) else []
        end = f"refused: {format_count(len(errors), 'error')}"
        return _unplayed(args, ExitStatus.CONFIG, end, notes, [*errors.values()])
    nodes = nodes_of(files)
    if not any(node.spec.instances for node in nodes):
        return _unplayed(args, ExitStatus.OK, "nothing to simulate: there is no vrrp_instance")
    if len(nodes) == 1:
        end = f"nothing simulated: {UNKNOWN_PEER}"
        return _unplayed(args, ExitStatus.CONFIG, end, peer_notes(nodes[0].config))
    rehearsal = Rehearsal(nodes, args.off, _progress())
    unused = unused_conditions(files)
    rehearsal.left_out = [*unused, *unsimulated(files)]
    _print(rehearsal, args)
    is_doubtful = rehearsal.findings or unused
    return ExitStatus.ATTENTION if args.strict and is_doubtful else ExitStatus.OK


def _unplayed(
    args: argparse.Namespace,
    status: ExitStatus,
    reason: str,
    notes: Sequence[str] = (),
    errors: Sequence[Diagnostic] = (),
) -> int:
    if args.format == "json":
        found = {
            "notes": [*notes, reason],
            "diagnostics": [as_json(diagnostic) for diagnostic in errors],
        }
        print_json({"ok": not status, "errors": len(errors), "warnings": 0, "outcomes": []} | found)
    else:
        render = render_github if args.format == "github" else render_text
        lines = [*map(render, errors), *(f"note: {note}" for note in notes), reason]
        print("\n".join(lines), file=sys.stderr if args.table else sys.stdout)
    return status


def _print(rehearsal: Rehearsal, args: argparse.Namespace) -> None:
    if args.format == "json":
        print_json({"ok": True, "errors": 0} | report.document(rehearsal))
        return
    if args.format == "github":
        lines = [render_github(finding.diagnostic) for finding in rehearsal.findings]
    else:
        lines = [report.render_finding(finding) for finding in rehearsal.findings]
    lines += [*(f"note: {note}" for note in rehearsal.notes), report.summary(rehearsal)]
    if args.table:
        lines = [*report.table(rehearsal), "```", *lines, "```"]
    print("\n".join(lines))


def _progress() -> Callable[[], None]:
    """Return a function that counts failures, and reports the count now and then."""
    count, due = 0, time.monotonic() + PROGRESS_INTERVAL

    def played() -> None:
        nonlocal count, due
        count += 1
        if time.monotonic() >= due and sys.stderr.isatty():
            due += PROGRESS_INTERVAL
            print(f"{count} failures simulated so far", file=sys.stderr)

    return played
