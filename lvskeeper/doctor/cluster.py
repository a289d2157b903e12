"""Whether the nodes of a cluster can query one another."""

import asyncio
import time
from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.control.node_credentials import NodeCredentials, expiry_problem
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.doctor.findings import Finding, Needs, ok, problem, warning
from lvskeeper.errors import OperatorError
from lvskeeper.observe.views.nodes import NodeAnswer
lazy from lvskeeper.daemon.control.node_client import NodeClient

DAY: Final = 86_400.0
EXPIRY_WARNING_DAYS: Final = 14.0
"""A warning appears this many days before this node's certificate expires."""


def nodes(needs: Needs) -> Iterator[Finding]:
    """Yield the state of this node's credentials, and whether each other node answers."""
    spec = needs.cluster
    if spec is None:
        return
    credentials = NodeCredentials(spec)
    try:
        own = credentials.refresh()
    except OperatorError as error:
        yield problem("cluster", error.message, f"({error.hint})")
        return
    left = None if own.expires is None else (own.expires - time.time()) / DAY
    if expired := expiry_problem(own, spec.certificate):
        yield problem("cluster", expired, "(renew the certificate)")
    elif left is not None and left < EXPIRY_WARNING_DAYS:
        text = f"the certificate {spec.certificate} expires in {left:.0f} days"
        yield warning("cluster", text, "(renew the certificate)")
    else:
        yield ok("cluster", "token, certificate and key can be used")
    for answer in asyncio.run(_query(spec, credentials)):
        if answer.view is None:
            text = f"{answer.name} at {answer.address} port {spec.port}: {answer.problem}"
            yield warning("cluster", text, f"(run lvskeeper doctor on {answer.name})")
        else:
            yield ok("cluster", f"{answer.name} answers")


async def _query(spec: ClusterSpec, credentials: NodeCredentials) -> list[NodeAnswer]:
    client = NodeClient(spec, credentials)
    try:
        others = [node for node in spec.nodes if node.name != spec.own]
        return await asyncio.gather(*map(client.query, others))
    finally:
        await client.close()
