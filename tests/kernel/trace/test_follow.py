"""What is left on a kernel that shows neither packets nor rules: conntrack and IPVS."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.observe.tracing import connection

from lvskeeper.core.trace.connections import Connections
from lvskeeper.core.trace.findings import Cause, Explanation
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.trace import tracer as sources
from lvskeeper.kernel.trace.follow import follow
from lvskeeper.kernel.trace.tracer import Tracer
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import CLIENT4, VIPS4, Laboratory, Plan
from lvskeeper.units import Address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

RULES = """
table ip forwarding {
  chain pre { type nat hook prerouting priority -100; tcp dport 80 dnat to 10.1.1.2:8080; }
  chain post { type nat hook postrouting priority 90; ip daddr 10.1.1.2 snat to 10.0.0.10; }
}
"""


@pytest.fixture
def lab() -> Iterator[Laboratory]:
    with Laboratory(Plan(servers=1)) as made:
        made.director.run(["nft", "-f", "-"], input_text=RULES)
        yield made


@pytest.fixture(autouse=True)
def old_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_client: Address) -> None:
        raise OperatorError("the kernel is too old", status=ExitStatus.UNSUPPORTED)

    monkeypatch.setattr(sources, "PacketTrace", refuse)
    monkeypatch.setattr(sources, "RuleTrace", refuse)


def trace(lab: Laboratory) -> list[Explanation]:
    client = parse_address(CLIENT4)

    def work() -> list[Explanation]:
        with Tracer(client) as tracer:
            assert len(tracer.blind) == 2
            return list(follow(tracer, Connections(client), 6, 1, lambda *_: None))

    return inside(lab.director.name, work)


def test_a_silent_server(lab: Laboratory) -> None:
    lab.servers[0].run(
        ["nft", "table inet f { chain i { type filter hook input priority 0; policy drop; }; }"]
    )
    with connection(lab.client, VIPS4[0], 80):
        (found,) = trace(lab)
    assert found.cause is Cause.SILENT_SERVER
    assert "no reply of 10.1.1.2:8080 has arrived" in found.text


def test_a_connection_that_works(lab: Laboratory, tmp_path: Path) -> None:
    nginx_server(lab.servers[0], "rs1", 8080, tmp_path / "nginx")
    with connection(lab.client, VIPS4[0], 80):
        (found,) = trace(lab)
    assert found.cause is Cause.WORKS
    assert "10.1.1.2:8080 has answered, and the client went on" in found.text
