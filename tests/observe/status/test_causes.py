"""Status and ``explain vs`` name why clients get no answer although real servers are up."""

import pytest
from msgspec.structs import replace
from support.observe.incidents import Incident, changed

from lvskeeper.cli.commands.explain import explanations
from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.health.spec import Phase
from lvskeeper.daemon.director import snapshot as director_snapshot
from lvskeeper.observe.status.explain import explain_server
from lvskeeper.observe.status.text import render_status, server_section
from lvskeeper.observe.views.director import CookiesView, TrafficView
from lvskeeper.observe.views.snapshot import Snapshot

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]

SITE = """\
virtual_server 192.0.2.1 PORT {
  protocol PROTOCOL
  lb_algo rr
  lb_kind NAT
  real_server FIRST 80 {
    uthreshold 10
    TCP_CHECK {
      retry 0
    }
  }
  real_server 198.51.100.2 80 {
    uthreshold 20
    TCP_CHECK {
      retry 0
    }
  }
}
"""
FIRST, SECOND = "198.51.100.1:80", "198.51.100.2:80"


def site(protocol: str = "TCP", first: str = "198.51.100.1", port: int = 80) -> Incident:
    """Return a director whose servers are up."""
    text = SITE.replace("PROTOCOL", protocol).replace("FIRST", first).replace("PORT", str(port))
    it = Incident(text, devices={"192.0.2.1": "eth0"})
    for server in (f"{first}:80", SECOND):
        it.probe(server, Phase.DONE)
    return it


def explanation(snapshot: Snapshot, now: float) -> tuple[str, str]:
    """Return what status and explain say."""
    (virtual,) = snapshot.director.virtual_servers
    (explained,) = explanations(snapshot, "vs", virtual.name, now)
    return render_status(snapshot, now), str(explained)


async def test_nothing_is_said_where_all_is_well() -> None:
    it = site()
    status, explained = explanation(await it.snapshot(), it.now)
    assert "PROBLEM" not in status
    assert "uthreshold" not in explained


async def test_checks_from_an_address_that_is_gone() -> None:
    it = site()
    reason = "this machine does not have the address 198.51.100.9 (bindto)"
    it.probe(FIRST, Phase.INTERNAL, reason)
    it.probe(SECOND, Phase.INTERNAL, reason)
    status, explained = explanation(await it.snapshot(), it.now)
    cause = f"2 checks cannot run, so the state may be outdated: {reason}"
    assert cause in status
    assert cause in explained


async def test_a_check_that_finds_out_nothing() -> None:
    it = site()
    it.probe(FIRST, Phase.SILENT, "neither the server nor its host answers")
    director = (await it.snapshot()).director
    assert director is not None
    (virtual,) = director.virtual_servers
    explained = str(explain_server(virtual.servers[0], virtual))
    assert "keeps its state: neither the server nor its host answers" in explained


async def test_a_nat_server_at_a_loopback_address() -> None:
    it = site(first="127.0.0.1")
    for text in explanation(await it.snapshot(), it.now):
        assert "NAT cannot reach the loopback address 127.0.0.1:80" in text


async def test_all_servers_are_full() -> None:
    it = site()
    snapshot = await it.snapshot()
    assert snapshot.director is not None
    (virtual,) = snapshot.director.virtual_servers
    for second, full in ((19, False), (20, True)):
        traffic = (TrafficView(active=7, inactive=3), TrafficView(active=second))
        servers = tuple(
            replace(one, traffic=its) for one, its in zip(virtual.servers, traffic, strict=True)
        )
        director = replace(snapshot.director, virtual_servers=(replace(virtual, servers=servers),))
        for text in explanation(changed(snapshot, director=director), it.now):
            assert ("no real server accepts new connections: each has reached" in text) is full


@pytest.mark.parametrize(("protocol", "value", "sticks"), [
    ("UDP", 0, True), ("UDP", 1, False), ("UDP", None, False), ("TCP", 0, False),
])  # fmt: skip
async def test_udp_clients_of_a_dead_server(
    monkeypatch: pytest.MonkeyPatch, protocol: str, value: int | None, sticks: bool
) -> None:
    monkeypatch.setattr(director_snapshot, "read_number", lambda _: value)
    it = site(protocol)
    it.probe(FIRST, Phase.CONNECT, "connection refused")
    for text in explanation(await it.snapshot(), it.now):
        assert (f"UDP clients of {FIRST} stay on a server that is down" in text) is sticks


async def test_a_firewall_that_stops_clients() -> None:
    it = site()
    snapshot = await it.snapshot()
    assert snapshot.director is not None
    command = "iptables -I DOCKER-USER -i back -j ACCEPT"
    rule = BlockingRule(
        "Docker", "ip filter FORWARD", "policy drop", "drops the replies",
        ("tcp 192.0.2.1:80",), command,
    )  # fmt: skip
    director = replace(snapshot.director, blocking=(rule,))
    seen = changed(snapshot, director=director)
    status, explained = explanation(seen, it.now)
    chain = "`policy drop` of chain ip filter FORWARD (Docker)"
    sentence = f"{chain} drops the replies of tcp 192.0.2.1:80"
    for text in (status, explained):
        assert f"PROBLEM: a firewall stops clients: {sentence}\n" in text
        assert f"  -> run {command}\n" in text


async def test_status_and_explain_say_when_clients_are_reset() -> None:
    text = SITE.replace("PROTOCOL", "UDP\non_server_down reset 10").replace("PORT", "80")
    it = Incident(text.replace("FIRST", "198.51.100.1"))
    it.probe(FIRST, Phase.CONNECT, "connection refused")
    for seconds, row, reason in (
        (4, "are reset in 6.0 s", "are reset in 6.0 s"),
        (7, "reset", "were reset"),
    ):
        it.wait(seconds)
        snapshot = await it.snapshot()
        (virtual,) = snapshot.director.virtual_servers
        assert f"clients {row}" in str(server_section(snapshot, it.now).rows[0])
        assert f"its clients {reason}" in str(explain_server(virtual.servers[0], virtual))
        assert not virtual.sticks


async def test_status_and_explain_show_a_flood() -> None:
    it = site()
    snapshot = await it.snapshot()
    cookies = CookiesView(on=True, for_seconds=5, answered=1234, above=100, xdp=True)
    virtual = replace(snapshot.director.virtual_servers[0], cookies=cookies)
    director = replace(snapshot.director, virtual_servers=(virtual,))
    status, explained = explanation(changed(snapshot, director=director), it.now)
    assert "up, FLOOD" in status
    assert "SYN cookies for 5.0 s, because more than 100 SYNs a second arrive; XDP" in explained
