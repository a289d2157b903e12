"""Netlink messages as trees of attributes: formatting a parsed message returns the same bytes."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import final

from lvskeeper.netlink import (
    ATTRIBUTE,
    GENERIC,
    HEADER,
    HEADER_SIZE,
    NLMSG_DONE,
    NLMSG_ERROR,
    PAYLOAD,
    CodecError,
    attribute,
    command_of,
    messages,
    walk,
)


@final
@dataclass(frozen=True, slots=True)
class Attribute:
    """One attribute; *kind* keeps the flag bits of the type."""

    kind: int
    value: bytes | tuple[Attribute, ...]


type Attributes = tuple[Attribute, ...]


@final
@dataclass(frozen=True, slots=True)
class Generic:
    """Body of a generic netlink message."""

    command: int
    version: int
    reserved: int
    attributes: Attributes


@final
@dataclass(frozen=True, slots=True)
class Message:
    """A netlink message; control messages (error, done) keep their body as bytes."""

    kind: int
    flags: int
    sequence: int
    port: int
    body: Generic | bytes


def parse_attributes(data: bytes, start: int, end: int, nested: frozenset[int]) -> Attributes:
    """Return the attributes in a range; those in *nested* are parsed too, one level deep."""
    found = []
    for kind, first, last in walk(data, start, end):
        raw = ATTRIBUTE.unpack_from(data, first - 4)[1]
        value: bytes | Attributes = data[first:last]
        if kind in nested:
            value = parse_attributes(data, first, last, frozenset())
        found.append(Attribute(raw, value))
    return tuple(found)


def parse_message(data: bytes, nested: frozenset[int] = frozenset()) -> Message:
    """Return the single message in *data* as a tree; inverse of :func:`format_message`."""
    found = list(messages(data))
    if len(found) != 1:
        raise CodecError(f"{len(found)} messages instead of one")
    _, _, start, end = found[0]
    _, kind, flags, sequence, port = HEADER.unpack_from(data, start)
    if kind in (NLMSG_ERROR, NLMSG_DONE):
        return Message(kind, flags, sequence, port, data[start + HEADER_SIZE : end])
    command_of(data, start, end)
    command, version, reserved = GENERIC.unpack_from(data, start + HEADER_SIZE)
    attributes = parse_attributes(data, start + PAYLOAD, end, nested)
    return Message(kind, flags, sequence, port, Generic(command, version, reserved, attributes))


def format_attributes(attributes: Sequence[Attribute]) -> bytes:
    """Return *attributes* as bytes."""
    return b"".join(
        attribute(
            each.kind,
            each.value if isinstance(each.value, bytes) else format_attributes(each.value),
        )
        for each in attributes
    )


def format_message(tree: Message) -> bytes:
    """Return the bytes of *tree*."""
    body = tree.body
    if isinstance(body, Generic):
        head = GENERIC.pack(body.command, body.version, body.reserved)
        body = head + format_attributes(body.attributes)
    length = HEADER_SIZE + len(body)
    return HEADER.pack(length, tree.kind, tree.flags, tree.sequence, tree.port) + body
