"""Watches a client's connections until their explanations are settled."""

import time
from collections.abc import Callable, Iterator
from typing import Final

from lvskeeper.core.trace.connections import Connection, Connections
from lvskeeper.core.trace.explain import SILENCE_TIMEOUT, VERDICT_DELAY, explain, is_settled
from lvskeeper.core.trace.findings import Explanation
from lvskeeper.core.trace.path import Path
from lvskeeper.core.trace.steps import Machine, Step
from lvskeeper.kernel.trace.tracer import Tracer

POLL_INTERVAL: Final = 0.25
"""Seconds between two polls of the connections."""
PROGRESS_INTERVAL: Final = 5.0
"""Seconds between two reports of progress."""


def follow(
    tracer: Tracer,
    connections: Connections,
    seconds: float,
    count: int,
    report: Callable[[float, int], None],
) -> Iterator[Explanation]:
    """Yield the explanation of each connection once it is settled, *count* at most.

    After *seconds*, yield what is known about the others. Every few seconds, *report* gets the
    time that is left and the number of connections so far.
    """
    began = time.monotonic()
    reported, looked, explained = began, began, set[int]()
    machine = Machine()
    while (now := time.monotonic()) < began + seconds and len(explained) < count:
        for news in tracer.read(POLL_INTERVAL):
            if isinstance(news, Step):
                connections.add(news)
            else:
                connections.add_verdict(news)
        paths = (Path(connection) for connection in connections if id(connection) not in explained)
        tracer.servers.watch(path.server.address for path in paths if path.server and path.waits)
        if not tracer.sees_packets and now - looked >= SILENCE_TIMEOUT:
            looked, machine = now, tracer.complete(connections)
        settled = [
            connection
            for connection in connections
            if id(connection) not in explained
            and connection.complete
            and _is_settled(connection, machine)
        ]
        if settled:
            # The tables of IPVS may be long, so they are read only now.
            machine = tracer.complete(connections)
            tracer.begin()
            reported = now
        for connection in settled[: count - len(explained)]:
            explained.add(id(connection))
            yield explain(connection, machine)
        if now - reported >= PROGRESS_INTERVAL:
            reported = now
            report(began + seconds - now, len(list(connections)))
    if len(explained) < count:
        machine = tracer.complete(connections)
        rest = [connection for connection in connections if id(connection) not in explained]
        # Connections that were open before the trace are explained only if there are no others.
        complete = [connection for connection in rest if connection.complete] or (
            [] if explained else rest
        )
        yield from (
            explain(connection, machine) for connection in complete[: count - len(explained)]
        )


def _is_settled(connection: Connection, machine: Machine) -> bool:
    now = time.monotonic()
    if now - connection.last < VERDICT_DELAY and now - connection.began < SILENCE_TIMEOUT:
        return False
    return is_settled(connection, explain(connection, machine), now)
