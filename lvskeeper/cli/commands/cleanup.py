"""``lvskeeper cleanup``: remove from the kernel what a dead daemon left there."""

import argparse
import asyncio
import socket
import sys
from pathlib import Path

from lvskeeper.cli.defaults import DEFAULT_RUN_DIR
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.daemon.director.leftovers import find_leftovers, remove_leftovers
lazy from lvskeeper.daemon.director.role import director_main
lazy from lvskeeper.daemon.router.role import router_main
lazy from lvskeeper.daemon.runtime.runtime_dir import read_namespaces
lazy from lvskeeper.daemon.specs.role_name import RoleName
lazy from lvskeeper.daemon.supervisor.cleanup import Mains, clean_up, left_behind
lazy from lvskeeper.doctor.needs import another_daemon_runs
lazy from lvskeeper.kernel.system.namespace import choose_ipvs_namespace, enter_namespace
lazy from lvskeeper.observe.logs.setup import Log, LogSettings


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``cleanup``."""
    parser.add_argument(
        "--run-dir", type=Path, default=DEFAULT_RUN_DIR, metavar="DIR",
        help="runtime directory of the daemon, with its state files (default: %(default)s)",
    )  # fmt: skip
    add_output(parser)
    parser.add_argument(
        "--vips", action="store_true",
        help="remove only addresses, routes, rules and devices of VRRP, which the peer has by "
        "now; services and their connections continue without a daemon",
    )  # fmt: skip
    parser.epilog = (
        "It does nothing while a daemon runs. It removes what the state files name, and the "
        "nftables tables and eBPF programs of any version: their names are lvskeeper and "
        "lvskeeper_*. Exit status: 0 nothing is left, 5 the kernel refused to remove something."
    )


def run(args: argparse.Namespace) -> int:
    """Remove the leftovers; return the exit status."""
    roles = left_behind(args.run_dir)
    if args.vips:
        roles = tuple(name for name in roles if name is RoleName.ROUTER)
    namespaces = read_namespaces(args.run_dir)
    if roles and namespaces.daemon:
        enter_namespace(namespaces.daemon)
    if RoleName.DIRECTOR in roles:
        choose_ipvs_namespace(namespaces.ipvs)
    left = asyncio.run(clean_up(args.run_dir, roles, _mains(args.run_dir))) if roles else ()
    namespace = "" if roles else namespaces.daemon  # with roles, it is entered already
    swept = [] if args.vips else _sweep(namespace)
    if args.output == "json":
        print_json({"roles": [name.value for name in roles], "left": left, "removed": swept})
    elif swept or not roles:
        print("\n".join(f"removed {name}" for name in swept) or "nothing to remove")
    for reason in left:
        print(f"lvskeeper cleanup: {reason}", file=sys.stderr)
    return ExitStatus.KERNEL if left else ExitStatus.OK


def _sweep(namespace: str) -> list[str]:
    """Remove the tables and programs that no state file names; return their names."""
    try:
        if namespace:
            enter_namespace(namespace)
    except OperatorError:
        return []  # the namespace is gone, and its leftovers with it
    if another_daemon_runs():
        return []
    found = find_leftovers()
    asyncio.run(remove_leftovers(found))
    return found.names


def _mains(run_dir: Path) -> Mains:
    def director(sock: socket.socket) -> int:
        return director_main(sock, run_dir, Log("director", LogSettings()).emit)

    def router(sock: socket.socket) -> int:
        return router_main(sock, run_dir, Log("router", LogSettings()).emit)

    return {RoleName.DIRECTOR: director, RoleName.ROUTER: router}
