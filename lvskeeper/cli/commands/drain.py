"""``lvskeeper drain``: take a real server out of service without cutting its connections."""

import argparse

from lvskeeper.cli import orders


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``drain``."""
    orders.add_server(parser, several=True)
    orders.add_deadline(parser)
    orders.add_time(parser)
    orders.add_force(parser)
    orders.add_daemon(parser)
    parser.epilog = (
        "New clients go to other servers; persistent ones may return while "
        "expire_quiescent_template is 0. When its connections have ended, it "
        f"leaves the kernel's table until undrain. {orders.WHERE}"
    )


def run(args: argparse.Namespace) -> int:
    """Drain; return the exit status."""
    return orders.carry_out(
        args, "drain", args.servers, virtual_servers=args.vs, deadline_seconds=args.deadline,
        for_seconds=args.lasts, force=args.force, reason=args.reason,
    )  # fmt: skip
