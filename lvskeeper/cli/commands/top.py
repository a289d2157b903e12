"""``lvskeeper top``: a running daemon on the whole screen, with the optional library textual."""

import argparse
import sys
from pathlib import Path

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.errors import ExitStatus, OperatorError

UPDATE_INTERVAL = 2.0
"""Seconds between two updates."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``top``."""
    parser.add_argument(
        "-d", "--delay", type=float, default=UPDATE_INTERVAL, metavar="SECONDS",
        help="time between two updates (default: %(default)g)",
    )  # fmt: skip
    add_run_dir(parser)
    parser.epilog = (
        "Keys: 1 to 8 choose a table, e explains a line, ? lists all keys, q ends. It needs the "
        "library textual, which the Debian and rpm packages contain; for pip it is the extra "
        "lvskeeper[top]. While the daemon does not answer, the tables are empty."
    )


def run(args: argparse.Namespace) -> int:
    """Run the screen until the user quits; return the exit status."""
    if args.delay <= 0:
        raise OperatorError("--delay needs a time above 0", status=ExitStatus.CONFIG)
    try:
        from lvskeeper.cli.top_app import TopApp
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in {"textual", "rich"}:  # textual needs rich
            raise
        raise OperatorError(
            "textual is not installed",
            status=ExitStatus.UNSUPPORTED,
            hint=f"Install it with: {install_command()}\n"
            "lvskeeper status --watch works without it.",
        ) from error
    if not sys.stdout.isatty():
        raise OperatorError(
            "top needs a terminal",
            status=ExitStatus.CONFIG,
            hint="Use `lvskeeper status` for a file or a program.",
        )
    TopApp(Client(args.run_dir), args.delay).run()
    return ExitStatus.OK


def install_command(prefix: Path = Path(sys.prefix)) -> str:
    """Return the command that adds textual to the Python environment at *prefix*."""
    if "pipx" in prefix.parts:
        home = prefix.parents[1]  # of PIPX_HOME/venvs/lvskeeper
        own = "" if ".local" in home.parts else f"sudo PIPX_HOME={home} "
        return f"{own}pipx inject lvskeeper textual"
    if (prefix / "uv-receipt.toml").exists():  # the environments of `uv tool` have no pip
        return f"uv pip install --python {prefix}/bin/python3 textual"
    return f"{prefix}/bin/python3 -m pip install textual"
