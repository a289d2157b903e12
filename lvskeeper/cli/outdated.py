"""Finds out where a running daemon differs from what is on the disk, for status and doctor."""

import sys
from collections.abc import Iterator
from typing import Final

from lvskeeper import __version__
from lvskeeper.cli.client import Client
from lvskeeper.errors import OperatorError
from lvskeeper.observe.views.snapshot import ROLLED_BACK, FilesView, Snapshot
lazy from lvskeeper.daemon.compile.read_files import changed_files

MAX_NAMED: Final = 3


def outdated(client: Client, snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    """Yield each difference, with the command that resolves it."""
    if (version := snapshot.daemon.version) != __version__:
        yield f"version {version} runs, but {__version__} is installed", "lvskeeper restart"
    elif snapshot.daemon.python_home not in {"", sys.base_prefix}:
        yield f"version {version} runs with another Python than is installed", "lvskeeper restart"
    if changed := unloaded_files(client):
        more = len(changed) - MAX_NAMED
        names = ", ".join(changed[:MAX_NAMED])
        if more > 0:
            names += f" and {more} more"
        text = f"the running configuration differs from {names} on the disk"
        if snapshot.daemon.reload_result == "refused":
            yield text, "lvskeeper check"
        elif snapshot.daemon.last_reload == ROLLED_BACK:
            # A plain reload would apply the same change, without a way back.
            text += ", because the last reload was rolled back; restore or correct that first"
            yield text, "lvskeeper reload --confirm 60s"
        else:
            yield text, "lvskeeper reload"


def unloaded_files(client: Client) -> list[str]:
    """Return the files on the disk that differ from the running configuration."""
    try:
        return changed_files(client.get("/files", FilesView))
    except OperatorError:  # the daemon has stopped since the snapshot, which is still of use
        return []
