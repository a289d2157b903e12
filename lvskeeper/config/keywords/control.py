"""The keywords for the control socket and the status page."""

import re
from collections.abc import Sequence
from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import readers
from lvskeeper.config.values.access import to_networks
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed
from lvskeeper.config.values.vrrp import file_path
from lvskeeper.units import Address, format_address

_MODE: Final = pattern(r"\A0?[0-7]{3}\Z", re.ASCII)
_GROUP: Final = pattern(r"\A[A-Za-z_][A-Za-z0-9_.-]*\$?\Z", re.ASCII)


@typed(Kind.WORDS)
def control_socket(words: Sequence[str]) -> tuple[int, str]:
    """Read ``control_socket MODE [GROUP]``."""
    if not _MODE.match(words[1]):
        raise BadValueError(1, f"'{words[1]}' is not an octal mode such as 0660")
    mode = int(words[1], 8)
    if mode & 0o007:
        raise BadValueError(
            1, f"mode {words[1]} allows every user to drain and reload", "Set a group: 0660 GROUP."
        )
    group = words[2] if len(words) > 2 else ""
    if group and not _GROUP.match(group):
        raise BadValueError(2, f"'{group}' is not the name of a group")
    return mode, group


WEB_PORT: Final = 9650
MAX_ALLOWED: Final = 64
"""Networks on one line of ``web_allow``."""


@typed(Kind.WORDS)
def web_listen(words: Sequence[str]) -> tuple[str, int]:
    """Read ``web_listen ADDRESS [PORT]``, ``IPV4:PORT`` or ``[IPV6]:PORT``."""
    if len(words) == 2 and (joined := re.fullmatch(r"(?:\[(.+)\]|([^:]+)):(\d+)", words[1])):
        try:
            return web_listen([words[0], joined[1] or joined[2], joined[3]])
        except BadValueError as bad:
            raise BadValueError(1, bad.message, bad.hint) from None
    address = format_address(readers.address(words))
    port = readers.read_from(words, 1, readers.integer(1024, 65_535)) if words[2:] else WEB_PORT
    assert isinstance(port, int)
    return address, port


@open_ended
@typed(Kind.WORDS)
def web_allow(words: Sequence[str]) -> tuple[str, ...]:
    """Read ``web_allow NETWORK...``, also with commas."""
    return tuple(
        f"{format_address(Address(address))}/{length}"
        for index, word in enumerate(words[1:], 1)
        for part in filter(None, word.split(","))
        for address, length in to_networks(part, index)
    )


_CONTROL_SOCKET: Final = Keyword(
    "control_socket",
    "MODE [GROUP]",
    "Octal mode and group of the control socket `control.sock` in the runtime directory. Users who "
    "may write to it can drain servers, reload and read the daemon's state.",
    control_socket,
    min_words=2,
    max_words=3,
    default="0600: only the daemon's user",
)

KEYWORDS: Final = (
    _CONTROL_SOCKET,
    Keyword(
        "web_listen",
        "ADDRESS [PORT]",
        f"Serve the status page, `/metrics`, `/healthz` and `/readyz` there, read only. The "
        f"default port is {WEB_PORT}. `0.0.0.0` stands for all IPv4 addresses, and `::` for all "
        "addresses. Any but a loopback address needs `web_allow`.",
        web_listen,
        min_words=2,
        max_words=3,
    ),
    Keyword(
        "web_allow",
        "NETWORK...",
        "Addresses and networks that may connect to `web_listen`, besides the loopback addresses.",
        web_allow,
        min_words=2,
        max_words=MAX_ALLOWED + 1,
        many=True,
    ),
    define.value(
        "web_certificate",
        "FILE",
        "Certificate as PEM, with which `web_listen` speaks HTTPS. lvskeeper reads it again when "
        "it changes.",
        file_path,
    ),
    define.value(
        "web_key",
        "FILE",
        "Key of `web_certificate` as PEM, without a password.",
        file_path,
        default="in the certificate's file",
    ),
)
