"""Looks up the IPVS family of generic netlink: its number, and the commands that it registers."""

from struct import Struct
from typing import Final, NamedTuple, final

from lvskeeper.netlink import (
    GENERIC,
    NLM_F_REQUEST,
    PAYLOAD,
    CodecError,
    attribute,
    command_of,
    message,
    walk,
)

FAMILY_NAME: Final = "IPVS"
FAMILY_VERSION: Final = 1

GENL_ID_CTRL: Final = 16
CTRL_CMD_NEWFAMILY: Final = 1
CTRL_CMD_GETFAMILY: Final = 3
CTRL_ATTR_FAMILY_NAME: Final = 2
CTRL_ATTR_OP_ID: Final = 1

LOCAL_ADDRESS_COMMANDS: Final = frozenset({18, 19, 20})
"""NEW_LADDR, DEL_LADDR, GET_LADDR: only the FULLNAT fork registers them."""

_U16: Final = Struct("=H")
_U32: Final = Struct("=I")


@final
class FamilyReply(NamedTuple):
    """The kernel's reply to a lookup of a generic netlink family."""

    number: int
    """Message type of the family; it changes when the module is loaded again."""
    name: str
    operations: frozenset[int]
    """Registered commands."""


def family_request(sequence: int) -> bytes:
    """Return the lookup of the IPVS family (CTRL_CMD_GETFAMILY)."""
    name = attribute(CTRL_ATTR_FAMILY_NAME, FAMILY_NAME.encode() + b"\0")
    payload = GENERIC.pack(CTRL_CMD_GETFAMILY, 1, 0) + name
    return message(GENL_ID_CTRL, NLM_F_REQUEST, sequence, payload)


def parse_family(data: bytes, start: int, end: int) -> FamilyReply:
    """Return the family in a CTRL_CMD_NEWFAMILY message. Raises :class:`CodecError`."""
    if command_of(data, start, end) != CTRL_CMD_NEWFAMILY:
        raise CodecError("not the description of a generic netlink family")
    number, name, operations = 0, "", frozenset[int]()
    for kind, first, last in walk(data, start + PAYLOAD, end):
        match kind:
            case 1 if last - first == 2:  # CTRL_ATTR_FAMILY_ID
                number = _U16.unpack_from(data, first)[0]
            case 2:  # CTRL_ATTR_FAMILY_NAME
                name = data[first:last].rstrip(b"\0").decode("ascii", "replace")
            case 6:  # CTRL_ATTR_OPS
                operations = _operations(data, first, last)
            case _:
                pass
    if not number:
        raise CodecError("a generic netlink family without its number")
    return FamilyReply(number, name, operations)


def _operations(data: bytes, start: int, end: int) -> frozenset[int]:
    found = set()
    for _, first, last in walk(data, start, end):
        for kind, value, stop in walk(data, first, last):
            if kind == CTRL_ATTR_OP_ID and stop - value == 4:
                found.add(_U32.unpack_from(data, value)[0])
    return frozenset(found)
