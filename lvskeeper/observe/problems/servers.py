"""Problems of real servers."""

from collections import Counter
from collections.abc import Iterable, Iterator

from lvskeeper.core.health.spec import Phase
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.observe.views.director import ServerView, VirtualView


def of_servers(virtuals: Iterable[VirtualView]) -> Iterator[Problem]:
    """Yield each real server that is down or a suspect, unless an order has taken it out."""
    failing = [
        (virtual, server)
        for virtual in virtuals
        for server in virtual.servers
        if (server.suspect or not server.up) and not server.is_taken_out
    ]
    # A server that fails in many services for one reason is one problem.
    services = Counter((server.name, _why(server)) for _, server in failing)
    for virtual, server in sorted(failing, key=lambda pair: pair[1].for_seconds):
        if not (number := services.pop((server.name, _why(server)), 0)):
            continue
        name, where = server.name, virtual.name + (f" and {number - 1} more" if number > 1 else "")
        if server.up and (view := server.redispatch):
            text = f"{name} is a suspect in {where}"
            yield Problem.of(Kind.SERVER_SUSPECT, name, text, view.failure, view.for_seconds)
        else:
            remedy = next((check.remedy for check in server.failing if check.remedy), "")
            steps = (
                check_advice(check.diagnosis, is_udp=virtual.is_udp) for check in server.failing
            )
            remedy = remedy or next(filter(None, steps), "")
            text = f"{name} is down in {where}"
            yield Problem.of(
                Kind.SERVER_DOWN,
                name,
                text,
                _why(server),
                server.for_seconds,
                remedy=remedy,
                outputs=tuple(check.output for check in server.failing if check.output),
            )


def _why(server: ServerView) -> str:
    if server.refused:
        return f"the kernel refuses: {server.refused}"
    return "; ".join(
        f"{check.name} {'cannot run' if check.phase == Phase.INTERNAL.value else 'fails'}: "
        f"{check.cause or check.reason or 'no result'}"
        for check in server.failing
    )
