"""The other directors: their roles, and whether they could take over now."""

from collections.abc import Iterator
from typing import Final, NamedTuple, final

from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.nodes import NodeInstance
from lvskeeper.observe.views.router import REPLICA
from lvskeeper.observe.views.snapshot import Snapshot

NOT_JOINED: Final = (
    "not joined, so whether a backup could take over is unknown (`lvskeeper pair --help`)"
)


@final
class PeerRole(NamedTuple):
    """The same state of a peer in some instances of this director."""

    peer: str
    state: str
    """Empty if it lacks the instances."""
    obstacle: str
    """Why it could not serve their clients."""
    remark: str
    instances: tuple[str, ...]

    @property
    def detail(self) -> str:
        """What follows the state in a line."""
        names = in_words(self.instances)
        if not self.state:
            return f"cannot take over {names}: {self.obstacle}"
        word = "of" if self.state in {"MASTER", "BACKUP", REPLICA} else "in"
        return "; ".join(filter(None, (f"{word} {names}", self.remark)))

    def __str__(self) -> str:
        return " ".join(filter(None, (f"peer {self.peer}:", self.state, self.detail)))


def peer_roles(snapshot: Snapshot) -> list[PeerRole]:
    """Return what the joined peers have answered, or else what adverts show."""
    found: dict[tuple[str, str, str, str], list[str]] = {}
    cluster = snapshot.cluster
    nodes = [node for node in cluster.nodes if node.name != cluster.own] if cluster else []
    reports = {node.name: node.instances for node in nodes if node.instances is not None}
    for instance in snapshot.router.instances if snapshot.router else ():
        name = instance.name
        roles = [(peer, *_role(has[name])) for peer, has in reports.items() if name in has]
        masters = (
            [instance.master] if instance.master else [p.address for p in instance.advertising]
        )
        if not roles and masters and (instance.contention or not instance.held):
            roles = [(address, "MASTER", "", "") for address in masters]
        elif not roles and cluster and len(reports) == len(cluster.answers):
            lacks = "it has no instance with the same virtual_router_id and addresses"
            roles = [(peer, "", lacks, "") for peer in reports]
        for role in roles:
            found.setdefault(role, []).append(name)
    return [PeerRole(*role, tuple(names)) for role, names in found.items()]


def _role(instance: NodeInstance) -> tuple[str, str, str]:
    """Return the state, the obstacle and the remark."""
    state = instance.role
    failed = [f"{name} fails" for name in instance.failures]
    if instance.lacks and not (failed or instance.faults):
        obstacle = f"its file lacks {in_words(instance.lacks)}"
        return state, obstacle, obstacle
    if obstacle := "; ".join((*instance.faults, *failed)):
        verdict = {
            "FAULT": "cannot take over",
            "MASTER": "is not healthy",
            REPLICA: "is not healthy",
        }
        return state, obstacle, f"{verdict.get(state, 'is only the last resort')}: {obstacle}"
    return state, "", _remark_on_healthy(instance)


def _remark_on_healthy(instance: NodeInstance) -> str:
    if instance.is_replica:
        return "takes over when its database is promoted"
    if instance.state != "BACKUP":
        return "is starting or stopping" if instance.state == "INIT" else ""
    if instance.second_primary_for is not None:
        return "is a second primary"
    waits = "it is handed over" if instance.handed_over else instance.waits
    if waits:
        return f"takes over only if the master fails, because {waits}"
    return "could take over"


def unknown_backups(snapshot: Snapshot) -> bool:
    """Return whether this director is a master that cannot ask its backups."""
    instances = snapshot.router.instances if snapshot.router else ()
    return snapshot.cluster is None and any(instance.held for instance in instances)


def peer_lines(snapshot: Snapshot) -> Iterator[str]:
    """Yield a line for each role that is no problem, and what this director cannot know."""
    yield from (str(role) for role in peer_roles(snapshot) if not role.obstacle)
    if unknown_backups(snapshot):
        yield f"peers: {NOT_JOINED}"
