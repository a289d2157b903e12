"""The top of the status page: is everything served, who is master, and what fails since when."""

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple, final
from xml.etree.ElementTree import Element

from lvskeeper.observe.page.markup import state, tag
from lvskeeper.observe.status.causes import causes, late_checks
from lvskeeper.observe.status.handover_text import handover_lines
from lvskeeper.observe.status.state_age import virtual_age
from lvskeeper.observe.status.text import why_down, why_instance
from lvskeeper.observe.status.text_nodes import cluster_problems, difference_lines, node_text
from lvskeeper.observe.status.text_table import count, format_age, in_words
from lvskeeper.observe.views.director import IpvsProcessView, ServerView, VirtualView
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import InstanceView, RouterView
from lvskeeper.observe.views.snapshot import Snapshot

MAX_PROBLEMS: Final = 12

_NOT_UP: Final = {
    "down": "is down",
    "sorry": "has only its sorry server",
    "weak": "has lost its quorum",
}


@final
class ProblemLine(NamedTuple):
    """One line in the list of problems."""

    subject: str
    text: str
    lasted: float | None = None
    cause: str = ""
    remedy: str = ""
    """How to repair it, and on which machine."""


def is_served(virtual: VirtualView) -> bool:
    """Return whether real servers answer the clients of *virtual*."""
    return virtual.state in {"up", "weak"} and not virtual.silent


def verdict(snapshot: Snapshot) -> tuple[str, str]:
    """Return the state of all services in one line, and its color."""
    if snapshot.problems:
        return "A part of the daemon does not answer", "bad"
    virtuals = snapshot.director.virtual_servers if snapshot.director else ()
    servers = [server.up for virtual in virtuals for server in virtual.servers]
    lost = sum(not is_served(virtual) for virtual in virtuals)
    of_servers = f"{sum(servers)} of {count(len(servers), 'real server')} up"
    if lost:
        return f"{lost} of {count(len(virtuals), 'service')} not served; {of_servers}", "bad"
    found = sum(1 for _ in problem_lines(snapshot))
    parts = [f"{count(len(virtuals), 'service')} up; {of_servers}"] if virtuals else []
    parts.append(count(found, "problem") if found else "no problem")
    text = "; ".join(parts)
    text = text[:1].upper() + text[1:]
    if snapshot.mismatches:
        return text, "bad"
    return text, "warn" if found else "good"


def directors(snapshot: Snapshot) -> Element:
    """Return this director and the others that it knows, with their roles."""
    instances = snapshot.router.instances if snapshot.router else ()
    roles: dict[str, list[InstanceView]] = {}
    masters: dict[str, list[InstanceView]] = {}
    for instance in instances:
        roles.setdefault(instance.state, []).append(instance)
        if instance.master:
            masters.setdefault(instance.master, []).append(instance)
    own = [_role(name, group, since=True) for name, group in roles.items()]
    alone = "role unknown" if snapshot.problem_of("router") else "no VRRP"
    cluster = snapshot.cluster or ClusterSummary({}, ())
    nodes = {node.name: [tag("p", node_text(node))] for node in cluster.nodes}
    own += (tag("p", line) for line in handover_lines(instances))
    own = [*(own or [tag("p", alone)]), *nodes.get(cluster.own, ())]
    cards = [_card(f"{cluster.own or snapshot.daemon.host} (this director)", own)]
    cards += (_card(name, [_role("MASTER", group)]) for name, group in masters.items())
    for name, answers in cluster.answers.items():
        heading = tag("p", state("up" if answers else "SILENT"), " in the cluster")
        cards.append(_card(name, [heading, *nodes.get(name, ())]))
    if differences := [tag("p", line) for line in difference_lines(cluster)]:
        cards.append(_card("Differences", differences))
    return tag("ul", *cards, kind="directors", aria_label="Directors")


def _card(name: str, lines: list[Element]) -> Element:
    return tag("li", tag("b", name), *lines)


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


def problems(snapshot: Snapshot) -> Element:
    """Return the list of problems, the worst first."""
    found = problem_lines(snapshot)
    items = [_item(problem) for problem in islice(found, MAX_PROBLEMS)]
    if more := sum(1 for _ in found):
        items.append(tag("li", f"and {more} more: see the services below"))
    listed = [tag("h2", "Problems"), tag("ul", *items)] if items else []
    return tag("section", *listed, id="problems")


def _item(problem: ProblemLine) -> Element:
    """Return what is wrong and since when, then its cause, then its remedy."""
    lasted = None if problem.lasted is None else tag("small", f" for {format_age(problem.lasted)}")
    lines = (_with_code(text) for text in (problem.cause, problem.remedy) if text)
    return tag("li", tag("b", problem.subject), f" {problem.text}", lasted, *lines)


