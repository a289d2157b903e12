"""``lvskeeper check``: find the errors of a configuration file."""

import argparse
import gc
import os
import sys
lazy import json

from lvskeeper.cli.defaults import DEFAULT_FILE
from lvskeeper.cli.reading_options import add_reading
from lvskeeper.cli.service_view import DEFAULT, host_for, host_for_draft
from lvskeeper.units import format_count
lazy from lvskeeper.config.builder.compat import HINT
lazy from lvskeeper.config.diagnostics.diagnostic import as_json, render_github, render_text
lazy from lvskeeper.config.every_node import load_for_every_node
lazy from lvskeeper.config.following_lips import split_advice
lazy from lvskeeper.config.lint.checks import interval_advice
lazy from lvskeeper.config.lint.shared_ports import shared_port
lazy from lvskeeper.config.lint.syn_rate import syn_rate_advice
lazy from lvskeeper.config.lint.virtual_server import persistence_advice
lazy from lvskeeper.config.load import Loaded, load
lazy from lvskeeper.config.model.config import Config
lazy from lvskeeper.daemon.compile.director import compile_director
lazy from lvskeeper.daemon.compile.local_host import compile_regex
lazy from lvskeeper.daemon.director.base.conntrack_size import expected_entries
lazy from lvskeeper.daemon.director.base.lip_demand import rooms_of
lazy from lvskeeper.daemon.rehearsal.unknown_peer import peer_notes
lazy from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments of the command."""
    add_file(parser, "keepalived.conf syntax, or YAML by its suffix")
    parser.add_argument(
        "--strict", action="store_true", help="exit with status 1 if there are warnings"
    )
    parser.add_argument(
        "--allow-empty", action="store_true", help="accept a file that serves nothing"
    )
    add_reading(parser)
    where = parser.add_mutually_exclusive_group()
    where.add_argument(
        "--as", dest="target", metavar="PATH",
        help="check the service's configuration as it will be when FILE, with its owner and mode, "
        "has replaced PATH: the service's file, or an included one",
    )  # fmt: skip
    where.add_argument(
        "--elsewhere", action="store_true",
        help="the file is for another machine: do not check interfaces, scripts and file "
        "permissions here",
    )  # fmt: skip
    # `keepalived --what-differs` sets this; the package runs that command before it switches.
    parser.set_defaults(switching=False)
    parser.add_argument(
        "-o", "--output", "--format", dest="format", choices=("text", "json", "github"),
        default="text",
        help="form of the output; github: workflow commands, which show findings at their lines",
    )  # fmt: skip


def add_file(parser: argparse.ArgumentParser, what: str) -> None:
    """Declare the argument FILE, with *what* as its help text."""
    parser.add_argument(
        "file", metavar="FILE", nargs="?", help=f"{what} (default: {DEFAULT})",
    )  # fmt: skip


def run(args: argparse.Namespace) -> int:
    """Check the file and print the findings; return the exit status (0, 1 or 2)."""
    # The command is too short to need garbage collection, which imports alone trigger many times.
    gc.disable()
    try:
        return _check(args)
    finally:
        gc.enable()


def _check(args: argparse.Namespace) -> int:
    # Do not look for plugins of pydantic in all installed packages, unless the user wants that.
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
    host, draft = host_for_draft(args) if args.target else (None, None)
    host = host or (None if args.elsewhere else host_for(args))
    args.file = args.file or str(DEFAULT_FILE)

    def read(node: str, here: bool) -> Loaded:
        files = host.files if host is not None and here else LocalFiles(copies=args.elsewhere)
        files = draft.elsewhere() if draft and not here else files
        surroundings = local_surroundings(node, as_keepalived=args.as_keepalived)
        return load(
            args.file, files, surroundings, allow_empty=args.allow_empty, off=args.off,
            compat=bool(args.compat), host=host if here else None,
            compile_regex=compile_regex, switching=args.switching,
        )  # fmt: skip

    own = local_surroundings(args.config_id).config_id
    loaded = load_for_every_node(
        read, own, elsewhere=args.elsewhere and args.config_id is None, off=args.off
    )
    if draft and loaded.config is not None and not draft.is_read:
        message = f"{args.file} does not include {args.target}, so the new file was not checked"
        raise OperatorError(message, status=ExitStatus.CONFIG, hint="Add the `include` first.")
    # Keep the model in a frozen reference cycle, so that the interpreter neither traverses nor
    # frees it at exit.
    kept: list[object] = [loaded]
    kept.append(kept)
    gc.freeze()
    unit = "" if host is None else args.installation.unit
    if args.format == "json":
        _print_json(loaded, unit or None)
    else:
        if unit:
            print(f"{args.file}: note: {args.installation.speaks_for}")
        _print_text(args.file, loaded, github=args.format == "github")
    if loaded.config is None:
        return ExitStatus.CONFIG
    if args.strict and loaded.warnings:
        return ExitStatus.ATTENTION
    return ExitStatus.OK


def _print_json(loaded: Loaded, unit: str | None) -> None:
    document = {
        "ok": loaded.config is not None,
        "unit": unit,
        "errors": len(loaded.errors),
        "warnings": len(loaded.warnings),
        "switched_off": loaded.switched_off,
        "relaxable": loaded.relaxable,
        "counts": _counts(loaded.config) if loaded.config else None,
        "notes": _notes(loaded, loaded.config) if loaded.config else [],
        "diagnostics": [as_json(diagnostic) for diagnostic in loaded.diagnostics],
    }
    print(json.dumps(document, indent=2, ensure_ascii=False))


def _print_text(path: str, loaded: Loaded, *, github: bool) -> None:
    render = render_github if github else render_text
    out = [render(diagnostic) for diagnostic in loaded.diagnostics]
    warnings = format_count(len(loaded.warnings), "warning")
    if loaded.switched_off:
        warnings += f", {loaded.switched_off} switched off"
    if loaded.config is None:
        if loaded.relaxable:
            out.append(f"{path}: note: {HINT}")
        out.append(f"{path}: refused: {format_count(len(loaded.errors), 'error')}, {warnings}")
    else:
        out += [f"{path}: note: {note}" for note in _notes(loaded, loaded.config)]
        counts = _counts(loaded.config)
        if loaded.nodes:
            counts = {"nodes": len(loaded.nodes)} | counts
        parts = [
            format_count(count, name.removesuffix("s").replace("_", " ").replace("vrrp", "VRRP"))
            for name, count in counts.items()
            if count or name != "vrrp_instances"
        ]
        out.append(f"{path}: ok: {', '.join(parts)}, {warnings}")
    # Escape the characters of the file that the terminal cannot show.
    encoding = sys.stdout.encoding or "utf-8"
    print("\n".join(out).encode(encoding, "backslashreplace").decode(encoding))


def _counts(config: Config) -> dict[str, int]:
    servers = [real.settings for server in config.served for real in server.real_servers]
    return {
        "virtual_servers": len(config.served),
        "real_servers": len(servers),
        "checks": sum([len(settings.checks) for settings in servers])
        + (len(config.vrrp.checks) if config.vrrp else 0),
        "vrrp_instances": len(config.vrrp.instances) if config.vrrp else 0,
    }


def _notes(loaded: Loaded, config: Config) -> list[str]:
    """Return the capacity of the pools in use, and advice that is no warning."""
    advice = shared_port(config), interval_advice(config.served)
    notes = [*filter(None, (*advice, persistence_advice(config.served), split_advice(config)))]
    if config.vrrp and config.vrrp.instances and not (loaded.nodes or loaded.ids):
        notes += peer_notes(config)
    if any(server.syn_proxy for server in config.served):
        size = expected_entries(compile_director(config))
        notes += filter(None, [syn_rate_advice(config, size)])
    if not config.local_address_groups:
        return notes
    return [str(room) for room in rooms_of(compile_director(config))] + notes
