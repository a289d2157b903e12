"""Lets ``check``, ``plan``, ``doctor`` and ``run -t`` read a file as the service would."""

import argparse
from pathlib import Path
from typing import Final

from lvskeeper.cli.defaults import DEFAULT_FILE
lazy from lvskeeper.cli.what_runs import parse_options, under_keepalived_s_name, what_runs
lazy from lvskeeper.daemon.compile.draft_files import DraftFiles
lazy from lvskeeper.daemon.compile.local_host import LocalHost
lazy from lvskeeper.daemon.compile.service_files import ServiceFiles
lazy from lvskeeper.errors import ExitStatus, OperatorError

DEFAULT: Final = f"the file of the installed service, usually {DEFAULT_FILE}"
"""For help texts."""
_READING: Final = ("config_id", "compat", "off", "allow_empty")
"""The options of a daemon that say how it reads its file."""


def host_for(args: argparse.Namespace) -> LocalHost:
    """Return the host against which to check ``args.file``, and set ``args.installation``.

    That is the installation that reads the file. If *args* name no file, they get the file of the
    installation in use, and its options for reading the file.
    """
    file = None if args.file is None else Path(args.file).absolute()
    run_dir = getattr(args, "run_dir", None)
    found = under_keepalived_s_name(run_dir) if args.as_keepalived else what_runs(file, run_dir)
    args.installation, args.as_keepalived = found, found.as_keepalived
    if file is None:
        file, args.file, given = found.file, str(found.file), parse_options(found.options)
        if given:
            for name in _READING:
                setattr(args, name, getattr(args, name) or getattr(given, name))
    host = LocalHost()
    # Under the name keepalived, the daemon runs as root and sees all files.
    host.service = service = None if found.as_keepalived else found.service
    if service is None:
        return host
    if file == found.file:
        host.files = ServiceFiles(service)
    elif file.parent == found.file.parent:
        host.files = ServiceFiles(service, str(args.file))
    elif service.state.in_use:
        # If the service is not in use, the file is probably for a daemon that root starts directly.
        host.files = ServiceFiles(service, str(args.file), moves=True)
    host.for_service = isinstance(host.files, ServiceFiles)
    return host


def host_for_draft(args: argparse.Namespace) -> tuple[LocalHost, DraftFiles]:
    """Like :func:`host_for`, but ``args.file`` will replace ``args.target``."""
    draft, target = args.file, Path(args.target).absolute()
    if draft is None or not Path(draft).is_file():
        message = f"{draft} is no file" if draft else "--as needs the new FILE"
        raise OperatorError(message, status=ExitStatus.CONFIG)
    # Outside the service's folder, the target is a configuration of its own.
    args.file = None if target.is_relative_to(what_runs().file.parent) else str(target)
    host = host_for(args)
    host.files = files = DraftFiles(
        host.files, host.service if host.for_service else None, draft, target
    )
    return host, files
