"""The effects that BFD sessions return for their caller to apply.

``key`` is the discriminator of the session on this side.
"""

from typing import NamedTuple, final

from lvskeeper.core.bfd.packet import State


@final
class Send(NamedTuple):
    """Send *data* to the neighbour."""

    key: int
    data: bytes


@final
class Changed(NamedTuple):
    """The session has changed its state."""

    key: int
    old: State
    new: State
    reason: str
    """Why it is not up; empty if it is."""


@final
class Closed(NamedTuple):
    """The neighbour knows that the session has ended, or does not answer."""

    key: int


type Effect = Send | Changed | Closed
