"""Find the instances that have no master, from this director's view and its peers' reports."""

from typing import Final

from lvskeeper.core.vrrp.states import FaultKind
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import InstanceView

ELECTION_TIMEOUT: Final = 30.0
"""Seconds after its master-down time in which a backup may still be waiting for a good reason."""
_OF_TRACKERS: Final = frozenset(
    kind.name for kind in (FaultKind.SCRIPT, FaultKind.CHECK, FaultKind.PROCESS, FaultKind.FILE)
)
"""With any other fault, such as a link that is down, adverts may be lost."""


def masterless_for(instance: InstanceView) -> float | None:
    """Return for how long a backup has had no master, if that is longer than any election."""
    if instance.state != "BACKUP" or instance.for_seconds is None:
        return None
    seconds = min([instance.for_seconds, *(peer.age for peer in instance.peers)])
    return seconds if seconds > instance.master_down + ELECTION_TIMEOUT else None


def all_unfit_for(instance: InstanceView, cluster: ClusterSummary | None) -> float | None:
    """Return for how long no joined director has been able to be master of *instance*.

    A peer that lacks the instance may have the addresses, so it proves nothing. One that does not
    answer counts only if its adverts would arrive here.
    """
    if cluster is None or instance.advertising:
        return None
    own = instance.for_seconds if instance.state == "FAULT" else masterless_for(instance)
    reports = [node.instances or {} for node in cluster.nodes if node.name != cluster.own]
    peers = [has[instance.name] for has in reports if instance.name in has]
    faulty = [peer.for_seconds for peer in peers if peer.state == "FAULT"]
    silent = [*cluster.answers.values()].count(False)
    if own is None or not cluster.answers or len(faulty) + silent < len(cluster.answers):
        return None
    return None if silent and not _would_hear_master(instance, own) else min([own, *faulty])


def _would_hear_master(instance: InstanceView, unfit_for: float) -> bool:
    is_listening = instance.state == "FAULT" and {*instance.fault_kinds.values()} <= _OF_TRACKERS
    return is_listening and unfit_for > 2 * instance.master_down
