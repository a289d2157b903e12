"""The ``lvskeeper`` command: runs the subcommand, and turns errors into messages."""

import argparse
import errno
import importlib
import io
import os
import sys
from collections.abc import Sequence
from typing import Final, NoReturn
lazy import difflib
lazy import traceback

from lvskeeper import __version__
from lvskeeper.cli.keepalived_options import add_signum
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.cli.defaults import DEFAULT_RUN_DIR
lazy from lvskeeper.cli.running_daemons import usual_run_dir
lazy from lvskeeper.daemon.runtime.daemon_number import stored_number
lazy from lvskeeper.daemon.runtime.spare_dir import dir_in_use
lazy from lvskeeper.kernel_names import choose_number

GROUPS: Final = {
    "prepare a file": {
        "check": "check a configuration file",
        "rehearse": "simulate each single failure of a pair, and say which cause an outage",
        "plan": "show what a configuration would change in this kernel",
        "convert": "convert a configuration: keepalived.conf to YAML, or back",
        "schema": "print the JSON schema of the YAML form",
        "pair": "make the files with which two directors share their state and their orders",
    },
    "run the daemon": {
        "run": "run the daemon in the foreground",
        "reload": "apply the changed configuration file",
        "confirm": "keep the configuration that reload --confirm applied",
        "restart": "restart the service if its file is accepted, and keep the connections",
        "doctor": "check whether this machine is ready, and say how to fix what is not",
        "setup": "install the systemd service, after an installation with pip or pipx",
        "cleanup": "remove what a dead daemon left in the kernel",
    },
    "see what it does": {
        "status": "show the state of a running daemon",
        "explain": "explain the problems, why something is in its state, or a code of check",
        "events": "show the latest events, and follow them",
        "top": "watch a running daemon on the full screen",
        "trace": "follow a client through this director, and say what stops it",
        "metrics": "print the metrics, or write them for node_exporter",
        "dump": "write the last minutes to a file: events, adverts, probes",
        "replay": "show a file that dump wrote, and repeat its VRRP decisions",
    },
    "give orders": {
        "drain": "take a real server out of service without cutting its connections",
        "undrain": "give a drained real server its weight back",
        "weight": "change the weight of a real server at runtime",
        "disable": "take a virtual server out of service without cutting its connections",
        "enable": "put a disabled virtual server back into service",
        "deny": "refuse an address at all virtual servers, here and on the other nodes",
        "undeny": "serve a denied address again",
        "handover": "send the clients of this director to its peer or cluster, before a reboot",
    },
    "other tools": {
        "ipvs": "manage the kernel's IPVS table with the commands of ipvsadm",
        "toa": "on a real server: let applications see the client behind FULLNAT",
        "demo": "watch lvskeeper work in a laboratory that leaves no trace",
    },
}
COMMANDS: Final = {name: summary for group in GROUPS.values() for name, summary in group.items()}

_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})

_STATUSES: Final = """\
exit status:
  0   done; plan: nothing would change
  1   --strict, doctor: warnings; plan: changes; demo, trace: a failure; status --is-...: no
  2   the configuration or the command line is refused
  3   a privilege is missing (root, or CAP_NET_ADMIN)
  4   the kernel lacks ip_vs or another feature; doctor: something will not work
  5   the kernel or a helper program refused or did not answer
  6   another lvskeeper uses the runtime directory
  7   no daemon is running
  8   the daemon refuses what was asked
  9   there is nothing of this name
  10  the daemon, a part of it or another node did not answer in time; trace: no packet came
  11  the reload is in force, but something that was served before no longer is
  70  a bug in lvskeeper
  130 Ctrl-C ended the command
"""


