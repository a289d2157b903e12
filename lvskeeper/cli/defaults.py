"""The paths of the packaged service, which are the defaults of the command line."""

import argparse
from pathlib import Path
from typing import Final

DEFAULT_FILE: Final = Path("/etc/lvskeeper/lvskeeper.conf")
DEFAULT_RUN_DIR: Final = Path("/run/lvskeeper")
FURTHER_RUN_DIR: Final = "/run/lvskeeper-keepalived-{}"
"""Template for the runtime directory of a daemon named keepalived with a non-default pid file."""
DEFAULT_STATE_DIR: Final = Path("/var/lib/lvskeeper")


def add_state_dir(parser: argparse.ArgumentParser) -> None:
    """Declare the option for the state directory, whose files survive a reboot."""
    parser.add_argument(
        "--state-dir", type=Path, metavar="DIR",
        help="directory that keeps orders, events and recordings over a reboot (default: "
        f"{DEFAULT_STATE_DIR} if it exists; none with another --run-dir)",
    )  # fmt: skip


def state_dir_of(args: argparse.Namespace) -> Path | None:
    """Return the state directory; by default, each runtime directory has its own."""
    given: Path | None = args.state_dir
    return given or default_state_dir(args.named_run_dir)


def default_state_dir(run_dir: Path) -> Path | None:
    """Return the state directory that belongs to *run_dir*, if there is a usual place for it."""
    if run_dir == DEFAULT_RUN_DIR:
        return DEFAULT_STATE_DIR
    further = run_dir.match(FURTHER_RUN_DIR.format("*"))
    return DEFAULT_STATE_DIR.with_name(run_dir.name) if further else None
