"""Problems with the choice of a master: none, two, or one that is unknown."""

from collections.abc import Iterator

from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.masterless import ELECTION_TIMEOUT, all_unfit_for, masterless_for
from lvskeeper.observe.status.primaries import has_joined_master, other_primaries
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import InstanceView


def of_rivals(instance: InstanceView) -> Iterator[Problem]:
    """Yield the problem of an instance whose addresses another machine has too."""
    name, who = instance.name, f"instance {instance.name}"
    if instance.contention:
        text = f"{who} has two masters"
        yield Problem.of(Kind.TWO_MASTERS, name, text, instance.contention, instance.contention_for)
    elif instance.claims:
        text = f"another machine answers for an address of {who}, and no advert of it arrives"
        yield Problem.of(Kind.ADDRESS_CLAIMED, name, text, in_words(instance.claims))


def of_election(instance: InstanceView, cluster: ClusterSummary | None) -> Iterator[Problem]:
    """Yield what is wrong with the election of *instance*."""
    name, who = instance.name, f"instance {instance.name}"
    if (lasted := instance.masterless_for) is not None:
        yield from _of_silence(instance, lasted, cluster)
    elif (lasted := all_unfit_for(instance, cluster)) is not None:
        yield Problem.of(Kind.NO_MASTER, name, f"no director is master of {who}", "", lasted)
    elif (lasted := masterless_for(instance)) is not None and not instance.lacks_adverts:
        text = f"{who} is BACKUP, but gets no adverts with virtual_router_id {instance.vrid}"
        yield Problem.of(Kind.MASTER_UNKNOWN, name, text, instance.moving, lasted)
    for other, lasted in other_primaries(instance, cluster):
        cause = f"its check passes here, but {other} has the addresses"
        if instance.held:
            cause = f"its check passes here and on {other}; this director has the addresses"
        yield Problem.of(Kind.TWO_PRIMARIES, name, f"{who} has two primaries", cause, lasted)
    if instance.held and any(peer.address == instance.source for peer in instance.advertising):
        text = f"{who} receives adverts from its own address {instance.source}"
        yield Problem.of(Kind.OWN_ADVERTS_ARRIVE, name, text)
    if instance.fast is False:
        text = f"BFD does not watch the master of {who}"
        yield Problem.of(Kind.FAST_FAILOVER_OFF, name, text)
    if (instance.base, instance.priority) == (OWNER, OWNER - 1) and not instance.terms:
        text = f"another router has priority {OWNER} in {who} too"
        remedy = f"Give one of the two a priority below {OWNER}: only one can own the addresses."
        yield Problem.of(Kind.FILE_MISTAKE, name, text, remedy=remedy)
    if instance.lacks:
        text = f"{who} lacks {in_words(instance.lacks)}, which its master has"
        yield Problem.of(Kind.ADDRESSES_DIFFER, name, text)


def _of_silence(
    instance: InstanceView, lasted: float, cluster: ClusterSummary | None
) -> Iterator[Problem]:
    """Yield the problem of an instance that is no primary, and receives no adverts."""
    name, who = instance.name, f"instance {instance.name}"
    if not has_joined_master(instance, cluster):
        cause = "its check does not pass here, and no master advertises"
        yield Problem.of(Kind.NO_PRIMARY, name, f"{who} finds no primary", cause, lasted)
    elif lasted > ELECTION_TIMEOUT:  # before that, the peer's report may be out of date
        text = f"{who} gets no adverts of its master"
        remedy = Kind.ADVERTS_MISSING.step
        yield Problem.of(Kind.MASTER_UNKNOWN, name, text, "", lasted, remedy=remedy)
