"""``lvskeeper disable``: take a virtual server out of service without cutting connections."""

import argparse

from lvskeeper.cli import orders


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``disable``."""
    parser.add_argument(
        "virtual_servers", nargs="+", metavar="VS",
        help="virtual server: its name in status, or its address with or without the port",
    )  # fmt: skip
    orders.add_deadline(parser)
    orders.add_time(parser)
    orders.add_daemon(parser)
    parser.epilog = (
        "It drains all real servers of the virtual server. The quorum is lost, and the sorry "
        f"server, if there is one, takes new connections, until enable. {orders.WHERE}"
    )


def run(args: argparse.Namespace) -> int:
    """Disable; return the exit status."""
    return orders.carry_out(
        args, "disable", virtual_servers=args.virtual_servers, deadline_seconds=args.deadline,
        for_seconds=args.lasts, reason=args.reason,
    )  # fmt: skip
