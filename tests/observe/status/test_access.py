"""Status, ``explain vs`` and the metrics show what the access rules refuse."""

import pytest
from msgspec.structs import replace
from support.observe.incidents import Incident, changed

from lvskeeper.observe.metrics.exposition import expose
from lvskeeper.observe.metrics.metric import Facts
from lvskeeper.observe.status.explain import explain_virtual
from lvskeeper.observe.status.text import render_status
from lvskeeper.observe.views.access import AccessView, DenialView, RefusedView

pytestmark = pytest.mark.integration

NAME = "tcp 192.0.2.1:80"
SITE = "virtual_server 192.0.2.1 80 {\nprotocol TCP\nreal_server 198.51.100.1 80 {\n}\n}\n"
REFUSED = RefusedView(
    NAME, "deny bad, client_rate 50/s", {"deny": 2, "client_rate": 900, "command": 0},
    {"203.0.113.7": 900, "203.0.113.9": 2}, 3.0, 20.0,
)  # fmt: skip


@pytest.mark.asyncio
async def test_causes_and_the_busiest_addresses_are_shown():
    it = Incident(SITE)
    snapshot = await it.snapshot()
    denials = tuple(DenialView(f"10.0.0.{n}", 60, 3540, "root on lb1", "scans") for n in range(30))
    director = replace(snapshot.director, access=AccessView((REFUSED,), denials))
    snapshot = changed(snapshot, director=director)

    lines = [" ".join(line.split()) for line in render_status(snapshot, it.now).splitlines()]
    assert (
        f"{NAME} 902 3.0 s ago deny 2, client_rate 900 203.0.113.7 (900), 203.0.113.9 (2)" in lines
    )
    assert any(line.startswith("Denied clients, the last 20 of 30") for line in lines)
    assert "10.0.0.29 1 min 0 s in 59 min 0 s root on lb1 scans" in lines

    explained = str(explain_virtual(director.virtual_servers[0], director, None))
    assert "it has access rules: deny bad, client_rate 50/s" in explained
    assert (
        "902 packets (deny 2, client_rate 900), the last 3.0 s ago; most from 203.0.113.7"
        in explained
    )

    metrics = expose(Facts(snapshot, it.now)).decode()
    labels = f'virtual_server="{NAME}"'
    assert (
        f'lvskeeper_access_refused_packets_total{{cause="client_rate",{labels}}} 900.0' in metrics
    )
    assert (
        f'lvskeeper_access_busiest_client_packets{{client="203.0.113.7",{labels}}} 900.0' in metrics
    )
    assert "lvskeeper_access_denials 30.0" in metrics
