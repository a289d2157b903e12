"""Lets ``check``, ``plan``, ``doctor`` and ``run -t`` read a file as the service would."""

import argparse
import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

from lvskeeper.cli.defaults import DEFAULT_FILE

if TYPE_CHECKING:
    from lvskeeper.daemon.compile.local_host import LocalHost

DEFAULT: Final = f"the file of the installed service, usually {DEFAULT_FILE}"
"""For help texts."""
_READING: Final = ("config_id", "compat", "off", "allow_empty")
"""The options of a daemon that say how it reads its file."""


def host_for(args: argparse.Namespace) -> "LocalHost":
    """Return this machine for ``args.file``.

    Without a file, *args* get the service's file, and its options that say how to read it.
    """
    from lvskeeper.daemon.compile.local_host import LocalHost
    from lvskeeper.daemon.compile.service_files import ServiceFiles

    host = LocalHost()
    replacing = _replacing_options(args) if args.file is None else ()
    args.as_keepalived = args.as_keepalived or bool(replacing)
    if args.as_keepalived:
        host.service = None  # that daemon runs as root, and sees all files
    service = host.service
    given = _parse(service.options if service else replacing)
    own = Path("/", given.file if given else DEFAULT_FILE)
    if args.file is None:
        args.file = str(own)
        for name in _READING if given else ():
            setattr(args, name, getattr(args, name) or getattr(given, name))
    if service is None:
        return host
    file = Path(args.file).absolute()
    if file == own:
        host.files = ServiceFiles(service)
    elif file.parent == own.parent:
        host.files = ServiceFiles(service, str(args.file))
    elif service.state.enabled or service.state.active != "inactive":
        # Otherwise the file is probably for a daemon that root starts in another way.
        host.files = ServiceFiles(service, str(args.file), moves=True)
    host.for_service = isinstance(host.files, ServiceFiles)
    return host


def _replacing_options(args: argparse.Namespace) -> tuple[str, ...]:
    """Return the file and the options of a daemon that runs in the place of keepalived."""
    from lvskeeper.cli.as_keepalived.options import file_of, parse, reading
    from lvskeeper.cli.running_daemons import keepalived_words, usual_run_dir

    words = keepalived_words(getattr(args, "run_dir", None) or usual_run_dir())
    if words is None:
        return ()
    given = parse(words)
    return f"--file={file_of(given, Path.cwd())}", *reading(given)


def _parse(options: tuple[str, ...]) -> argparse.Namespace | None:
    """Return the *options* as ``run`` reads them; ``None`` if there are none, or invalid ones."""
    if options:
        from lvskeeper.cli import run

        parser = argparse.ArgumentParser(add_help=False, exit_on_error=False)
        run.add_arguments(parser)
        with contextlib.suppress(argparse.ArgumentError, SystemExit):
            return parser.parse_known_args(options)[0]
    return None
