"""The guard table, which keeps translated connections when another program flushes the ruleset.

Connections stay translated as long as any nat chain with a conntrack expression exists. A
``synproxy`` statement keeps the hooks for sequence numbers and timestamps, even in a chain that no
packet passes. A netlink socket owns the table (Linux 5.12), so ``flush ruleset`` skips it.

The kernel would refuse a whole saved ruleset that names an owned table. So the name ends with a
space: nft lists the name without quotes, and so reads it back as a different table, which
disappears when that nft process exits. nft cannot write such a name, so this module builds the
netlink messages itself, with the numbers of ``nf_tables.h``.
"""

import errno
import os
import sys
from typing import Final, Self, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.nfnetlink import INET, NESTED, NFTABLES, TABLE_NAME, request
from lvskeeper.kernel.nft.transactions import TransactionSocket
from lvskeeper.kernel_names import numbered
from lvskeeper.netlink import NLM_F_CREATE, attribute

TABLE: Final = "lvskeeper_guard "

_NEW_TABLE, _NEW_CHAIN, _NEW_RULE = 0, 3, 6
_TABLE_FLAGS, _OWNER = 2, 2
_CHAIN_NAME, _CHAIN_HOOK, _CHAIN_TYPE = 3, 4, 7
_RULE_CHAIN, _RULE_EXPRESSIONS = 2, 4
_POSTROUTING, _AFTER_NAT = 4, 110
_REGISTER, _STATE, _EQUAL = 1, 0, 0
_INVALID: Final = (1).to_bytes(4, sys.byteorder)


@final
class RulesetGuard:
    """Holds the guard table; the kernel removes it when this process ends, however it ends."""

    def __init__(self) -> None:
        self._socket: TransactionSocket | None = None
        self._cookies = False

    def __enter__(self) -> Self:
        self.hold()
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    @property
    def held(self) -> bool:
        """Whether the guard table is in place."""
        return self._socket is not None

    def hold(self, *, cookies: bool = False) -> None:
        """Create the guard table unless it exists; with *cookies* also for SYN cookies.

        Raises :class:`OperatorError`.
        """
        is_new = self._socket is None
        try:
            if self._socket is None:
                self._socket = TransactionSocket()
                self._socket.run(_translation())
                is_new = False
            if cookies and not self._cookies:
                self._socket.run(_cookies())
                self._cookies = True
        except OSError as error:
            if is_new:
                self.release()
            taken = error.errno == errno.EPERM and os.geteuid() == 0
            raise OperatorError(
                f"cannot create the table inet {numbered(TABLE).strip()}: {error.strerror}",
                status=ExitStatus.KERNEL,
                hint="Stop the other director, which owns the table." if taken else "",
            ) from error

    def release(self) -> None:
        """Close the socket; the kernel then removes the guard table."""
        if self._socket is not None:
            self._socket.close()
            self._socket, self._cookies = None, False


def _translation() -> list[bytes]:
    """Return the table, with a nat chain whose rule ``ct state invalid`` does nothing."""
    hook = attribute(_CHAIN_HOOK | NESTED, _numbers(_POSTROUTING, _AFTER_NAT))
    invalid = attribute(3 | NESTED, attribute(1, _INVALID))
    return [
        _message(_NEW_TABLE, attribute(_TABLE_FLAGS, _OWNER.to_bytes(4))),
        _message(_NEW_CHAIN, _text(_CHAIN_NAME, "keep") + hook + _text(_CHAIN_TYPE, "nat")),
        _rule("keep", ct=_numbers(_REGISTER, _STATE), cmp=_numbers(_REGISTER, _EQUAL) + invalid),
    ]


def _cookies() -> list[bytes]:
    return [_message(_NEW_CHAIN, _text(_CHAIN_NAME, "cookies")), _rule("cookies", synproxy=b"")]


def _rule(chain: str, **expressions: bytes) -> bytes:
    listed = b"".join(
        attribute(1 | NESTED, _text(1, name) + attribute(2 | NESTED, data))
        for name, data in expressions.items()
    )
    body = _text(_RULE_CHAIN, chain) + attribute(_RULE_EXPRESSIONS | NESTED, listed)
    return _message(_NEW_RULE, body)


def _message(kind: int, body: bytes) -> bytes:
    table = _text(TABLE_NAME, numbered(TABLE))
    return request(NFTABLES << 8 | kind, NLM_F_CREATE, 1, INET, table + body)


def _numbers(*values: int) -> bytes:
    """Return *values* as attributes of the types 1, 2 and so on."""
    return b"".join(attribute(kind, value.to_bytes(4)) for kind, value in enumerate(values, 1))


def _text(kind: int, text: str) -> bytes:
    return attribute(kind, text.encode() + b"\0")
