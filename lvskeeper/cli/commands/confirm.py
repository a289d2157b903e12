"""``lvskeeper confirm``: keep the configuration that ``reload --confirm`` applied."""

import argparse

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.output import add_output, print_json


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``confirm``."""
    add_output(parser)
    add_run_dir(parser)


def run(args: argparse.Namespace) -> int:
    """Confirm; return the exit status."""
    Client(args.run_dir).post("/confirm", {}, type(None))
    if args.output == "json":
        print_json({"confirmed": True})
    else:
        print("the configuration stays")
    return 0