def _with_code(text: str) -> Element:
    parts = enumerate(text.split("`"))
    return tag("p", *(tag("code", part) if number % 2 else part for number, part in parts))


def problem_lines(snapshot: Snapshot) -> Iterator[ProblemLine]:
    """Yield all that is wrong."""
    yield from (ProblemLine("daemon:", problem.message) for problem in snapshot.problems)
    here = f"On {snapshot.daemon.host}"
    yield from _of_kernel(snapshot, here)
    if snapshot.router:
        yield from _of_router(snapshot.router)
    if snapshot.director:
        yield from _of_ipvs_process(snapshot.director)
    if snapshot.bfd:
        for session in snapshot.bfd.sessions:
            if session.purpose == "configured" and session.state != "UP":
                name = f"BFD session {session.name}"
                yield ProblemLine(name, "is down", session.for_seconds, session.reason)
    for refusal in snapshot.refusals:
        yield ProblemLine(
            refusal.heading, refusal.text, remedy=refusal.hint and f"{here}: {refusal.hint}"
        )
    for text in cluster_problems(snapshot.cluster):
        yield ProblemLine("cluster:", text)
    if snapshot.web_problem:
        yield ProblemLine("web_listen:", snapshot.web_problem)
    daemon = snapshot.daemon
    if daemon.reload_result not in {"", "applied"}:
        yield ProblemLine("last reload:", daemon.last_reload, daemon.reload_age)


def _of_kernel(snapshot: Snapshot, here: str) -> Iterator[ProblemLine]:
    blocking = snapshot.director.blocking if snapshot.director else ()
    rules = {rule.problem: rule for rule in blocking}
    for text in snapshot.mismatches:
        if rule := rules.get(text):
            yield ProblemLine(
                "A firewall", "stops clients", None, str(rule), f"{here}, {rule.advice}"
            )
        else:
            yield ProblemLine("kernel:", text)


def _of_router(router: RouterView) -> Iterator[ProblemLine]:
    for instance in router.instances:
        if instance.faults or instance.impairments or instance.contention:
            lasted = instance.contention_for if instance.contention else instance.for_seconds
            yield ProblemLine(
                instance.name,
                "has two masters" if instance.contention else f"is {instance.state}",
                lasted,
                why_instance(instance),
            )


def _suspects(virtual: VirtualView) -> Iterator[ProblemLine]:
    for server in virtual.servers:
        if server.suspect and (view := server.redispatch):
            what = f"is a suspect in {virtual.name}"
            yield ProblemLine(server.name, what, view.for_seconds, view.failure)


def _of_ipvs_process(director: IpvsProcessView) -> Iterator[ProblemLine]:
    virtuals = director.virtual_servers
    for virtual in virtuals:
        if virtual.state != "up":
            yield ProblemLine(virtual.name, _NOT_UP[virtual.state], virtual_age(virtual))
        if virtual.flooded and (cookies := virtual.cookies):
            cause = f"More than {cookies.above} SYNs arrive a second, so all clients get cookies."
            yield ProblemLine(virtual.name, "is in a SYN flood", cookies.for_seconds, cause)
        yield from (ProblemLine(f"{virtual.name}:", cause) for cause in causes(virtual))
        yield from _suspects(virtual)
    down = [
        (virtual, server) for virtual in virtuals for server in virtual.servers if not server.up
    ]
    # A server that fails in many services for one reason is one problem.
    services = Counter((server.name, why_down(server)) for _, server in down)
    for virtual, server in sorted(down, key=lambda pair: pair[1].for_seconds):
        if number := services.pop((server.name, why_down(server)), 0):
            where = virtual.name + (f" and {number - 1} more" if number > 1 else "")
            yield ProblemLine(server.name, f"is down in {where}", server.for_seconds, *_why(server))
    yield from (ProblemLine("checks", text) for text in late_checks(director))
    for pool in director.pools:
        if pool.state != "roomy":
            yield ProblemLine(
                f"local addresses {pool.name}", f"are {pool.state} toward {pool.place}"
            )
    if director.state_sync is not None and director.state_sync.keeps is False:
        yield ProblemLine(
            "a fail-over would cut connections:", "; ".join(director.state_sync.doubts)
        )


def _why(server: ServerView) -> tuple[str, str]:
    """Return the cause and the remedy for a server that is down."""
    if server.refused:
        return why_down(server), ""
    failing = list(server.failing)
    reasons = (
        f"{check.name} fails: {check.cause or check.reason or 'no result'}" for check in failing
    )
    return "; ".join(reasons), next((check.remedy for check in failing if check.remedy), "")
