"""``lvskeeper enable``: put a disabled virtual server back into service."""

import argparse

from lvskeeper.cli import orders


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``enable``."""
    parser.add_argument(
        "virtual_servers", nargs="+", metavar="VS",
        help="virtual server: its name in status, or its address with or without the port",
    )  # fmt: skip
    orders.add_if_needed(parser)
    orders.add_daemon(parser)


def run(args: argparse.Namespace) -> int:
    """Enable; return the exit status."""
    return orders.carry_out(args, "enable", virtual_servers=args.virtual_servers)
