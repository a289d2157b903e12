"""The top of the status page: is everything served, who is master, and what fails since when."""

from collections.abc import Sequence
from xml.etree.ElementTree import Element

from lvskeeper.observe.page.markup import state, tag
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.status.handover_text import handover_lines
from lvskeeper.observe.status.peers import NOT_JOINED, peer_roles, unknown_backups
from lvskeeper.observe.status.problem_text import MAX_PROBLEMS
from lvskeeper.observe.status.text_nodes import difference_lines, node_text
from lvskeeper.observe.status.text_table import format_age, in_words
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.observe.views.snapshot import Snapshot


def directors(snapshot: Snapshot) -> Element:
    """Return this director and the others that it knows, with their roles."""
    instances = snapshot.router.instances if snapshot.router else ()
    roles: dict[str, list[InstanceView]] = {}
    for instance in instances:
        roles.setdefault(instance.role, []).append(instance)
    own = [_role(name, group, since=True) for name, group in roles.items()]
    alone = "role unknown" if snapshot.problem_of("router") else "no VRRP"
    cluster = snapshot.cluster or ClusterSummary({}, ())
    nodes = {node.name: [tag("p", node_text(node))] for node in cluster.nodes}
    own += (tag("p", line) for line in handover_lines(instances))
    own = [*(own or [tag("p", alone)]), *nodes.get(cluster.own, ())]
    cards = [_card(f"{cluster.own or snapshot.daemon.host} (this director)", own)]
    peers: dict[str, list[Element]] = {}
    for role in peer_roles(snapshot):
        line = tag("p", state(role.state) if role.state else None, f" {role.detail}")
        if role.state == "MASTER" and not role.remark:
            line = _role(role.state, [found for found in instances if found.name in role.instances])
        peers.setdefault(role.peer, []).append(line)
    for name, answers in cluster.answers.items():
        if answers and instances:
            peers.setdefault(name, [tag("p", "answers, but reports no role")])
        peers.setdefault(name, [tag("p", state("up" if answers else "SILENT"), " in the cluster")])
    cards += (_card(name, [*lines, *nodes.get(name, ())]) for name, lines in peers.items())
    if unknown_backups(snapshot):
        cards.append(_card("Peers", [_with_code(NOT_JOINED)]))
    if differences := [tag("p", line) for line in difference_lines(cluster)]:
        cards.append(_card("Differences", differences))
    return tag("ul", *cards, kind="directors", aria_label="Directors")


def _card(name: str, lines: list[Element]) -> Element:
    return tag("li", tag("strong", name), *lines)


def _role(role: str, instances: list[InstanceView], *, since: bool = False) -> Element:
    text = f" of {in_words([instance.name for instance in instances])}"
    if since and (
        ages := [instance.for_seconds for instance in instances if instance.for_seconds is not None]
    ):
        text += f" for {format_age(min(ages))}"
    addresses = [address for instance in instances for address in instance.addresses]
    if role == "MASTER" and addresses:
        text += f": serves {in_words(addresses, shown=2)}"
    return tag("p", state(role), text)


def problem_section(problems: Sequence[Problem], host: str) -> Element:
    """Return the list of the problems on the director *host*."""
    items = [_item(problem) for problem in problems[:MAX_PROBLEMS]]
    if (more := len(problems) - MAX_PROBLEMS) > 0:
        items.append(tag("li", f"and {more} more: see the services below"))
    listed = [tag("h2", f"Problems on {host}"), tag("ul", *items)] if items else []
    return tag("section", *listed, id="problems")


def _item(problem: Problem) -> Element:
    """Return what is wrong and since when, then its cause, its cost and the next step."""
    lasted = None if problem.lasted is None else tag("small", f" for {format_age(problem.lasted)}")
    lines = (problem.cause, problem.effect, f"Next step: {problem.remedy}")
    return tag(
        "li", tag("strong", problem.text), lasted, *(_with_code(text) for text in lines if text)
    )


def _with_code(text: str) -> Element:
    parts = enumerate(text.split("`"))
    return tag("p", *(tag("code", part) if number % 2 else part for number, part in parts))
