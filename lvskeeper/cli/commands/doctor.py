"""``lvskeeper doctor``: check whether this machine is ready, and say how to fix it."""

import argparse
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final
lazy from collections.abc import Iterable, Iterator

lazy import msgspec

from lvskeeper.cli.defaults import DEFAULT_RUN_DIR
from lvskeeper.cli.output import add_output, print_json, use_colors
from lvskeeper.cli.reading_options import add_reading, load_options
from lvskeeper.cli.service_view import DEFAULT, host_for
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.cli.client import Client
lazy from lvskeeper.cli.outdated import outdated
lazy from lvskeeper.config.diagnostics.codes import Code
lazy from lvskeeper.daemon.compile.load import load_file
lazy from lvskeeper.daemon.compile.local_host import LocalHost
lazy from lvskeeper.daemon.compile.service import Service
lazy from lvskeeper.daemon.ipc.channel import FileDiagnostic, Loaded
lazy from lvskeeper.daemon.ipc.requests import NOTHING
lazy from lvskeeper.daemon.router.addresses.following_lips import find_lips
lazy from lvskeeper.daemon.specs.bfd import BfdSpec
lazy from lvskeeper.daemon.specs.director import DirectorSpec
lazy from lvskeeper.daemon.specs.director_message import read_director
lazy from lvskeeper.daemon.specs.router import RouterSpec
lazy from lvskeeper.daemon.specs.snmp import SnmpSpec
lazy from lvskeeper.doctor.daemon import restarts, running
lazy from lvskeeper.doctor.findings import (
    Finding,
    Grade,
    Needs,
    merged,
    note,
    ok,
    problem,
    render,
    warning,
)
lazy from lvskeeper.doctor.needs import examine, needs_of
lazy from lvskeeper.doctor.versions import versions
lazy from lvskeeper.kernel.system.namespace import enter_namespace, inside_ipvs_namespace

