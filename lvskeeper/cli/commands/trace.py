"""``lvskeeper trace``: follow a client's packets, and say what stops them."""

import argparse
import contextlib
import socket
import sys
import threading
from typing import Final
lazy from collections.abc import Iterator

from lvskeeper.cli.client import Client, add_run_dir
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.units import Address, format_address, format_count, parse_address
lazy from lvskeeper.core.trace.connections import Connections
lazy from lvskeeper.core.trace.findings import Explanation
lazy from lvskeeper.core.trace.steps import Endpoint
lazy from lvskeeper.kernel.system.namespace import join_process
lazy from lvskeeper.kernel.trace.follow import follow
lazy from lvskeeper.kernel.trace.synthetic import ADDRESSES, SyntheticClient
lazy from lvskeeper.kernel.trace.tracer import Tracer
lazy from lvskeeper.observe.status.virtual_names import names_of
lazy from lvskeeper.observe.views.snapshot import Snapshot

DEFAULT_TIMEOUT: Final = 60.0
CONNECTIONS: Final = 1


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``trace``."""
    parser.add_argument("client", metavar="CLIENT", help="address of the client")
    parser.add_argument(
        "service", metavar="VS", nargs="?", default="",
        help="only connections to this virtual server: its name in status, or its address with or "
        "without the port (default: all connections)",
    )  # fmt: skip
    parser.add_argument(
        "-n", "--connections", type=_positive, default=CONNECTIONS, metavar="NUMBER",
        help="end after so many connections (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "-t", "--time", type=float, default=DEFAULT_TIMEOUT, metavar="SECONDS",
        help="end after this time at the latest (default: %(default)g)",
    )  # fmt: skip
    parser.add_argument(
        "--demo", action="store_true",
        help="connect to VS once as a client, where no real one is at hand; CLIENT may be missing, "
        "and must be an address that no host has",
    )  # fmt: skip
    parser.add_argument(
        "--interface", default="", metavar="INTERFACE",
        help="with --demo: where clients arrive (default: by the route to CLIENT)",
    )  # fmt: skip
    add_output(parser)
    add_run_dir(parser)
    parser.epilog = (
        "Start it, then let the client connect. It prints one sentence for each new connection, "
        "and the command that repairs it. It leaves nothing in the kernel, even if it is killed. "
        "Exit status: 0 all connections work, 1 some do not, 3 not root, 10 no packet of the "
        "client arrived in time."
    )


def run(args: argparse.Namespace) -> int:
    """Follow the client; return the exit status."""
    if args.demo and not args.service:
        args.client, args.service = "", args.client
    snapshot = _snapshot(args)
    services = _services(args.service, snapshot)
    _enter_namespace(snapshot)
    client = _address(args, services)
    name = format_address(client)
    found = []

    def report(left: float, count: int) -> None:
        so_far = format_count(count, "connection") if count else f"no packet of {name}"
        _note(f"{so_far} yet, {left:.0f} s left")

    with contextlib.ExitStack() as stack:
        tracer = stack.enter_context(Tracer(client))
        for text in tracer.blind:
            _note(f"this machine does not show {text}")
        if args.demo:
            stack.enter_context(_synthetic(client, services, args.interface))
            _note(f"connecting as {name}")
        else:
            _note(f"waiting for {name} for {args.time:g} s at most: let it connect now")
        connections = Connections(client, services)
        for explanation in follow(tracer, connections, args.time, args.connections, report):
            found.append(explanation)
            if args.output == "text":
                print(_text(explanation), flush=True)
    if args.output == "json":
        fields = list(map(_fields, found))
        print_json({"client": name, "connections": fields, "blind": tracer.blind})
    if not found:
        raise _no_packet(name, args.time, services)
    return (
        ExitStatus.OK if all(explanation.served for explanation in found) else ExitStatus.ATTENTION
    )


def _no_packet(client: str, seconds: float, services: frozenset[Endpoint]) -> OperatorError:
    """Return the error for a client that did not reach this machine."""
    hint = (
        "It does not reach this machine: look at its address (NAT?), at the name that it resolves, "
        "and at `lvskeeper status vrrp`: another director may have the address."
    )
    for address in sorted({service.address for service in services}):
        family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            try:
                probe.bind((format_address(address), 0))
            except OSError:
                hint = f"This machine does not have {format_address(address)}: try it on the other."
    return OperatorError(
        f"no packet of {client} arrived within {seconds:g} s",
        status=ExitStatus.TIMED_OUT,
        hint=hint,
    )


def _address(args: argparse.Namespace, services: frozenset[Endpoint]) -> Address:
    """Return the address of the client."""
    if args.client:
        try:
            return parse_address(args.client)
        except ValueError as error:
            args.refuse(f"argument CLIENT: {error}")
    return ADDRESSES[len(min(services).address)]


@contextlib.contextmanager
def _synthetic(client: Address, services: frozenset[Endpoint], interface: str) -> Iterator[None]:
    """Connect as *client* while the block runs."""
    service = next((service for service in sorted(services) if service.port), None)
    if service is None or len(service.address) != len(client):
        raise OperatorError(
            "--demo needs a virtual server with a port, of the client's address family",
            status=ExitStatus.CONFIG,
            hint="Name it as ADDRESS:PORT.",
        )
    with SyntheticClient(client, service, interface) as made:
        thread = threading.Thread(target=made.connect)
        thread.start()
        try:
            yield
        finally:
            thread.join()


def _snapshot(args: argparse.Namespace) -> Snapshot | None:
    """Return the daemon's state; ``None`` if no daemon runs and the command does not need one."""
    try:
        return Client(args.run_dir).snapshot()
    except OperatorError:
        if args.service and not _endpoint(args.service):
            raise
        return None


