"""What VRRP says about this director, and when that has changed."""

from math import inf
from typing import final

import msgspec


@final
class SyncRole(msgspec.Struct, frozen=True, tag=True):
    """Router to supervisor to IPVS process: the instances of which it is master."""

    master: bool
    """Whether it is master of the instance that the sync follows."""
    others: bool = False
    """Whether this router is master of another instance."""
    alone: bool = False
    """Whether it is master of all instances, so that no peer serves a connection."""
    masters: int = 0
    """The number of instances of which it is master."""

    @property
    def serves(self) -> bool:
        """Whether it is master of any instance."""
        return self.master or self.others

    def has_lost(self, before: SyncRole) -> bool:
        """Return whether the peer may now serve connections that this director has served."""
        has_fewer = self.masters < before.masters
        has_lost_followed = before.master and not self.master
        has_lost_others = before.others and not self.others
        return has_fewer or has_lost_followed or has_lost_others


@final
class Role:
    """The one record of the role. A node of a cluster never gets a message."""

    def __init__(self) -> None:
        self.vrrp, self.is_known = SyncRole(master=False), False
        self.since = -inf
        """When ``master`` or ``others`` has changed."""
        self.changed_at = self.gained_at = self.lost_at = -inf
        self.alone_since = inf

    def follow(self, new: SyncRole, now: float) -> bool:
        """Note a message; return whether it is the first, or changes ``master`` or ``others``."""
        old, is_first, self.vrrp, self.is_known = self.vrrp, not self.is_known, new, True
        has_turned = (new.master, new.others) != (old.master, old.others)
        self.since = now if has_turned and not is_first else self.since
        self.changed_at = now if is_first or new != old else self.changed_at
        self.gained_at = now if new.masters > old.masters else self.gained_at
        self.lost_at = now if new.has_lost(old) else self.lost_at
        self.alone_since = min(self.alone_since, now) if new.alone else inf
        return is_first or has_turned
