"""``lvskeeper convert``: keepalived.conf to YAML and back."""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from lvskeeper.cli.reading_options import add_reading
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.config.builder.secrets import without_secrets
lazy from lvskeeper.config.convert import Snapshot, convert, form_of, verify
lazy from lvskeeper.config.diagnostics.diagnostic import render_text
lazy from lvskeeper.config.load import build_and_check
lazy from lvskeeper.config.syntax.tree import parse_file
lazy from lvskeeper.config.syntax.write_text import WriteError
lazy from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
lazy from lvskeeper.probes.pcre import compiled

FORMS: Final = ("keepalived", "yaml")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments of the command."""
    parser.add_argument("file", metavar="FILE", help="keepalived.conf form, or .yaml, .yml")
    parser.add_argument(
        "--to", choices=FORMS,
        help="form to write (default: by the name of --output, else the other form than FILE)",
    )  # fmt: skip
    parser.add_argument(
        "-o", "--output", metavar="FILE", help="output file (default: standard output)"
    )
    parser.add_argument("--force", action="store_true", help="overwrite the output if it exists")
    parser.add_argument(
        "--dpvs-names", action="store_true",
        help="write waddr_group_name and daddr_group_name for an allow or deny with one group "
        "(default: the other way round)",
    )  # fmt: skip
    add_reading(parser)
    parser.epilog = (
        "It reads the result again and makes sure that the configuration is the same. Comments "
        "are kept. Includes, definitions, conditions and sequences are resolved. Warnings go to "
        "standard error. Exit status: 0 written, 2 the file is refused, or the other form cannot "
        "express it."
    )


def run(args: argparse.Namespace) -> int:
    """Convert the file; return the exit status."""
    form = _form(args, form_of)
    files = LocalFiles()
    tree = parse_file(args.file, files, local_surroundings(args.config_id))
    snapshot = Snapshot(tree.directives)
    loaded = build_and_check(
        args.file, tree, files, allow_empty=True, off=args.off, compat=bool(args.compat),
        compile_regex=compiled,
    )  # fmt: skip
    for diagnostic in loaded.diagnostics:
        print(render_text(diagnostic), file=sys.stderr)
    if loaded.config is None:
        return ExitStatus.CONFIG
    try:
        text = convert(
            args.file, tree.directives, form, snapshot.restore(), dpvs_names=args.dpvs_names
        )
    except WriteError as bad:
        print(render_text(*without_secrets([bad.diagnostic])), file=sys.stderr)
        return ExitStatus.CONFIG
    verify(args.file, text, form, loaded.config, files, compat=bool(args.compat))
    if args.output is None:
        sys.stdout.buffer.write(text.encode())
        sys.stdout.flush()
    else:
        _write(Path(args.output), text, like=Path(args.file), force=args.force)
    return ExitStatus.OK


def _form(args: argparse.Namespace, form_of: Callable[[str], str]) -> str:
    """Return the output format; raise ``OperatorError`` if the output's name contradicts it."""
    own = form_of(args.file)
    by_name = form_of(args.output) if args.output else None
    form: str = args.to or by_name or ("keepalived" if own == "yaml" else "yaml")
    if by_name is not None and form != by_name:
        wanted = "a name that ends" if form == "yaml" else "no name that ends"
        raise OperatorError(
            f"{args.output} would not be read as it is written: {form} needs {wanted} in "
            ".yaml or .yml",
            status=ExitStatus.CONFIG,
        )
    return form


def _write(path: Path, text: str, *, like: Path, force: bool) -> None:
    """Write the whole file or nothing, with the mode of *like*, as it may contain passwords.

    Raises ``OperatorError``.
    """
    try:
        write_whole(path, text.encode(), mode=like.stat().st_mode & 0o666, overwrite=force)
    except FileExistsError:
        raise OperatorError(
            f"{path} exists", status=ExitStatus.CONFIG, hint="--force overwrites it"
        ) from None
    except OSError as error:
        reason = error.strerror or str(error)
        raise OperatorError(f"cannot write {path}: {reason}", status=ExitStatus.CONFIG) from error
