"""``lvskeeper dump``: write a recording of the last minutes."""

import argparse
import contextlib
import time

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.defaults import add_state_dir, state_dir_of
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus
lazy from lvskeeper.observe.logs.event_store import recordings
lazy from lvskeeper.observe.status.text_table import render_table
lazy from lvskeeper.observe.views.recording import read_flight
lazy from lvskeeper.observe.views.snapshot import RecordingView


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``dump``."""
    parser.add_argument(
        "--list", action="store_true", help="write nothing, and list the recordings"
    )
    add_output(parser)
    add_run_dir(parser)
    add_state_dir(parser)
    parser.epilog = (
        "It prints the name of the file, which contains the events of all roles, every received "
        "advert, the last probes and the last failed ones. The daemon also writes such files "
        "itself, some seconds after a change of master, a lost quorum or the death of a role, and "
        "keeps the last eight, and 64 MB of copies in its state directory. "
        "`lvskeeper replay` shows one."
    )


def run(args: argparse.Namespace) -> int:
    """Request the recording and print its path; return the exit status."""
    if args.list:
        return _list(args)
    view = Client(args.run_dir).post("/recordings", {}, RecordingView)
    if args.output == "json":
        print_json(view)
    else:
        print(view.file)
    return ExitStatus.OK


def _list(args: argparse.Namespace) -> int:
    paths = {path.name: path for path in recordings(args.run_dir)}
    if folder := state_dir_of(args):
        # Members of the control socket's group may read the runtime directory, but not this one.
        with contextlib.suppress(PermissionError):
            paths |= {path.name: path for path in recordings(folder)}
    rows = []
    for _, path in sorted(paths.items()):
        try:
            flight = read_flight(path)
        except (OSError, ValueError, EOFError) as error:
            rows.append(("", f"unreadable: {getattr(error, 'strerror', None) or error}", str(path)))
        else:
            when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(flight.time))
            rows.append((when, flight.reason, str(path)))
    if args.output == "json":
        print_json([dict(zip(("time", "reason", "file"), row, strict=True)) for row in rows])
    else:
        print(render_table(("TIME", "REASON", "FILE"), rows) if rows else "no recordings\n", end="")
    return ExitStatus.OK
