"""``lvskeeper undrain``: give real servers their configured weight back."""

import argparse

from lvskeeper.cli import orders


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``undrain``."""
    orders.add_server(parser, several=True)
    parser.add_argument(
        "--wait", action="store_true",
        help="first wait until the server passes its checks again; return when it gets clients",
    )  # fmt: skip
    orders.add_limit(parser, "a server that is down stays drained (default: 5m)", 300.0)
    orders.add_if_needed(parser)
    orders.add_daemon(parser)
    parser.epilog = "A server has one order at a time, so this also ends an order of `weight`."


def run(args: argparse.Namespace) -> int:
    """Lift drains and weights; return the exit status."""
    return orders.carry_out(args, "undrain", args.servers, virtual_servers=args.vs)
