"""``lvskeeper weight``: change the weight of a real server at runtime."""

import argparse

from lvskeeper.cli import orders


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``weight``."""
    orders.add_server(parser)
    parser.add_argument(
        "weight", type=_weight, metavar="N",
        help="the weight; 0: no new connections; reset: the configured one again",
    )  # fmt: skip
    orders.add_time(parser)
    orders.add_force(parser)
    orders.add_if_needed(parser)
    orders.add_daemon(parser)
    parser.epilog = f"The weight holds until a reset. {orders.WHERE}"


def _weight(text: str) -> int | None:
    try:
        return None if text == "reset" else int(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"'{text}' is neither a number nor 'reset'") from None


def run(args: argparse.Namespace) -> int:
    """Set the weight; return the exit status."""
    if args.weight is None:
        return orders.carry_out(args, "undrain", args.servers, virtual_servers=args.vs)
    return orders.carry_out(
        args, "weight", args.servers, virtual_servers=args.vs, weight=args.weight,
        for_seconds=args.lasts, force=args.force, reason=args.reason,
    )  # fmt: skip
