"""Problems with the other directors."""

from collections.abc import Iterable, Iterator

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.peers import peer_roles
from lvskeeper.observe.status.text_nodes import describe
from lvskeeper.observe.views.snapshot import Snapshot


def of_peers(snapshot: Snapshot, blocking: Iterable[BlockingRule]) -> Iterator[Problem]:
    """Yield the peers that are silent, differ or are unfit, and the rules *blocking* them."""
    if cluster := snapshot.cluster:
        for name, answers in cluster.answers.items():
            if not answers:
                yield Problem.of(Kind.PEER_SILENT, name, f"no answer from {name}")
        for difference in cluster.differences:
            yield Problem.of(Kind.NODES_DIFFER, difference.names, describe(difference))
    instances = snapshot.router.instances if snapshot.router else ()
    for rule in blocking:
        names = (
            found.name for found in instances if (found.interface, found.family) == rule.adverts_of
        )
        yield Problem.of(
            Kind.PEER_FIREWALL,
            rule.chain,
            "a firewall stops the other directors",
            str(rule),
            remedy=rule.advice,
            command=rule.command,
            affects=tuple(names),
        )
    for role in peer_roles(snapshot):
        if role.obstacle:
            remedy = "" if role.state else "Give all directors the same instances, and reload."
            yield Problem.of(
                Kind.PEER_UNFIT, role.peer, str(role), remedy=remedy, affects=role.instances
            )
