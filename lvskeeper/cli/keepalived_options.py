"""keepalived's options for ``lvskeeper run``: a unit file needs only another program name."""

import argparse
import sys
from pathlib import Path
from typing import Final

from lvskeeper.cli.signals import SIGNALS

_IGNORED: Final = {
    ("-n", "--dont-fork"): "run never forks into the background",
    ("-G", "--no-syslog"): "there is no syslog without --log-facility",
    ("--all",): "a role runs whenever it has work",
}


class PrintSignal(argparse.Action):
    """Prints the number of a signal, and ends the program."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        _namespace: argparse.Namespace,
        values: object,
        _option: str | None = None,
    ) -> None:
        """Print what ``kill -s`` takes."""
        name = str(values).upper()
        if name not in SIGNALS:
            parser.error(f"--signum: one of {', '.join(SIGNALS)}")
        sys.stdout.write(f"{int(SIGNALS[name])}\n")
        parser.exit()


def add_signum(parser: argparse._ActionsContainer) -> None:
    """Declare ``--signum``: scripts say ``kill -s $(lvskeeper --signum=RELOAD)``."""
    parser.add_argument(
        "--signum", action=PrintSignal, metavar="NAME",
        help=f"print the number of keepalived's signal NAME, for kill -s: {', '.join(SIGNALS)}",
    )  # fmt: skip


def add_keepalived(parser: argparse.ArgumentParser) -> None:
    """Declare the options of keepalived that make sense here."""
    group = parser.add_argument_group("keepalived's options")
    group.add_argument(
        "-t", "--config-test", nargs="?", const="", metavar="LOG",
        help="check the configuration, to LOG or standard error, and end: status 0 or 2",
    )  # fmt: skip
    group.add_argument("-l", "--log-console", action="store_true", help="as --log-format console")
    group.add_argument("-D", "--log-detail", action="count", default=0, help="as --log-level debug")
    part = group.add_mutually_exclusive_group()
    part.add_argument("-P", "--vrrp", action="store_true", help="serve only VRRP")
    part.add_argument(
        "-C", "--check", action="store_true", help="serve only virtual servers and checks"
    )
    group.add_argument(
        "-B", "--no_bfd", action="store_true", help="run no BFD session; its keywords do nothing"
    )
    group.add_argument(
        "-I", "--dont-release-ipvs", action="store_true",
        help="leave services and rules in the kernel at a stop",
    )  # fmt: skip
    group.add_argument(
        "-V", "--dont-release-vrrp", action="store_true",
        help="leave virtual addresses in place at a stop, and do not inform the peers",
    )  # fmt: skip
    group.add_argument(
        "-s", "--namespace", default="", metavar="NAME",
        help="network namespace of the daemon, instead of the file's net_namespace",
    )  # fmt: skip
    group.add_argument("-x", "--snmp", action="store_true", help="serve all MIBs to snmpd")
    group.add_argument(
        "-A", "--snmp-agent-socket", default="", metavar="SOCKET",
        help="AgentX socket of snmpd, instead of the file's snmp_socket",
    )  # fmt: skip
    group.add_argument("-p", "--pid", type=Path, metavar="FILE", help="an additional pid file")
    group.add_argument("-r", "--vrrp_pid", type=Path, metavar="FILE", help="pid file of the router")
    group.add_argument(
        "-c", "--checkers_pid", type=Path, metavar="FILE", help="pid file of the director"
    )
    group.add_argument(
        "-b", "--bfd_pid", type=Path, metavar="FILE", help="pid file of the BFD process"
    )
    group.add_argument(
        "--dump-dir", type=Path, metavar="DIR",
        help="folder for keepalived.json (signal JSON) and keepalived.stats (STATS) (default: the "
        "runtime directory; keepalived uses /tmp)",
    )  # fmt: skip
    add_signum(group)
    words = "; ".join(f"{names[0]}: {why}" for names, why in _IGNORED.items())
    for names in _IGNORED:
        group.add_argument(*names, action="store_true", help=argparse.SUPPRESS)
    group.description = f"As in keepalived. Accepted without effect: {words}."
