"""The words for a service's settings, in lists and in saved rules."""

from collections.abc import Callable
from sys import byteorder
from typing import Final

from lvskeeper.core.ipvsadm.command_line import SCHED_FLAGS
from lvskeeper.core.ipvsadm.request import HOST_MASK, INET, NO_MASK6, SCTP, TCP, UDP
from lvskeeper.core.ipvsadm.table import Service

type Label = Callable[[bytes, int, int], str]
"""Returns the text of an address and port for a protocol: numbers or names."""

_PROTOCOLS: Final = {TCP: "TCP", UDP: "UDP", SCTP: "SCTP"}


def protocol_name(protocol: int) -> str:
    """Return the name of a transport protocol."""
    return _PROTOCOLS.get(protocol, "?")


def mask(service: Service) -> str:
    """Return the granularity of persistence; empty if each client counts alone."""
    if service.family == INET:
        return "" if service.netmask == HOST_MASK else ".".join(map(str, service.netmask))
    return "" if service.netmask == NO_MASK6 else str(int.from_bytes(service.netmask, byteorder))


def flag_names(scheduler: str, flags: int) -> str:
    """Return the scheduler flags in *flags*, separated by commas."""
    own = scheduler if scheduler in {"sh", "mh"} else ""
    return ",".join(
        name for name, (owner, flag) in SCHED_FLAGS.items() if owner == own and flags & flag
    )
