"""The options that say how a file is read, which several commands have."""

import argparse

lazy from lvskeeper.config.diagnostics.codes import find_code, suggest_codes
lazy from lvskeeper.daemon.specs.load_options import LoadOptions


def add_reading(parser: argparse.ArgumentParser) -> None:
    """Declare the options that say how a file is read."""
    parser.add_argument(
        "-i", "--config-id", metavar="ID",
        help="read lines that begin with @ID, and skip other ids (default: the host name up to its "
        "first dot)",
    )  # fmt: skip
    parser.set_defaults(as_keepalived=False)
    add_leniency(parser)


def add_leniency(parser: argparse.ArgumentParser) -> None:
    """Declare the options that say which findings do not count."""
    parser.add_argument(
        "--off", action="append", default=[], type=_code, metavar="CODE",
        help="do not report warnings with this code, such as LK0324; may be repeated",
    )  # fmt: skip
    parser.add_argument(
        "--compat", choices=("keepalived",),
        help="where keepalived only logs an error and skips that part, do the same with a warning",
    )  # fmt: skip


def load_options(args: argparse.Namespace) -> LoadOptions:
    """Return the options that :func:`add_reading` has declared, and ``--allow-empty``."""
    return LoadOptions(
        allow_empty=args.allow_empty, config_id=args.config_id, off=tuple(args.off),
        compat=bool(args.compat), as_keepalived=args.as_keepalived,
    )  # fmt: skip


def _code(text: str) -> str:
    code = find_code(text)
    if code is None:
        raise argparse.ArgumentTypeError(
            f"there is no code '{text}'. {suggest_codes(text)}".rstrip()
        )
    return code.number
