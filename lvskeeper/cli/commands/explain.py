"""``lvskeeper explain``: what a code of ``check`` means, and why something is in its state."""

import argparse
import re
import sys
import time
from typing import Final
lazy from collections.abc import Iterable

lazy from msgspec.structs import asdict, replace

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.explain import read_examples
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.config.diagnostics.codes import Code, find_code, suggest_codes
lazy from lvskeeper.config.reference.codes import explain
lazy from lvskeeper.observe.status.explain import Explanation, explain_server, explain_virtual
lazy from lvskeeper.observe.status.explain_vrrp import explain_instance
lazy from lvskeeper.observe.status.problem_text import problem_lines, verdict
lazy from lvskeeper.observe.status.text_bfd import explain_session
lazy from lvskeeper.observe.status.virtual_names import names_of
lazy from lvskeeper.observe.views.director import VirtualView
lazy from lvskeeper.observe.views.snapshot import Snapshot

KINDS: Final = {
    "vs": "virtual server",
    "rs": "real server",
    "instance": "VRRP instance",
    "bfd": "BFD session",
}
_ROLES: Final = {"instance": "router", "bfd": "bfd"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the arguments of the command."""
    parser.add_argument(
        "codes", nargs="*", metavar="NAME | vs NAME | rs NAME | instance NAME | bfd NAME | CODE",
        help="a part of the running daemon, with or without its kind, or codes such as LK0207; "
        "without any, all problems",
    )  # fmt: skip
    add_output(parser)
    add_run_dir(parser)
    parser.epilog = (
        "For a part of the daemon it shows the state, the chain of reasons, and what would change "
        "it. Names are as in status; a virtual server may also be named by its address with or "
        "without the port, a real server or an instance by its address."
    )


def run(args: argparse.Namespace) -> int:
    """Print the explanations; return the exit status: 2 if a code does not exist."""
    if not args.codes:
        return explain_problems(Client(args.run_dir).snapshot(), args.output)
    if args.codes[0] in KINDS:
        if len(args.codes) < 2:
            raise OperatorError(f"{args.codes[0]}: a name is missing", status=ExitStatus.CONFIG)
        name = " ".join(args.codes[1:])
        return _explain_state(Client(args.run_dir), args.codes[0], name, args.output)
    # The user's own names come before the names of codes, such as `web`.
    if not any(re.fullmatch(r"(?i)LK\d*", code) for code in args.codes):
        name = " ".join(args.codes)
        try:
            return _explain_state(Client(args.run_dir), "", name, args.output)
        except OperatorError:
            if "." in name or ":" in name:  # an address; any other word may be a mistyped code
                raise
    return _explain_codes(args.codes, args.output)


def explain_problems(snapshot: Snapshot, output: str) -> int:
    """Print all problems of *snapshot*."""
    problems = snapshot.problems
    if output == "json":
        listed = [asdict(problem) | {"step": problem.remedy} for problem in problems]
        print_json({"host": snapshot.daemon.host, "problems": listed})
    else:
        print(f"{snapshot.daemon.host}: {verdict(snapshot, problems)}")
        print(*(f"{line}\n" for line in problem_lines(problems, limit=None)), sep="", end="")
    return ExitStatus.OK


def _explain_state(client: Client, kind: str, name: str, output: str) -> int:
    """Explain the things of *kind* and *name*; without a kind, all of this name."""
    snapshot, now = client.snapshot(), time.monotonic()
    kinds = [kind] if kind else KINDS
    found = [
        explanation
        for candidate in kinds
        for explanation in explanations(snapshot, candidate, name, now)
    ]
    if found and output == "json":
        print_json({"host": snapshot.daemon.host, "explanations": found})
        return ExitStatus.OK
    if found:
        print(f"On {snapshot.daemon.host}:")
        print("\n".join(map(str, found)), end="")
        return ExitStatus.OK
    if problem := snapshot.problem_of(_ROLES.get(kind, "director")):
        raise OperatorError(problem.text, status=ExitStatus.TIMED_OUT, hint=problem.remedy)
    raise OperatorError(
        f"there is no {KINDS.get(kind, 'server, instance or session')} '{name}'",
        status=ExitStatus.NOT_FOUND,
        hint=f"lvskeeper status {'vrrp' if kind == 'instance' else kind or 'rs'} lists them.",
    )


def explanations(snapshot: Snapshot, kind: str, name: str, now: float) -> Iterable[Explanation]:
    """Yield the explanation of each thing of *kind*, a key of :data:`KINDS`, and *name*."""
    for subject, explanation in _explain_things(snapshot, kind, name, now):
        own = [found for found in snapshot.problems if subject in {found.subject, *found.affects}]
        lines = problem_lines(own, max(0.0, now - snapshot.daemon.taken), is_explained=True)
        yield replace(explanation, problems=tuple(lines))


def _explain_things(
    snapshot: Snapshot, kind: str, name: str, now: float
) -> Iterable[tuple[str, Explanation]]:
    router, director = snapshot.router, snapshot.director
    if kind == "instance" and router is not None:
        for instance in router.instances:
            if name in {instance.name, instance.key, *instance.addresses}:
                yield instance.name, explain_instance(instance, router, now - router.taken)
    if kind == "bfd":
        yield from _explain_sessions(snapshot, name, now)
    if kind in _ROLES or director is None:
        return
    delay = now - director.taken
    # Explain servers with a problem first.
    if kind == "vs":
        for virtual in sorted(director.virtual_servers, key=_wellness):
            if name in names_of(virtual.name, virtual.services, virtual.addresses):
                yield virtual.name, explain_virtual(virtual, director, router, delay)
        return
    found = [
        (server, virtual)
        for virtual in director.virtual_servers
        for server in virtual.servers
        if name in {server.name, server.name.rpartition(":")[0].strip("[]")}
    ]
    found.sort(key=lambda pair: (pair[0].up and not pair[0].silent, pair[0].serving))
    for server, virtual in found:
        explanation = explain_server(server, virtual, delay)
        yield server.name, replace(explanation, virtual_server=virtual.name)


def _wellness(virtual: VirtualView) -> tuple[bool, bool]:
    return virtual.state == "up" and not virtual.silent, all(
        server.up for server in virtual.servers
    )


def _explain_sessions(
    snapshot: Snapshot, name: str, now: float
) -> Iterable[tuple[str, Explanation]]:
    bfd = snapshot.bfd
    if bfd:
        for session in bfd.sessions:
            if name in {session.name, session.neighbour}:
                yield session.name, explain_session(session, now - bfd.taken)


def _explain_codes(codes: list[str], output: str) -> int:
    examples = read_examples()
    found: list[Code] = []
    status = ExitStatus.OK
    for name in codes:
        code = find_code(name)
        if code is not None:
            found.append(code)
            continue
        status = ExitStatus.CONFIG
        hint = suggest_codes(name)
        text = f"there is no code '{name}'. {hint}" if hint else f"there is no code '{name}'"
        print(f"lvskeeper explain: {text}", file=sys.stderr)
    if output == "json":
        print_json([
            {"code": code.number, "meaning": code.meaning, "cure": code.hint}
            | {"example": examples[code.number]}
            for code in found
        ])  # fmt: skip
    else:
        print("\n".join(explain(code, examples[code.number]) for code in found), end="")
    return status
