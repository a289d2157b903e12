"""Finds out what runs lvskeeper on this machine: which unit, as which user, with which files.

It is either ``lvskeeper.service``, or a daemon under the name keepalived, usually in
``keepalived.service``. All commands and package scripts use this module to find out.
"""

import argparse
import contextlib
from pathlib import Path
from typing import Final, NamedTuple, final

from lvskeeper.cli.defaults import DEFAULT_FILE, DEFAULT_RUN_DIR
from lvskeeper.cli.running_daemons import (
    daemon_pid,
    further_daemons,
    keepalived_words,
    usual_run_dir,
)
from lvskeeper.daemon.compile import service as units
from lvskeeper.daemon.compile.service import DROP_IN, Service
lazy from lvskeeper.cli.as_keepalived.options import file_of, parse, passed, reading
lazy from lvskeeper.cli.run_options import add_run_options

KEEPALIVED_FOLDER: Final = Path("/etc/keepalived")


@final
class Installation(NamedTuple):
    """One way in which lvskeeper runs here, or would run."""

    service: Service | None = None
    """Its unit; ``None`` if systemd does not start it."""
    options: tuple[str, ...] = ()
    """Its options, as ``lvskeeper run`` has them."""
    file: Path = DEFAULT_FILE
    run_dir: Path = DEFAULT_RUN_DIR
    keepalived_options: tuple[str, ...] | None = None
    """Its own command line, if it has the name keepalived."""

    @property
    def as_keepalived(self) -> bool:
        """Whether it runs under the name keepalived, and so follows keepalived's rules."""
        return self.keepalived_options is not None

    @property
    def runs_in_unit(self) -> bool:
        """Whether lvskeeper is the present main process of the unit."""
        return self.service is not None and self.service.state.main_pid == daemon_pid(self.run_dir)

    @property
    def is_started(self) -> bool:
        """Whether its unit runs lvskeeper, or has tried to."""
        if self.service is None or self.service.state.active == "inactive":
            return False
        # If policy-rc.d has postponed the switch, the real keepalived still runs in the unit.
        return not self.as_keepalived or self.runs_in_unit or not self.service.state.main_pid

    @property
    def unit(self) -> str:
        """The name of its unit; empty without one."""
        return self.service.unit if self.service else ""

    @property
    def speaks_for(self) -> str:
        """A sentence that names the unit and user for which a file was checked; empty if none."""
        if self.service is None:
            return ""
        return f"judged for {self.service.unit}, which runs as {self.service.user}"


def what_runs(file: Path | None = None, run_dir: Path | None = None) -> Installation:
    """Return the installation whose configuration is in the folder of *file*.

    If there is none, return the installation that runs in *run_dir*, or will at the next boot.
    """
    run_dir = run_dir or usual_run_dir()
    own = _own_service()
    runs = keepalived_words(run_dir) is not None
    folder = file and file.absolute().parent
    is_switched = runs or DROP_IN.exists()
    if not is_switched and (folder != KEEPALIVED_FOLDER or folder == own.file.parent):
        return own
    other = under_keepalived_s_name(run_dir)
    if not is_switched:  # keepalived's own file, which the drop-in would read
        return other if other.service is not None else own
    found = (other, own) if runs or _rank(other) > _rank(own) else (own, other)
    return next(
        (installation for installation in found if installation.file.parent == folder), found[0]
    )


def under_keepalived_s_name(run_dir: Path | None = None) -> Installation:
    """Return the daemon that has the name keepalived, or would get it by a switch."""
    run_dir, service = run_dir or usual_run_dir(), units.read_keepalived()
    if service is not None and run_dir == DEFAULT_RUN_DIR:  # its configuration may set a pid file
        of_unit = (path for path in further_daemons() if daemon_pid(path) == service.state.main_pid)
        run_dir = next(of_unit, run_dir)
    words, pid, folder = keepalived_words(run_dir), daemon_pid(run_dir), Path("/")
    if words is None or (service is not None and service.state.main_pid == pid):
        words = [*(service.options if service else units.keepalived_defaults())]
    else:
        service, folder = None, Path.cwd()  # other software has started it
    given = parse(words)
    file = file_of(given, folder)
    options = (f"--file={file}", *reading(given), *passed(given))
    return Installation(service, options, file, run_dir, tuple(words))


def parse_options(options: tuple[str, ...]) -> argparse.Namespace | None:
    """Return the *options* as ``run`` reads them; ``None`` if there are none, or invalid ones."""
    if options:
        parser = argparse.ArgumentParser(add_help=False, exit_on_error=False)
        add_run_options(parser)
        with contextlib.suppress(argparse.ArgumentError, SystemExit):
            return parser.parse_known_args(options)[0]
    return None


def _own_service() -> Installation:
    service = units.read_service()
    if service is None or (given := parse_options(service.options)) is None:
        return Installation(service)
    return Installation(service, service.options, Path("/", given.file), Path("/", given.run_dir))


def _rank(installation: Installation) -> tuple[bool, bool, bool]:
    """Rank by how likely *installation* is in use; Debian enables keepalived even with no file."""
    if installation.service is None:
        return False, False, False
    state = installation.service.state
    return bool(state.main_pid), state.in_use and installation.file.exists(), state.in_use