def build_parser(only: str | None = None) -> argparse.ArgumentParser:
    """Return the command line's parser; with *only*, it knows just that command.

    If *only* is empty, it knows the names of all commands, but not their options.
    """
    parser = argparse.ArgumentParser(
        prog="lvskeeper",
        description="High availability for Linux Virtual Server.",
        epilog=_STATUSES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add_signum(parser)
    parser.add_argument("-V", "--version", action="version", version=f"lvskeeper {__version__}")
    # Without prog, argparse would format the usage to find it.
    commands = parser.add_subparsers(
        dest="command", required=True, metavar="COMMAND", prog="lvskeeper", title="commands",
        description=_listing(), help="one of these; `lvskeeper help COMMAND` shows its options",
    )  # fmt: skip
    wanted = {only: COMMANDS[only]} if only else COMMANDS
    for name, summary in wanted.items():
        text = f"{summary[:1].upper()}{summary[1:]}."
        command = commands.add_parser(name, description=text)
        if only != "":
            module = importlib.import_module(f"lvskeeper.cli.commands.{name}")
            module.add_arguments(command)
            command.set_defaults(run=module.run, refuse=command.error)
    return parser


def _listing() -> str:
    return "\n\n".join(
        "\n".join((f"{title}:", *(f"  {name:<9} {summary}" for name, summary in group.items())))
        for title, group in GROUPS.items()
    )


def main(arguments: Sequence[str] | None = None, **settings: object) -> int:
    """Run the command line and return its exit status; *settings* are values without an option."""
    _open_closed_streams()
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Escape the characters that the terminal cannot show.
        sys.stdout.reconfigure(errors="backslashreplace")
    arguments = _checked(sys.argv[1:] if arguments is None else list(arguments))
    named = next((word for word in arguments if word in COMMANDS), "")
    # A word before the command is an error whose message lists all commands, so build them all.
    parser = build_parser(only=named if named in {"", arguments[0]} else None)
    args, unknown = parser.parse_known_args(arguments)
    vars(args).update(settings)
    if "--all" in arguments and "all" not in args and getattr(args, "allow_empty", False):
        unknown.append("--all")  # argparse reads it as --allow-empty, which may remove everything
    if unknown:
        args.refuse(f"unknown arguments: {' '.join(unknown)}")
    try:
        if "run_dir" in args:
            _choose_daemon(args)
        status: int = args.run(args)
        print(end="", flush=True)
    except OperatorError as error:
        print(f"lvskeeper {args.command}: {error}", file=sys.stderr)
        return error.status
    except KeyboardInterrupt:
        print(f"lvskeeper {args.command}: interrupted", file=sys.stderr)
        return ExitStatus.INTERRUPTED
    except BrokenPipeError:
        # The reader of our output went away (`| head`): nothing more to say, and no traceback.
        sys.stderr.close()
        return ExitStatus.OK
    except Exception as error:  # noqa: BLE001 - the last frame: a bug gets its own exit status
        return _report(args.command, error)
    return status


def _choose_daemon(args: argparse.Namespace) -> None:
    """Let the command use the folder and the kernel names of the daemon of its ``--run-dir``."""
    if args.command != "run" and args.run_dir == DEFAULT_RUN_DIR:
        args.run_dir = usual_run_dir()
    args.named_run_dir, args.run_dir = args.run_dir, dir_in_use(args.run_dir)
    choose_number(stored_number(args.run_dir))


def _report(command: str, error: Exception) -> ExitStatus:
    """Print an error that no command expected; return the exit status."""
    if isinstance(error, OSError) and error.errno in _FULL:
        print(f"lvskeeper {command}: {error.strerror}", file=sys.stderr)
        return ExitStatus.KERNEL
    if isinstance(error, PermissionError) and os.geteuid():
        print(f"lvskeeper {command}: {error.filename}: {error.strerror}", file=sys.stderr)
        print("hint: Run it as root.", file=sys.stderr)
        return ExitStatus.PERMISSION
    traceback.print_exception(error)
    print(f"lvskeeper {command}: this is a bug; please report it", file=sys.stderr)
    return ExitStatus.INTERNAL


def _checked(arguments: list[str]) -> list[str]:
    """Return the arguments with ``help`` turned into ``--help``; exit on an unknown command."""
    if not arguments:
        build_parser(only="").print_help(sys.stderr)
        raise SystemExit(ExitStatus.CONFIG)
    if arguments[0] == "help":
        arguments = [*arguments[1:2], "--help"]
    if not arguments[0].startswith("-") and arguments[0] not in COMMANDS:
        _refuse_command(arguments[0])
    return arguments


def _refuse_command(name: str) -> NoReturn:
    """Exit as argparse does, and suggest the closest commands."""
    find = difflib.get_close_matches
    found = find(name, COMMANDS, n=2, cutoff=0.8) or find(name, COMMANDS, n=2)
    close = " or ".join(f"'{match}'" for match in found)
    hint = f"Did you mean {close}?" if close else "`lvskeeper help` lists all commands."
    print(f"lvskeeper: unknown command '{name}'\nhint: {hint}", file=sys.stderr)
    raise SystemExit(ExitStatus.CONFIG)


def _open_closed_streams() -> None:
    """Open /dev/null for each standard stream that is closed (``>&-``).

    Otherwise the next opened file would get its number, and the output of the command.
    """
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            mode = "r" if name == "stdin" else "w"
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))
