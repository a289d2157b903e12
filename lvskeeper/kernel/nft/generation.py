"""The number that nftables raises with each change. Reading it costs some ten microseconds."""

import contextlib
import errno
import os
import socket
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.nfnetlink import (
    FIRST,
    GET_TABLE,
    INET,
    NETLINK_NETFILTER,
    NFTABLES,
    TABLE_NAME,
    attributes,
    request,
)
from lvskeeper.netlink import NLMSG_ERROR, attribute, error_of, messages

UNTOUCHED: Final = 1
"""The generation of a namespace that has never had a rule."""

_GET_GENERATION: Final = NFTABLES << 8 | 16
"""``NFT_MSG_GETGEN``."""
_TABLE_HANDLE: Final = 4
_GENERATION_ID: Final = 1
"""``NFTA_GEN_ID``, a big-endian 32-bit number."""


@final
class Generation:
    """Reads the nftables generation and tables of the namespace it was created in."""

    _DEADLINE: Final = 1.0

    def __init__(self) -> None:
        try:
            self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        except OSError as error:
            raise OperatorError(
                f"this kernel has no netlink access to netfilter: {error.strerror}",
                status=ExitStatus.UNSUPPORTED,
                hint="Load nf_tables, or use a kernel with CONFIG_NF_TABLES.",
            ) from error
        self._socket.settimeout(self._DEADLINE)
        self._sequence = 0

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def read(self) -> int:
        """Return the generation; the kernel answers inside the send, so this does not block."""
        try:
            answer = self._query(_GET_GENERATION)
        except OSError as error:
            raise _read_failure("generation", error) from error
        return int.from_bytes(answer[_GENERATION_ID], "big")

    def has_table(self, name: str) -> bool:
        """Return whether the inet family has a table *name*; does not block."""
        return bool(self.table_handle(name))

    def table_handle(self, name: str) -> int:
        """Return the handle of table *name*, new with each creation (Linux 4.16); 0 if absent."""
        try:
            found = self._query(GET_TABLE, INET, attribute(TABLE_NAME, name.encode() + b"\0"))
        except FileNotFoundError:
            return 0
        except OSError as error:
            raise _read_failure("tables", error) from error
        return int.from_bytes(found.get(_TABLE_HANDLE, b"\1"))

    def _query(self, kind: int, family: int = 0, body: bytes = b"") -> dict[int, bytes]:
        """Return the reply to a request; repeat the request once if the reply was lost."""
        try:
            return self._query_once(kind, family, body)
        except OSError as error:
            if not isinstance(error, TimeoutError) and error.errno != errno.ENOBUFS:
                raise
        return self._query_once(kind, family, body)

    def _query_once(self, kind: int, family: int, body: bytes) -> dict[int, bytes]:
        self._sequence = (self._sequence + 1) & 0xFFFFFFFF
        self._socket.send(request(kind, 0, self._sequence, family, body))
        while True:
            answer = self._socket.recv(4096)
            for reply_type, sequence, start, end in messages(answer):
                if sequence != self._sequence:
                    continue  # a late reply to a request that timed out
                if reply_type == NLMSG_ERROR:
                    code = error_of(answer, start, end)
                    raise OSError(code, os.strerror(code))
                return attributes(answer, start + FIRST, end)


def table_handle(name: str) -> int:
    """Return :meth:`Generation.table_handle`; 0 also on a kernel without nftables."""
    with contextlib.suppress(OperatorError), contextlib.closing(Generation()) as kernel:
        return kernel.table_handle(name)
    return 0


def _read_failure(what: str, error: OSError) -> OperatorError:
    denied = error.errno == errno.EPERM
    return OperatorError(
        f"cannot read the nftables {what}: {error.strerror or error}",
        status=ExitStatus.PERMISSION if denied else ExitStatus.UNSUPPORTED,
        hint="Run it as root, or with CAP_NET_ADMIN."
        if denied
        else "Load nf_tables, or use a kernel with CONFIG_NF_TABLES.",
    )
