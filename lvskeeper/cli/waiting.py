"""Waits for a state of the daemon, such as a real server that is back."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final

from lvskeeper.cli.client import Client
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.views.director import ServerView
from lvskeeper.observe.views.nodes import ClusterView

POLL_INTERVAL: Final = 0.5
TRANSIENT_ERRORS: Final = frozenset(
    {ExitStatus.NO_DAEMON, ExitStatus.TIMED_OUT, ExitStatus.PERMISSION}
)
"""Errors during a start: until the file is loaded, only the daemon's user may connect."""


def wait_until_none(obstacles: Callable[[], Iterable[str]], until: float) -> list[str]:
    """Return the *obstacles* as soon as there are none, or at the monotonic time *until*."""
    while True:
        began = time.monotonic()
        try:
            if not (found := [*obstacles()]) or began >= until:
                return found
        except OperatorError as error:
            if error.status not in TRANSIENT_ERRORS or began >= until:
                raise
        time.sleep(max(POLL_INTERVAL, time.monotonic() - began))  # a large status costs time


def unhealthy(
    client: Client, subjects: Collection[tuple[str, str]], since: float, *, shared: bool
) -> Iterator[str]:
    """Yield which real servers have passed no check after *since*, or are down on a peer."""
    waited = time.monotonic() - since
    for virtual, server in _servers(client, subjects):
        if server.refused or server.suspect:
            yield f"{server.name} of {virtual}: {server.refused or 'it is a suspect'}"
        for check in server.checks:
            if not check.up or check.ok is False:
                yield f"{server.name} of {virtual}: {check.name} fails: {check.detail}"
            # Files and BFD sessions give a result only when it changes.
            elif (check.age or 0.0) > waited and waited < 2 * check.every:
                yield f"{server.name} of {virtual}: {check.name} has not run again yet"
    for node, health in client.get("/cluster", ClusterView).directors.items() if shared else ():
        for virtual, name in subjects:
            if (service := health.virtual_servers.get(virtual)) and not service.servers.get(
                name, True
            ):
                yield f"{name} of {virtual} is down on {node}"


def without_clients(client: Client, subjects: Collection[tuple[str, str]]) -> Iterator[str]:
    """Yield which real servers get no new clients, although the file wants that."""
    for virtual, server in _servers(client, subjects):
        if not (server.serving or server.backup) and server.configured:
            yield f"{server.name} of {virtual} gets no clients"


def _servers(
    client: Client, subjects: Collection[tuple[str, str]]
) -> Iterator[tuple[str, ServerView]]:
    if (director := client.snapshot().director) is None:
        raise OperatorError("the IPVS process does not answer", status=ExitStatus.TIMED_OUT)
    for virtual in director.virtual_servers:
        for server in virtual.servers:
            if (virtual.name, server.name) in subjects:
                yield virtual.name, server
