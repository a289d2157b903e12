"""``lvskeeper plan``: show what a configuration would change, and who is affected."""

import argparse
import json
import sys
from collections import Counter
from contextlib import suppress
from functools import partial
from pathlib import Path
lazy from collections.abc import Sequence

from msgspec.structs import asdict
lazy import msgspec

from lvskeeper.cli.client import Client
from lvskeeper.cli.commands.check import add_file
from lvskeeper.cli.defaults import add_state_dir, state_dir_of
from lvskeeper.cli.reading_options import add_reading, load_options
from lvskeeper.cli.service_view import host_for
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.units import format_count
lazy from lvskeeper.cli.commands.rehearse import read_nodes
lazy from lvskeeper.config.diagnostics.codes import Code
lazy from lvskeeper.daemon.compile.load import load_file
lazy from lvskeeper.daemon.compile.local_host import LocalHost
lazy from lvskeeper.daemon.ipc.requests import NOTHING
lazy from lvskeeper.daemon.planning.bfd_reload import compare_bfd
lazy from lvskeeper.daemon.planning.change import SUMMARIES, Change, Effect
lazy from lvskeeper.daemon.planning.director_reload import compare_director
lazy from lvskeeper.daemon.planning.director_start import is_idle, plan
lazy from lvskeeper.daemon.planning.notes import notes
lazy from lvskeeper.daemon.planning.router_reload import compare_router
lazy from lvskeeper.daemon.planning.router_start import kept_addresses, plan_router
lazy from lvskeeper.daemon.rehearsal.files import nodes_of
lazy from lvskeeper.daemon.rehearsal.rehearsal import Rehearsal
lazy from lvskeeper.daemon.rehearsal.report import worse
lazy from lvskeeper.daemon.rehearsal.unknown_peer import peer_notes
lazy from lvskeeper.daemon.router.addresses.following_lips import find_lips
lazy from lvskeeper.daemon.router.addresses.own_addresses import why_kept
lazy from lvskeeper.daemon.specs.bfd import BfdSpec
lazy from lvskeeper.daemon.specs.common import Namespaces
lazy from lvskeeper.daemon.specs.director import DirectorSpec
lazy from lvskeeper.daemon.specs.director_message import read_director
lazy from lvskeeper.daemon.specs.router import RouterSpec
lazy from lvskeeper.doctor.network import programs_here
lazy from lvskeeper.kernel.ipvs.client import IpvsClient
lazy from lvskeeper.kernel.system.namespace import enter_namespace, inside_ipvs_namespace
lazy from lvskeeper.observe.views.router import InstanceView

type Specs = tuple[DirectorSpec, RouterSpec | None, Namespaces, BfdSpec | None]
"""The specs that a file gives to the roles, and its network namespaces."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``plan``."""
    add_file(parser, "configuration file")
    parser.add_argument(
        "--against", metavar="OLD",
        help="show what a reload from OLD to FILE would change, without this kernel",
    )  # fmt: skip
    parser.add_argument(
        "--peer", metavar="FILE", action="append", default=[],
        help="the file of another node, to play failures as `rehearse` does; may be repeated",
    )  # fmt: skip
    parser.add_argument(
        "--run-dir", type=Path, default=Path("/run/lvskeeper"), metavar="DIR",
        help="runtime directory of the daemon, with its state files (default: %(default)s)",
    )  # fmt: skip
    add_state_dir(parser)
    parser.add_argument(
        "--allow-empty", action="store_true", help="accept a file that serves nothing"
    )
    add_reading(parser)
    parser.add_argument(
        "-o", "--output", "--format", dest="format", choices=("text", "json"), default="text",
        help="form of the output",
    )  # fmt: skip
    parser.epilog = (
        "It changes nothing, but loads ip_vs if that is missing. Without --against it compares "
        "the file with this kernel: servers that are in the kernel's table count as up. It cannot "
        "predict which director becomes master. With --against it assumes "
        "that all real servers are up and that the kernel is a stock one. "
        "Each change has an impact. nothing: clients do not notice it; in place: new connections "
        "use it, established ones continue; affects connections: established ones may end, or "
        "move to the peer; interrupts: a service or an address goes away, for a moment or for "
        "good; needs a restart: it has no effect before the next start. Changes that wait for a "
        "successful check or an election are listed as waiting. Notes name the failures that FILE "
        "does not survive, and with --against the failures that become worse. Exit status: "
        "0 nothing would change, 1 there are changes, 2 a file is refused."
    )


def run(args: argparse.Namespace) -> int:
    """Print one line per change; return the exit status."""
    remarks: list[str] = []
    refusals: list[str] = []
    host = host_for(args)
    specs = _load(args.file, args, None if args.against else host, refusals)
    if specs is None:
        return ExitStatus.CONFIG
    before = None
    if args.against is not None:
        before = _load(args.against, args, None, refusals)
        if before is None:
            return ExitStatus.CONFIG
        changes = _compare(before, specs)
    else:
        changes, remarks = _of_kernel(specs, args.run_dir, state_dir_of(args))
        remarks += filter(None, (args.installation.speaks_for, *refusals))
    if not (specs[0].virtual_servers or args.allow_empty):
        count = len(before[0].virtual_servers) if before else _count_running(args.run_dir)
        if count:
            remarks.append(
                f"a reload refuses this file: it has no virtual server, and {count} would go away; "
                "`reload --allow-empty` insists"
            )
    remarks += _failures(args) if specs[1] else ()
    if args.format == "json":
        document = {"notes": remarks, "changes": [asdict(change) for change in changes]}
        print(json.dumps(document, indent=2, ensure_ascii=False))
    else:
        for note in remarks:
            print(f"note: {note}")
        _print_text(changes, of_kernel=args.against is None)
    if any(not change.waiting for change in changes):
        return ExitStatus.ATTENTION
    return ExitStatus.OK