def _services(name: str, snapshot: Snapshot | None) -> frozenset[Endpoint]:
    """Return what clients of the virtual server *name* connect to; empty for all."""
    if not name:
        return frozenset()
    if end := _endpoint(name):
        return frozenset({Endpoint(*end)})
    director = snapshot.director if snapshot else None
    if director:
        for virtual in director.virtual_servers:
            if name in names_of(virtual.name, virtual.services, virtual.addresses):
                # A firewall mark has no address of its own
                ends = [_endpoint(address) for address in (*virtual.services, *virtual.addresses)]
                return frozenset(Endpoint(*end) for end in ends if end)
    raise OperatorError(
        f"there is no virtual server '{name}'",
        status=ExitStatus.NOT_FOUND,
        hint="lvskeeper status vs lists them.",
    )


def _endpoint(text: str) -> tuple[Address, int] | None:
    """Return the address and port in ``ADDRESS``, ``ADDRESS:PORT`` or ``tcp ADDRESS:PORT``."""
    text = text.rpartition(" ")[2]
    with contextlib.suppress(ValueError):
        return parse_address(text.strip("[]")), 0
    address, _, port = text.rpartition(":")
    with contextlib.suppress(ValueError):
        return parse_address(address.strip("[]")), int(port)
    return None


def _enter_namespace(snapshot: Snapshot | None) -> None:
    """Enter the network namespace of the IPVS process, which may have one of its own."""
    if snapshot:
        for role in snapshot.daemon.roles:
            if role.name == "director" and role.pid is not None:
                with contextlib.suppress(OSError):  # the trace sources report a missing privilege
                    join_process(role.pid)


def _text(explanation: Explanation) -> str:
    return (
        f"{explanation.text}\n  -> {explanation.command}"
        if explanation.command
        else explanation.text
    )


def _fields(explanation: Explanation) -> dict[str, object]:
    return {
        "protocol": explanation.protocol,
        "client": str(explanation.client),
        "service": str(explanation.service),
        "server": str(explanation.server) if explanation.server else None,
        "works": explanation.served,
        "cause": explanation.cause.value,
        "text": explanation.text,
        "command": explanation.command,
    }


def _note(text: str) -> None:
    print(f"lvskeeper trace: {text}", file=sys.stderr, flush=True)


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive number")
    return int(text)
