"""The configuration of the bfd role: plain data, without positions in the file."""

from typing import final

from msgspec import Struct, field

from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.specs.common import ProcessClass


@final
class BfdSpec(Struct, frozen=True):
    """The complete configuration of the bfd role.

    The role also runs without sessions of its own, for VRRP instances that watch their master.
    """

    sessions: tuple[SessionSpec, ...] = ()
    scheduling: ProcessClass = field(default_factory=ProcessClass)
