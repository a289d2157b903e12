"""``lvskeeper demo``: a director, a pair, and a cluster, at work in network namespaces."""

import argparse
import os
import sys

from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.lab.frr import need_frr
lazy from lvskeeper.lab.vm.runner import run_where_ipvs_is


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``demo``."""
    parser.add_argument(
        "--act", choices=("director", "pair", "cluster"),
        help="show only this part; `cluster` needs FRR (default: director, then pair)",
    )  # fmt: skip
    parser.epilog = (
        "It runs on this kernel if that has ip_vs, else in a VM with Debian's kernel; it takes "
        "3 to 4 minutes there. Nothing of this machine's network or services is touched. Exit "
        "status: 0 only if every step held."
    )


def run(args: argparse.Namespace) -> int:
    """Run the demonstration on a kernel with ip_vs; return its exit status."""
    if os.geteuid() != 0:
        raise OperatorError(
            "the demonstration makes network namespaces, and that takes root",
            status=ExitStatus.PERMISSION,
            hint="Run `sudo lvskeeper demo`.",
        )
    if args.act == "cluster":
        need_frr()
    acts = [args.act] if args.act else ["director", "pair"]
    warm = [sys.executable, "-m", "lvskeeper.lab.warm_server"]
    return run_where_ipvs_is([*warm, "lvskeeper.lab.demo.director", *acts])