def _load(
    file: str, args: argparse.Namespace, host: LocalHost | None, refusals: list[str]
) -> Specs | None:
    """Return the roles' specs for *file*; if it is refused, print its errors and return ``None``.

    With *host*, also check the file against this machine. Errors from that check fail a reload but
    not a start, and are appended to *refusals*.
    """
    read = partial(load_file, file, load_options(args))
    loaded = read(host=host)
    if loaded.errors and host is not None:
        refusals += [f"a reload refuses this file: {error}" for error in loaded.errors]
        loaded = read()
    if loaded.errors:
        sys.stderr.write(loaded.report)
        return None
    if host is not None:
        code = Code.KERNEL_REFUSES.number
        refusals += (found.text for found in loaded.diagnostics if found.code == code)
    router = None
    if loaded.router != NOTHING:
        router = msgspec.json.decode(loaded.router, type=RouterSpec)
    bfd = msgspec.json.decode(loaded.bfd, type=BfdSpec) if loaded.bfd != NOTHING else None
    return read_director(loaded.spec), router, loaded.namespaces, bfd


def _failures(args: argparse.Namespace) -> list[str]:
    """Return the mistakes that a rehearsal finds, or what becomes worse than with the old file."""
    paths = [args.file, *args.peer]
    files = read_nodes(paths, (), compat=bool(args.compat), first=args.config_id)
    if errors := [str(error) for file in files for error in file.loaded.errors]:
        return [f"no failures were played: {errors[0]}"]
    nodes = nodes_of(files)
    if len(nodes) == 1:
        return peer_notes(nodes[0].config)
    new = Rehearsal(nodes, args.off)
    if args.against is not None:
        # A peer that uses the same file also ran the old version before the change.
        paths = [args.against if path == args.file else path for path in paths]
        old = nodes_of(read_nodes(paths, [node.name for node in nodes], compat=bool(args.compat)))
        if len(old) == len(nodes):
            return [*worse(Rehearsal(old, args.off), new)]
    return [str(finding.diagnostic) for finding in new.findings]


def _count_running(run_dir: Path) -> int:
    """Return the number of virtual servers of the running daemon."""
    with suppress(OperatorError):
        running = Client(run_dir).snapshot().director
        return len(running.virtual_servers) if running else 0
    return 0


def _compare(before: Specs, after: Specs) -> list[Change]:
    changes = compare_director(before[0], after[0]) + compare_router(before[1], after[1])
    changes += compare_bfd(before[3], after[3])
    old, new = before[2], after[2]
    if old != new:
        text = f"{old} -> {new}"
        changes.append(Change(text, Effect.RESTART, "settings"))
    return changes


def _of_kernel(
    specs: Specs, run_dir: Path, state_dir: Path | None
) -> tuple[list[Change], list[str]]:
    """Return the changes to this kernel, and notes about them."""
    spec, router, namespaces, _ = specs
    if namespaces.daemon:
        enter_namespace(namespaces.daemon)
    router = router and find_lips(router, run_dir)
    instances: Sequence[InstanceView] | None = None
    working = None
    with suppress(OperatorError):
        running = Client(run_dir).snapshot()
        instances = running.router.instances if running.router else ()
        working = running.director.programs if running.director else None
    changes: list[Change] = []
    remarks: list[str] = []
    if not is_idle(spec, run_dir):
        configs = router.instances if router else ()
        moving = {held.address for config in configs for held in config.addresses}
        with inside_ipvs_namespace(namespaces.ipvs):
            client = IpvsClient()
            client.open()
            changes = plan(spec, client, run_dir, working=working, state_dir=state_dir)
            remarks = notes(spec, native=client.traits.native_fullnat, moving=moving)
    beside_keepalived = "keepalived" in programs_here()
    if router is not None and not beside_keepalived:
        remarks += (str(why_kept(held)) for held in kept_addresses(router, run_dir))
    changes += plan_router(router, run_dir, instances, beside_keepalived=beside_keepalived)
    return changes, remarks


def _print_text(changes: Sequence[Change], *, of_kernel: bool) -> None:
    for change in changes:
        print(f"waiting: {change.what}" if change.waiting else f"{change.what}  [{change.impact}]")
    done = [change for change in changes if not change.waiting]
    if not done:
        there = "the kernel is as configured" if of_kernel else "a reload would change nothing"
        print(f"nothing to do: {there}")
        return
    counts = Counter(change.impact for change in done)
    noticed = [
        f"{counts[effect]} {plural if counts[effect] > 1 else singular}"
        for effect, (singular, plural) in SUMMARIES.items()
        if counts[effect]
    ]
    print(
        f"{format_count(len(done), 'change')}; {', '.join(noticed) or 'none affects connections'}"
    )
