"""Turns on, for some seconds, the rules that hold packets after a take-over.

The switch is one element with a timeout per family, in the set ``hold`` of two tables of the IPVS
process (see :mod:`.fullnat.takeover_hold`). A netlink transaction of some 40 microseconds adds
the elements, and the kernel removes them when they expire. The numbers are from
``linux/netfilter/nf_tables.h`` and ``nfnetlink.h``.
"""

from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import SWITCH, TABLE
from lvskeeper.core.sync import direct_hold
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.nfnetlink import GET_TABLE, INET, NESTED, NFTABLES, TABLE_NAME, request
from lvskeeper.kernel.nft.transactions import TransactionSocket
from lvskeeper.kernel_names import numbered
from lvskeeper.netlink import NLM_F_CREATE, attribute

NEW_ELEMENT, DELETE_ELEMENT = NFTABLES << 8 | 12, NFTABLES << 8 | 14
FAMILIES: Final = (2, 10)
"""``NFPROTO_IPV4`` and ``NFPROTO_IPV6``."""
LIST_TABLE, LIST_SET, LIST_ELEMENTS, LIST_ELEMENT = 1, 2, 3, 1
KEY, TIMEOUT, VALUE = 1, 4, 1


@final
class HoldSwitch:
    """Switches the hold in the network namespace of the thread that creates it."""

    def __init__(self) -> None:
        try:
            self._socket = TransactionSocket()
        except OSError as error:
            raise _refused(error) from error

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def turn_on(self, seconds: float) -> bool:
        """Hold packets for *seconds* from now on, also if they are already held.

        Returns false if no table has the set: no virtual server of lvskeeper needs it, or no
        IPVS process has run. It blocks while the kernel handles another program's transaction.
        Raises :class:`OperatorError` if the kernel refuses.
        """
        found = [self._turn_on(table, seconds) for table in (direct_hold.TABLE, TABLE)]
        return any(found)

    def _turn_on(self, table: str, seconds: float) -> bool:
        name = attribute(TABLE_NAME, numbered(table).encode() + b"\0")
        try:
            # The kernel takes milliseconds to refuse a transaction.
            if not self._socket.finds(request(GET_TABLE, 0, 1, INET, name)):
                return False
            self._socket.run(transaction(table, seconds))
        except FileNotFoundError:
            return False
        except OSError as error:
            raise _refused(error) from error
        return True


def transaction(table: str, seconds: float) -> list[bytes]:
    """Return the messages; they delete and re-add each element, as an add keeps the old timeout."""
    keys = [attribute(KEY | NESTED, attribute(VALUE, bytes((family,)))) for family in FAMILIES]
    timeout = attribute(TIMEOUT, round(seconds * 1000).to_bytes(8, "big"))
    lasting = [key + timeout for key in keys]
    return [
        _elements(table, NEW_ELEMENT, NLM_F_CREATE, lasting),
        _elements(table, DELETE_ELEMENT, 0, keys),
        _elements(table, NEW_ELEMENT, NLM_F_CREATE, lasting),
    ]


def _elements(table: str, kind: int, flags: int, elements: list[bytes]) -> bytes:
    body = (
        attribute(LIST_TABLE, numbered(table).encode() + b"\0"),
        attribute(LIST_SET, SWITCH.encode() + b"\0"),
        attribute(
            LIST_ELEMENTS | NESTED,
            b"".join(attribute(LIST_ELEMENT | NESTED, element) for element in elements),
        ),
    )
    # The length of every message is a multiple of four, so none needs padding.
    return request(kind, flags, 1, INET, b"".join(body))


def _refused(error: OSError) -> OperatorError:
    return OperatorError(
        f"cannot hold packets after a take-over: {error.strerror or error}",
        status=ExitStatus.KERNEL,
        hint="Clients may have to reconnect if their state had not arrived from the peer.",
    )
