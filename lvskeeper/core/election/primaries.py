"""What a director with ``primary_only`` knows of the primaries, from its check and the adverts.

A master is a primary, and so is a director that is BACKUP.
"""

from collections.abc import Iterable

from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import FaultKind


def is_replica(members: Iterable[Instance]) -> bool:
    """Return whether the unit with *members* is in FAULT only because it is not the primary."""
    kinds = {fault.kind for member in members for fault in member.blocking}
    return kinds - {FaultKind.GROUP} == {FaultKind.NOT_PRIMARY}


def masterless_for(instance: Instance, now: float) -> float | None:
    """Return for how long *instance* has known in FAULT that no master advertises."""
    return now - instance.masterless_from if now > instance.masterless_from else None


def second_primary_for(instance: Instance, now: float) -> float | None:
    """Return for how long *instance* has been a primary that follows another one.

    In a switchover, the new primary may pass a moment before the old one fails. So that counts
    only once the old one has sent an advert a master-down time later.
    """
    if not instance.spec.primary_only or instance.master is None:
        return None
    is_lasting = instance.master.received > instance.since + instance.master_down
    return now - instance.since if is_lasting else None
