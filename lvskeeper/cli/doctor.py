"""``lvskeeper doctor``: check whether this machine is ready, and say how to fix it."""

import argparse
import contextlib
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from lvskeeper.cli.check import add_reading, load_options
from lvskeeper.cli.defaults import DEFAULT_FILE, DEFAULT_RUN_DIR
from lvskeeper.cli.output import add_output, print_json, use_colors
from lvskeeper.errors import ExitStatus, OperatorError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from lvskeeper.doctor.findings import Finding, Needs

LISTEN: Final = 3.0
"""Seconds to wait for adverts: most masters send one every second."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``doctor``."""
    parser.add_argument(
        "-f", "--file", type=Path, metavar="FILE",
        help=f"check the machine for this configuration (default: {DEFAULT_FILE}, if it exists)",
    )  # fmt: skip
    parser.add_argument(
        "--run-dir", type=Path, default=DEFAULT_RUN_DIR, metavar="DIR",
        help="runtime directory of the daemon (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--listen", type=float, default=LISTEN, metavar="SECONDS",
        help="how long to wait for adverts of other virtual routers; 0: not at all "
        "(default: %(default)s)",
    )  # fmt: skip
    add_output(parser)
    add_reading(parser)
    parser.set_defaults(allow_empty=True)
    parser.epilog = (
        "It changes nothing, but nft may load kernel modules. Exit status: 0 no findings, 1 "
        "warnings, 4 something will not work, 2 the file is refused."
    )


def run(args: argparse.Namespace) -> int:
    """Print one line per finding; return the exit status."""
    parts = _needs(args)
    if parts is None:
        return ExitStatus.CONFIG
    from lvskeeper.doctor.findings import Verdict, render
    from lvskeeper.doctor.needs import examine
    from lvskeeper.kernel.system.namespace import inside_ipvs_namespace

    found = []
    for needs, namespace in parts:
        with inside_ipvs_namespace(namespace):
            found += examine(needs, args.run_dir, listen=args.listen)
    findings = [*dict.fromkeys(found), *_daemon(args.run_dir)]
    if args.output == "json":
        lines = [
            {"topic": one.topic, "verdict": one.verdict.value, "text": one.text,
             "command": one.command}
            for one in findings
        ]  # fmt: skip
        print_json(lines)
    else:
        print(render(findings, colors=use_colors()))
    verdicts = {one.verdict for one in findings}
    if Verdict.PROBLEM in verdicts:
        return ExitStatus.UNSUPPORTED
    return ExitStatus.ATTENTION if Verdict.WARNING in verdicts else ExitStatus.OK


def _daemon(run_dir: Path) -> "Iterator[Finding]":
    """Yield what a running daemon reports about its addresses, its master and state sync."""
    from lvskeeper.cli.client import Client
    from lvskeeper.doctor.findings import carried, problem
    from lvskeeper.doctor.weights import weights
    from lvskeeper.observe.status.kernel_state import misplaced_vips

    with contextlib.suppress(OperatorError):
        snapshot = Client(run_dir).snapshot()
        for text in misplaced_vips(snapshot):
            yield problem("VIPs", text, "(lvskeeper explain instance NAME)")
        if snapshot.router is not None:
            yield from weights(snapshot.router.instances)
        if snapshot.director is not None and snapshot.director.state_sync is not None:
            yield carried(snapshot.director.state_sync)


def _needs(args: argparse.Namespace) -> "list[tuple[Needs, str | None]] | None":
    """Return the needs of the file; ``None`` if it is refused, after printing the errors.

    If IPVS has a network namespace of its own, its needs come separately, with that namespace.
    """
    from lvskeeper.doctor.findings import Needs

    file = args.file or _default_file()
    if file is None:
        return [(Needs(), None)]
    import msgspec

    from lvskeeper.config.diagnostics.codes import Code
    from lvskeeper.daemon.compile.load import load_file
    from lvskeeper.daemon.compile.local_host import LocalHost
    from lvskeeper.daemon.ipc.requests import NOTHING
    from lvskeeper.daemon.specs.bfd import BfdSpec
    from lvskeeper.daemon.specs.director import DirectorSpec
    from lvskeeper.daemon.specs.director_message import read_director
    from lvskeeper.daemon.specs.router import RouterSpec
    from lvskeeper.doctor.needs import needs_of

    read = partial(load_file, str(file), load_options(args))
    loaded = read(host=LocalHost())
    if loaded.errors:
        loaded = read()  # the checks below find what is missing here
    if loaded.errors:
        sys.stderr.write(loaded.report)
        return None
    namespaces = loaded.namespaces
    if namespaces.daemon:
        from lvskeeper.kernel.system.namespace import enter_namespace

        enter_namespace(namespaces.daemon)
    director = read_director(loaded.spec)
    router = None
    if loaded.router != NOTHING:
        router = msgspec.json.decode(loaded.router, type=RouterSpec)
    bfd = None
    if loaded.bfd != NOTHING:
        bfd = msgspec.json.decode(loaded.bfd, type=BfdSpec)
    weak = tuple(one for one in loaded.warnings if f"[{Code.WEAK_FILE.number}]" in one)
    refused = tuple(one for one in loaded.warnings if f"[{Code.KERNEL_REFUSES.number}]" in one)
    cluster = loaded.control.cluster
    if namespaces.ipvs is None:
        empty = not director.virtual_servers and router is None and bfd is None
        needs = Needs() if empty else needs_of(director, router, bfd)
        return [(replace(needs, weak_files=weak, refused=refused, cluster=cluster), None)]
    of_router = needs_of(DirectorSpec(), router, bfd)
    return [
        (replace(of_router, weak_files=weak, refused=refused, cluster=cluster), None),
        (needs_of(director, None), namespaces.ipvs),
    ]


def _default_file() -> Path | None:
    """Return the packaged file if it exists, even if this user may not read it."""
    try:
        DEFAULT_FILE.stat()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError:
        pass  # the attempt to read it reports the problem
    return DEFAULT_FILE
