"""``lvskeeper undeny``: end an order of ``lvskeeper deny``."""

import argparse

from lvskeeper.cli import orders
from lvskeeper.cli.commands import deny


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``undeny``."""
    deny.add_networks(parser)
    orders.add_reason(parser, "end only an order with this text; it is no error if there is none")
    orders.add_if_needed(parser)
    orders.add_daemon(parser)


def run(args: argparse.Namespace) -> int:
    """Lift the orders; return the exit status."""
    return deny.send(args, lift=True, **({"if_needed": True} if args.if_needed else {}))
