"""Validates an operator's order, and finds the configured servers that it names."""

from collections.abc import Collection, Iterable, Iterator
from itertools import chain
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.ipvs.overrides import Kind, Order, Stamp, Subject
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.services.virtual_servers import VirtualServerState
from lvskeeper.daemon.ipc.requests import Override, RequestError
from lvskeeper.daemon.specs.director import RealServerSpec, VirtualServerSpec
from lvskeeper.observe.status.virtual_names import first_unknown, names_of
from lvskeeper.observe.views.nodes import SharedOrder
from lvskeeper.units import (
    MAX_REASON,
    Address,
    escape_controls,
    format_address,
    parse_address,
    stored,
)

MAX_WEIGHT: Final = 2**31 - 1
MAX_SECONDS: Final = 366 * 86_400.0


def check(request: Override) -> None:
    """Raise :class:`RequestError` for invalid numbers."""
    for seconds in (request.for_seconds, request.deadline_seconds):
        if seconds is not None and not 0 <= seconds <= MAX_SECONDS:
            raise RequestError("bad_request", f"{seconds:g} seconds are not between 0 and a year")
    if not 0 <= request.weight <= MAX_WEIGHT:
        raise RequestError(
            "bad_request", f"weight {request.weight} is not between 0 and {MAX_WEIGHT}"
        )
    if len(request.reason) > MAX_REASON:
        raise RequestError("bad_request", f"the reason has more than {MAX_REASON} characters")
    if request.action in ("disable", "enable") and not request.virtual_servers:
        raise RequestError("bad_request", f"{request.action} needs the name of a virtual server")


def select(request: Override, virtual_servers: Collection[VirtualServerState]) -> list[Subject]:
    """Return the subjects that *request* names. Raises :class:`RequestError` for an unknown one."""
    found = (_configured(part, virtual_servers) for part in _for_each_server(request))
    return [*dict.fromkeys(chain.from_iterable(found))]


def select_ordered(
    request: Override, virtual_servers: Collection[VirtualServerState], held: Collection[Subject]
) -> list[Subject]:
    """Return the subjects for which *request* lifts any order; raise as :func:`select` does."""
    configured = {virtual.spec.name: spec_names(virtual) for virtual in virtual_servers}
    names = {name: configured.get(name) or names_of(name) for name, _ in held}
    known = configured | names if request.if_needed else names
    if unknown := first_unknown(request.virtual_servers, [*known.values()]):
        raise RequestError("not_found", f"there is nothing to undo for {unknown}")
    subjects, whole = [], request.action == "enable"
    for part in _for_each_server(request):
        address, port = (None, None) if whole else parse_server(part.server)
        found = [
            subject
            for subject in held
            if (subject.server is None) is whole
            and is_named(names[subject.virtual], request.virtual_servers)
            and (subject.server is None or subject.server.address == address)
            and (port is None or subject.server is None or subject.server.port in (port, 0))
        ]
        try:
            present = _configured(part, virtual_servers)
        except RequestError:
            present = []  # an order outlasts its server
        if not (found or (present and request.if_needed)):
            what = ", ".join(request.virtual_servers) if whole else part.server
            hint = "It has no order. With --if-needed, that is no error." if present else ""
            raise RequestError("not_found", f"there is nothing to undo for {what}", hint)
        subjects += found + present if request.if_needed else found
    return [*dict.fromkeys(subjects)]


def _for_each_server(request: Override) -> Iterator[Override]:
    return (replace(request, server=name) for name in (request.server, *request.more_servers))


def _configured(request: Override, virtual_servers: Iterable[VirtualServerState]) -> list[Subject]:
    wanted = request.virtual_servers
    named = [virtual for virtual in virtual_servers if is_named(spec_names(virtual), wanted)]
    if unknown := first_unknown(wanted, [*map(spec_names, named)]):
        raise RequestError("not_found", f"there is no virtual server {unknown}")
    if request.action in ("disable", "enable"):
        return [Subject(virtual.spec.name) for virtual in named]
    address, port = parse_server(request.server)
    found = [
        Subject(virtual.spec.name, server_key(server))
        for virtual in named
        for server in virtual.spec.real_servers
        if server.address == address and (port is None or port in _ports(virtual.spec, server))
    ]
    if not found:
        where = ", ".join(request.virtual_servers) or "any virtual server"
        raise RequestError("not_found", f"{request.server} is not a real server of {where}")
    return found


def read_shared(shared: SharedOrder, now: float) -> tuple[Subject, Stamp, Order | None] | None:
    """Return another node's order or its end; ``None`` if no valid command could produce it."""
    stamp, view = Stamp(shared.given, stored(shared.node)), shared.override
    try:
        server = None
        if shared.real_server:
            address, port = parse_server(shared.real_server)
            server = DestKey(address, port or 0)
        subject = Subject(escape_controls(shared.virtual_server), server)
        if view is None:
            return subject, stamp, None
        kind = Kind(view.kind)
    except RequestError, ValueError:
        return None
    if not 0 <= view.weight <= MAX_WEIGHT or (server is None) is not (kind is Kind.DISABLE):
        return None
    order = Order(
        kind=kind,
        since=now - view.age,
        weight=view.weight if kind is Kind.WEIGHT else 0,
        until=None if view.expires_in is None else now + view.expires_in,
        deadline=None if view.deadline_in is None else now + view.deadline_in,
        by=stored(view.by),
        reason=stored(view.reason),
        stamp=stamp,
    )
    return subject, stamp, order


def is_named(names: Collection[str], wanted: Iterable[str]) -> bool:
    """Return whether *wanted* is empty, or contains one of the *names* of a virtual server."""
    wanted = tuple(wanted)
    return not wanted or any(name in names for name in wanted)


def spec_names(virtual: VirtualServerState) -> frozenset[str]:
    """Return the names of a configured virtual server."""
    keys = virtual.spec.keys
    addresses = (format_address(key.address) for key in keys if key.address)
    return names_of(virtual.spec.name, map(str, keys), addresses)


def parse_server(text: str) -> tuple[Address, int | None]:
    """Return address and port of ``ADDRESS``, ``ADDRESS:PORT`` or ``[ADDRESS]:PORT``.

    Raises :class:`RequestError`.
    """
    host, colon, port = text, "", ""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        colon, port = (bracket and rest[:1]), rest[1:]
    elif text.count(":") == 1:
        host, colon, port = text.partition(":")
    wrong = RequestError("bad_request", f"'{text}' is not ADDRESS, ADDRESS:PORT or [ADDRESS]:PORT")
    # A colon without a port is a mistake, perhaps of a script, and must not mean all ports.
    if colon not in ("", ":") or bool(colon) is not (port.isascii() and port.isdecimal()):
        raise wrong
    try:
        return parse_address(host), int(port) if port else None
    except ValueError:
        raise wrong from None


def _ports(virtual: VirtualServerSpec, server: RealServerSpec) -> Iterator[int]:
    yield server.port
    if not server.port:
        yield from (key.port for key in virtual.keys)
