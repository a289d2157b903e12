"""``lvskeeper ipvs``: ipvsadm's commands."""

import argparse
import sys

from lvskeeper.cli.ipvsadm.help import add_arguments
lazy from lvskeeper.cli.ipvsadm.tool import main

__all__ = ["add_arguments", "run"]


def run(_: argparse.Namespace) -> int:
    """Run the command line of this process with the rules of ipvsadm; return the exit status."""
    return main("lvskeeper ipvs", sys.argv[2:])