ADVERT_TIMEOUT: Final = 3.0
"""Seconds to wait for adverts: most masters send one every second."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``doctor``."""
    parser.add_argument(
        "-f", "--file", type=Path, metavar="FILE",
        help=f"check the machine for this configuration (default: {DEFAULT})",
    )  # fmt: skip
    parser.add_argument(
        "--run-dir", type=Path, default=DEFAULT_RUN_DIR, metavar="DIR",
        help="runtime directory of the daemon (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "--listen", type=float, default=ADVERT_TIMEOUT, metavar="SECONDS",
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
    named = args.file is not None
    host = host_for(args)
    parts = _needs(args, host, named=named)
    found = []
    for needs, namespace in parts or ():
        with inside_ipvs_namespace(namespace):
            found += examine(needs, args.run_dir, listen=args.listen, service=host.service)
    installation = args.installation
    service = installation.service if args.named_run_dir == installation.run_dir else None
    reported = list(_daemon(args.run_dir, service))
    findings = merged(found, reported)
    if parts is None:
        if not reported:
            return ExitStatus.CONFIG
        text = (
            f"{args.file} has the errors above: a start would fail, and only the daemon is examined"
        )
        findings.insert(0, problem("files", text))
    if installation.speaks_for:
        findings.insert(0, ok("service", f"{args.file}: {installation.speaks_for}"))
    findings += versions()
    if args.output == "json":
        lines = [
            {"topic": finding.topic, "verdict": finding.verdict.published, "text": finding.text,
             "command": finding.command}
            for finding in findings
        ]  # fmt: skip
        print_json(lines)
    else:
        print(render(findings, colors=use_colors()))
    verdicts = {finding.verdict for finding in findings}
    if parts is None:
        return ExitStatus.CONFIG
    if Grade.PROBLEM in verdicts:
        return ExitStatus.UNSUPPORTED
    return ExitStatus.ATTENTION if Grade.WARNING in verdicts else ExitStatus.OK


def _daemon(run_dir: Path, service: Service | None) -> Iterator[Finding]:
    """Yield what a running daemon and systemd report."""
    age, client = None, Client(run_dir)
    try:
        snapshot = client.snapshot()
    except OperatorError as error:
        if error.status is ExitStatus.TIMED_OUT:
            yield problem("daemon", error.message, f"({error.hint})")
    else:
        age = snapshot.daemon.age
        yield from (warning("daemon", *difference) for difference in outdated(client, snapshot))
        yield from running(snapshot)
    if service is not None:
        yield from restarts(service, age)


def _needs(
    args: argparse.Namespace, host: LocalHost, *, named: bool
) -> list[tuple[Needs, str | None]] | None:
    """Return the needs of the file; ``None`` if it is refused, after printing the errors.

    If IPVS has a network namespace of its own, its needs come separately, with that namespace.
    """
    if not (named or _exists(Path(args.file))):
        return [(Needs(), None)]
    read = partial(load_file, str(args.file), load_options(args))
    loaded = read(host=host)
    diagnostics, of_file = loaded.diagnostics, (*_of_file(loaded),)
    if loaded.errors:
        loaded = read()  # without the host: later checks find what this machine lacks
    if loaded.errors:
        sys.stderr.write(loaded.report)
        return None
    namespaces = loaded.namespaces
    if namespaces.daemon:
        enter_namespace(namespaces.daemon)
    director = read_director(loaded.spec)
    router = None
    if loaded.router != NOTHING:
        router = find_lips(msgspec.json.decode(loaded.router, type=RouterSpec), args.run_dir)
    bfd = None
    if loaded.bfd != NOTHING:
        bfd = msgspec.json.decode(loaded.bfd, type=BfdSpec)
    snmp = msgspec.json.decode(loaded.snmp, type=SnmpSpec | None)
    empty = not director.virtual_servers and router is None and bfd is None
    if empty:
        text = f"{args.file} has no virtual server or VRRP instance: only the machine is examined"
        of_file += (note("files", text),)
    here = director if namespaces.ipvs is None else DirectorSpec()
    needs = Needs() if empty and namespaces.ipvs is None else needs_of(here, router, bfd)
    own_packets, apart = loaded.own_packets + loaded.sync_packets, []
    if namespaces.ipvs is not None:
        own_packets = loaded.own_packets
        of_ipvs = replace(needs_of(director, None), own_packets=loaded.sync_packets)
        apart = [(of_ipvs, namespaces.ipvs)]
    # Problems of tracked scripts have their own finding, so omit the warnings that repeat them.
    tracked = (script for part, _ in ((needs, None), *apart) for script in part.scripts)
    service = host.service
    of_service = {service.command_problem(script.argv) for script in tracked} if service else set()
    of_service.discard("")
    errors = [found for found in diagnostics if found.is_error]
    warnings = [
        found for found in diagnostics if not (found.is_error or found.reason in of_service)
    ]

    needs = replace(
        needs,
        cluster=loaded.control.cluster,
        own_packets=own_packets,
        hints={found.text: found.hint for found in diagnostics},
        of_file=of_file,
        web=loaded.control.web,
        snmp_socket=snmp.socket if snmp else "",
        weak_files=_with_code(diagnostics, Code.WEAK_FILE),
        refused=_with_code(diagnostics, Code.KERNEL_REFUSES),
        unreadable=_with_code(errors, Code.UNREADABLE, Code.ADDRESS_LIST, Code.INCLUDE_MISSING)
        + _with_code(diagnostics, Code.CERTIFICATE),
        unstartable=_with_code(errors, Code.SCRIPT),
        other_scripts=_with_code(warnings, Code.SCRIPT),
    )
    return [(needs, None), *apart]


def _of_file(loaded: Loaded) -> Iterator[Finding]:
    """Yield what ``check`` has found, unless another finding has it."""
    of_machine = Code.INTERFACE_KIND, Code.NO_SOURCE, Code.NO_GROUP
    numbers = {code.number for code in of_machine}
    for found in loaded.diagnostics:
        if found.code in numbers:
            yield (problem if found.is_error else warning)("files", found.text, f"({found.hint})")
    for mistake in loaded.mistakes:
        finding = warning("files", mistake.text, f"({mistake.remedy})")
        yield finding.about(mistake.kind, mistake.subject)
    codes = Code.WEAK_FILE, Code.KERNEL_REFUSES, Code.CERTIFICATE, Code.SCRIPT, Code.VIP_ABSENT
    numbers |= {code.number for code in codes}
    yield from (
        note("files", found.text) for found in loaded.other_warnings if found.code not in numbers
    )


def _with_code(diagnostics: Iterable[FileDiagnostic], *codes: Code) -> tuple[str, ...]:
    """Return the texts of the *diagnostics* that have one of *codes*."""
    numbers = {code.number for code in codes}
    return tuple(found.text for found in diagnostics if found.code in numbers)


def _exists(file: Path) -> bool:
    """Return whether *file* exists, even if this user may not read it."""
    try:
        file.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError:
        pass  # the attempt to read it reports the problem
    return True
