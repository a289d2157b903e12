"""``lvskeeper deny``: refuse an address at all virtual servers, on all nodes."""

import argparse
import sys

from lvskeeper.cli import orders
from lvskeeper.cli.client import Client
from lvskeeper.cli.output import print_json
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.status.text_access import ends_text
from lvskeeper.observe.views.access import DenyResult
from lvskeeper.units import stored


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``deny``."""
    add_networks(parser)
    parser.add_argument(
        "--for", dest="lasts", type=_lasting, metavar="TIME",
        help="serve it again after this time, such as 1h; -1 means never, as in fail2ban (default)",
    )  # fmt: skip
    orders.add_reason(parser)
    parser.add_argument(
        "--force", action="store_true", help="accept a network larger than /8 (IPv6: /16)"
    )
    orders.add_daemon(parser)
    parser.epilog = (
        "A longer order for another reason stays. "
        "Its open connections end too. Other ports of this machine, such as SSH, stay open. The "
        "order survives restarts, and reaches the nodes of the block `cluster`. Exit status: 0 all "
        "nodes have it, 10 this one has it, and another one gets it when it answers again."
    )


def add_networks(parser: argparse.ArgumentParser) -> None:
    """Declare the clients."""
    parser.add_argument(
        "networks", nargs="+", metavar="NETWORK",
        help="an address, or a network such as 203.0.113.0/24",
    )  # fmt: skip


def _lasting(text: str) -> float | None:
    if text == "-1":
        return None
    if not (seconds := orders.duration(text)):
        raise argparse.ArgumentTypeError("the time must be above 0")
    return seconds


def run(args: argparse.Namespace) -> int:
    """Deny; return the exit status."""
    return send(args, for_seconds=args.lasts, force=args.force)


def send(args: argparse.Namespace, **fields: object) -> int:
    """Send the order, and print where it holds; return the exit status."""
    client = Client(args.run_dir)
    request = {"networks": args.networks, "reason": args.reason, **fields}
    with orders.reporting_failure(args):
        result = client.post("/denials", request, DenyResult)
    if args.output == "json":
        print_json(result)
    else:
        reached = [name for name, problem in result.nodes.items() if not problem]
        where = f"here and on {', '.join(reached)}" if reached else "on this director"
        for denial in result.denials:
            if denial.reason != stored(args.reason):
                other = f"the order for '{denial.reason}'" if denial.reason else "an earlier order"
                print(f"{denial.network}: {other} stays, and ends {ends_text(denial)}")
            elif "lift" in fields:
                print(f"{denial.network}: no longer denied {where}")
            else:
                print(f"{denial.network}: denied {where}, ends {ends_text(denial)}")
    notes = [orders.unreached(name, problem) for name, problem in result.nodes.items() if problem]
    status = ExitStatus.TIMED_OUT if notes else ExitStatus.OK
    if result.not_stored:
        notes.append(f"the order holds, but is not stored: {result.not_stored}")
    if not result.nodes and client.snapshot().router is not None:
        notes.append(
            "repeat the command on the other director: orders reach it only through a block "
            "`cluster` with token_file, certificate and ca, which `lvskeeper pair` makes"
        )
    for note in notes:
        print(f"lvskeeper: {note}", file=sys.stderr)
    return status
