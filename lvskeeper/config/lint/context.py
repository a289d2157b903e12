"""A virtual server with its members, forwarding methods and places in the file."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, final

from msgspec import Struct

from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.model.config import (
    GroupMember,
    RealServer,
    VirtualServer,
    VirtualServerGroup,
    family_of,
)
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.units import Address

_LOOPBACK6: Final = bytes(15) + b"\1"
type Placed = tuple[RealServer, Directive]
"""A real server and its place in the file."""


@final
class Site(Struct, frozen=True):
    """A virtual server with everything that the rules need."""

    server: VirtualServer
    at: Directive
    real: Sequence[Directive]
    members: tuple[GroupMember, ...]
    """Its own address or fwmark, or the members of its group."""
    kinds: frozenset[str]
    """Forwarding methods of its real servers."""
    families: frozenset[int]
    """Families of its members, as address lengths."""
    given: frozenset[str]
    """The keywords in its block."""

    @property
    def different(self) -> Sequence[Placed]:
        """One real server for each group of servers that differ only in their address.

        If a rule for a single real server finds nothing in these, it finds nothing in the others.
        """
        return [*_different(zip(self.server.real_servers, self.real, strict=True))]

    def span(self, *names: str, word: int = 1) -> Span:
        """Return the place of the last keyword in *names*, or of the virtual server."""
        return place(self.at, *names, word=word)

    @property
    def name(self) -> Span:
        """The place of the address, the fwmark or the group name."""
        return self.at.span(1 if self.server.address else 2)


def place(directive: Directive, *names: str, word: int = 1) -> Span:
    """Return the place of the last keyword of *names* in a block, or of the block's keyword."""
    for child in reversed(directive.children or ()):
        if child.words[0] in names:
            return child.span(word if len(child.words) > word else 0)
    return directive.span(0)


def place_of(blocks: Sequence[Directive], name: str, word: int = 1) -> Span:
    """Return the place of the keyword *name* in the last block of *blocks* that has it."""
    for block in reversed(blocks):
        if any(child.words[0] == name for child in block.children or ()):
            return place(block, name, word=word)
    return blocks[0].span(0)


def site_of(
    server: VirtualServer,
    at: Directive,
    real: Sequence[Directive],
    groups: dict[str, VirtualServerGroup],
) -> Site:
    """Collect what the rules need to know about *server*."""
    members = server.members_in(groups)
    families = {family_of(server, member) for member in members}
    given = frozenset([child.words[0] for child in at.children or ()])
    return Site(server, at, real, members, server.methods, frozenset(families), given)


def _different(servers: Iterable[Placed]) -> Iterator[Placed]:
    seen: set[object] = set()
    last = None
    for real, at in servers:
        address = real.address
        # Include the first byte, or all of ::1, because a rule looks for loopback addresses.
        kind = real.settings, real.port, len(address), address[0] or address
        if kind == last:
            continue  # the usual case
        last = kind
        key = id(real.settings), *kind[1:]
        if key not in seen:
            seen.add(key)
            yield real, at


def is_loopback(address: Address) -> bool:
    """Return whether packets to *address* stay on this machine."""
    return address[0] == 127 if len(address) == 4 else address == _LOOPBACK6


def known_names(what: str, names: Iterable[str]) -> str:
    """Return a hint that lists the defined names."""
    listed = ", ".join(sorted(names)[:8])
    if not listed:
        return f"Define one first: this configuration has no {what}."
    return f"Use one of the {what} in this configuration: {listed}."
