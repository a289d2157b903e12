"""``lvskeeper metrics``: the metrics of a running daemon, printed or written for node_exporter."""

import argparse
import sys
import time
from contextlib import suppress
from pathlib import Path

lazy from prometheus_client.parser import text_string_to_metric_families

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.daemon.runtime.runtime_dir import read_namespaces
lazy from lvskeeper.kernel.ipvs.proc import IpvsTraffic, read_traffic
lazy from lvskeeper.kernel.system.namespace import enter_namespace, inside_ipvs_namespace
lazy from lvskeeper.observe.metrics.exposition import expose
lazy from lvskeeper.observe.metrics.metric import Facts, Suite

NAMES = ("keepalived", "node")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``metrics``."""
    parser.add_argument(
        "--textfile", type=Path, metavar="FILE",
        help="write to FILE for the textfile collector of node_exporter",
    )  # fmt: skip
    parser.add_argument(
        "--names", type=_names, default=(), metavar="keepalived,node",
        help="add the names of keepalived-exporter, or of node_exporter's ipvs collector",
    )  # fmt: skip
    add_output(parser)
    add_run_dir(parser)
    parser.epilog = (
        "docs/reference/metrics.md describes every metric. If no daemon answers, FILE becomes "
        "empty, because old values would be wrong. Exit status: 7 no daemon runs, 10 a role did "
        "not answer; the metrics of the others are written."
    )


def _names(text: str) -> tuple[str, ...]:
    names = tuple(name for name in text.split(",") if name)
    for name in names:
        if name not in NAMES:
            raise argparse.ArgumentTypeError(f"no names '{name}'; there are {', '.join(NAMES)}")
    return names


def run(args: argparse.Namespace) -> int:
    """Print or write the metrics; return the exit status."""
    try:
        snapshot = Client(args.run_dir).snapshot()
    except OperatorError:
        if args.textfile is not None:
            _write(args.textfile, b"")
        raise
    suites = {"keepalived": Suite.KEEPALIVED, "node": Suite.NODE}
    facts = Facts(snapshot, time.monotonic(), _traffic(args.run_dir))
    text = expose(facts, (Suite.OWN, *(suites[name] for name in args.names)))
    if args.textfile is not None:
        _write(args.textfile, text)
    elif args.output == "json":
        print_json(_samples(text.decode()))
    else:
        sys.stdout.write(text.decode())
    return ExitStatus.TIMED_OUT if snapshot.silent else ExitStatus.OK


def _traffic(run_dir: Path) -> IpvsTraffic | None:
    """Return the traffic in the network namespace of the daemon's IPVS, None if it is unknown."""
    with suppress(OperatorError):  # only root can enter another namespace
        namespaces = read_namespaces(run_dir)
        if namespaces.daemon:
            enter_namespace(namespaces.daemon)
        with inside_ipvs_namespace(namespaces.ipvs):
            return read_traffic()
    return None


def _samples(text: str) -> list[dict[str, object]]:
    return [
        {"name": sample.name, "labels": sample.labels, "value": sample.value}
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    ]


def _write(path: Path, text: bytes) -> None:
    try:
        write_whole(path, text, mode=0o644)
    except OSError as error:
        raise OperatorError(
            f"{path}: {error.strerror}", status=ExitStatus.PERMISSION,
            hint="Create the directory, and allow this user to write to it.",
        ) from error  # fmt: skip
