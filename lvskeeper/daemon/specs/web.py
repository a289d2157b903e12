"""Where the control process serves the status page and the metrics."""

from typing import final

import msgspec


@final
class WebSpec(msgspec.Struct, frozen=True):
    """``web_listen`` with the other ``web_`` keywords."""

    address: str
    port: int
    allowed: tuple[str, ...] = ()
    """Networks of clients, besides this machine's loopback addresses."""
    certificate: str = ""
    key: str = ""
    is_virtual: bool = False
    """Whether VRRP moves the address, so that only the master has it."""
