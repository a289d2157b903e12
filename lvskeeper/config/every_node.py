"""Load the file of a cluster for each of its nodes, and compare the results.

Each node reads only its own values, so only this comparison finds a local address that two nodes
share. Replies for one node would then reach the other, which does not know the connection.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import chain
from typing import Final

from msgspec.structs import replace

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.diagnostics.suppressed import without
from lvskeeper.config.following_lips import following_lips
from lvskeeper.config.load import Loaded
from lvskeeper.config.values.numbers import expand
from lvskeeper.units import Address, format_address

HASHING: Final = frozenset({"dh", "mh", "sh"})
"""Schedulers that choose by a hash of the client, and by the order of the real servers."""
MAX_ERRORS: Final = 10
"""With more errors, the file is not read for the other nodes: each would repeat them."""
MAX_SHARED: Final = 20
"""Highest number of shared addresses that are reported."""


def load_for_every_node(
    read: Callable[[str, bool], Loaded],
    own_name: str,
    *,
    elsewhere: bool = False,
    off: Collection[str] = (),
) -> Loaded:
    """Return what the node *own_name* reads, with the errors of other nodes and between nodes.

    *read* loads the file for the node of a name, and also checks it against this machine if its
    second argument is true. With *elsewhere*, this machine need not be a node: the first one then
    takes its place. Warnings with the codes in *off* are left out.
    """
    own = read(own_name, True)
    if elsewhere and own.nodes and own_name not in own.nodes:
        own_name = own.nodes[0]
        own = read(own_name, True)
    if len(own.errors) > MAX_ERRORS:
        return own
    every = {own_name: own}
    for name in own.nodes:
        if name not in every:
            every[name] = read(name, False)
    found = [*_errors_elsewhere(own, every), *_shared_addresses(every)]
    given = own.config.global_defs.warnings_off if own.config is not None else ()
    warnings, switched_off = without([*_different_servers(every)], frozenset(chain(off, *given)))
    diagnostics = sorted(
        [*own.diagnostics, *found, *warnings], key=lambda diagnostic: diagnostic.span.sort_key
    )
    together = replace(
        own, diagnostics=tuple(diagnostics), switched_off=own.switched_off + switched_off
    )
    return replace(together, config=None, relaxable=False) if found else together


def _errors_elsewhere(own: Loaded, every: Mapping[str, Loaded]) -> Iterator[Diagnostic]:
    """Yield the errors that only other nodes get, each with the name of the first such node."""
    known = {(str(diagnostic.span), diagnostic.code) for diagnostic in own.diagnostics}
    for name, loaded in every.items():
        for diagnostic in loaded.errors:
            key = str(diagnostic.span), diagnostic.code
            if key not in known:
                known.add(key)
                yield replace(diagnostic, message=f"on {name}: {diagnostic.message}")


def _shared_addresses(every: Mapping[str, Loaded]) -> Iterator[Diagnostic]:
    """Yield an error for each entry with a local address that another node has, too.

    Addresses that VRRP moves are exempt, because only one node has them at a time.
    """
    moving = {
        name: loaded.config.moving_addresses.union(following_lips(loaded.config))
        for name, loaded in every.items()
        if loaded.config
    }
    owners: dict[Address, tuple[str, Span]] = {}
    reported: set[tuple[str, str]] = set()
    for name, loaded in every.items():
        for address, at in _local_addresses(loaded):
            owner, first = owners.setdefault(address, (name, at))
            if address in moving[owner] and address in moving[name]:
                continue
            if owner == name or (str(first), str(at)) in reported:
                continue
            reported.add((str(first), str(at)))
            if len(reported) > MAX_SHARED:
                return
            text = format_address(address)
            message = f"the nodes {owner} and {name} both have the local address {text}"
            if str(first) != str(at):
                hint = f"Change one of them; the one of {owner} is at {first}."
            elif "${_NODE}" in at.source.lines[at.line - 1]:
                hint = "Write ranges that do not overlap."
            else:
                hint = "Write ${_NODE} in the address, so that each node gets its own."
            yield error(Code.LIP_SHARED, at, message, hint)


def _different_servers(every: Mapping[str, Loaded]) -> Iterator[Diagnostic]:
    """Yield a warning for each virtual server whose hash picks other servers on another node."""
    first: dict[object, tuple[str, object]] = {}
    reported: set[object] = set()
    for name, loaded in every.items():
        if loaded.config is None:
            continue
        for server, at in zip(
            loaded.config.virtual_servers, loaded.origin.virtual_servers, strict=True
        ):
            if server.lb_algo not in HASHING:
                continue
            key = server.protocol, server.address, server.port, server.fwmark, server.group
            given = ((real, real.settings.weight) for real in server.real_servers)
            weights = [
                (real.address, real.port, server.weight if weight is None else weight)
                for real, weight in given
            ]
            other, expected = first.setdefault(key, (name, weights))
            if weights != expected and key not in reported:
                reported.add(key)
                message = f"{other} and {name} have different real servers, weights or orders here"
                hint = (
                    f"Make them equal: {server.lb_algo} then chooses the same server for a client "
                    "on every node."
                )
                yield warning(Code.NODES_DIFFER, at.span(1), message, hint)


def _local_addresses(loaded: Loaded) -> Iterator[tuple[Address, Span]]:
    """Yield the local addresses of a node with their places; none if its file has errors."""
    if loaded.config is None:
        return
    for pool, at in zip(
        loaded.config.local_address_groups, loaded.origin.local_address_groups, strict=True
    ):
        for entry, line in zip(pool.addresses, at.children or (), strict=True):
            for address in expand(entry.address, entry.count):
                yield address, line.span(0)
