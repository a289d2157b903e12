"""Explains in words why a neighbour took its session down."""

from typing import Final

from lvskeeper.core.bfd.packet import Diagnostic, Packet, State

NO_PACKET_YET: Final = "no packet received yet"
ONE_WAY: Final = "the neighbour has not yet received packets from here"
_CAUSES: Final = {
    Diagnostic.NONE: "the neighbour started the session again",
    Diagnostic.EXPIRED: "the neighbour received no packets from here",
    Diagnostic.ECHO_FAILED: "the neighbour received no echo packets from here",
    Diagnostic.NEIGHBOUR_DOWN: "the neighbour saw this side go down",
    Diagnostic.FORWARDING_RESET: "the neighbour reset its forwarding plane",
    Diagnostic.PATH_DOWN: "the neighbour reported a path that is down",
    Diagnostic.CONCATENATED_PATH_DOWN: "the neighbour reported a path behind it that is down",
    Diagnostic.ADMIN_DOWN: "the neighbour had ended the session",
    Diagnostic.REVERSE_PATH_DOWN: "the neighbour reported a reverse path that is down",
}


def describe_down(packet: Packet) -> str:
    """Return what the neighbour's *packet* in state DOWN or ADMIN_DOWN means."""
    if packet.state is State.ADMIN_DOWN:
        return "the neighbour ended the session"
    known = packet.diagnostic in _CAUSES
    return (
        _CAUSES[Diagnostic(packet.diagnostic)]
        if known
        else f"the neighbour reported diagnostic {packet.diagnostic}"
    )
