"""The virtual servers that the last load in the same process accepted without a finding.

A reload reads, validates and checks only the others: blocks with changed words, and blocks with a
finding, because its place in the file may have changed.
"""

from typing import final

from msgspec import Struct

from lvskeeper.config.model.config import VirtualServer

type Words = tuple[object, ...]
"""All words of a block, and how they were read."""


@final
class LastLoad(Struct):
    """The results that a load caches for the next load."""

    servers: dict[Words, VirtualServer] = {}
    """Virtual servers that were read without a finding, by the words of their blocks."""
    approved: dict[int, VirtualServer] = {}
    """Virtual servers without lint findings, by their ``id()``."""
    context: object = None
    """What these rules depend on besides the virtual server."""
