"""Reads the sets in which the rules of :mod:`lvskeeper.core.fullnat.shared_ports` note flows."""

from lvskeeper.core.fullnat.nft_parts import family_digit
from lvskeeper.core.fullnat.shared_ports import Flow
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.units import Address


def read_crossed(table: TableReader, name: str) -> dict[Flow, float]:
    """Return the flows in the sets *name* with their seconds left, which a new reply renews.

    Raises :class:`OperatorError`.
    """
    return {
        _flow(element.key, size): element.seconds_left
        for family, size in ((Family.INET, 4), (Family.INET6, 16))
        for element in table.elements(name + family_digit(family))
    }


def _flow(key: bytes, size: int) -> Flow:
    """Read a protocol and two ends with addresses of *size* bytes; each part is padded to 4."""
    client, virtual = (
        DestKey(Address(key[at : at + size]), int.from_bytes(key[at + size : at + size + 2]))
        for at in (4, size + 8)
    )
    return Flow(Protocol(key[0]), client, virtual)
