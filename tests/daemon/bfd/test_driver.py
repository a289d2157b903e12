"""What the driver reports to the other roles."""

import asyncio
import json
import subprocess

import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import empty_namespace
from support.waiting import until

from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.bfd import driver as driver_module
from lvskeeper.daemon.bfd.driver import BfdDriver
from lvskeeper.daemon.ipc.bfd import SessionStatus
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

ONE, TWO = map(parse_address, ("127.0.0.2", "127.0.0.3"))


def test_a_session_to_another_address_has_no_status_at_first(monkeypatch):
    monkeypatch.setattr(driver_module, "FIRST_RESULT_TIMEOUT", 0.0)
    reported = []

    async def main():
        driver = BfdDriver(lambda _: None, reported.append)
        spec = SessionSpec("gateway", ONE)
        driver.configure([spec])
        assert reported == [], "it gets time to come up"
        driver.upkeep()
        driver.upkeep()
        assert [one.status for one in reported] == [SessionStatus.DOWN]
        driver.configure([replace(spec, min_tx=0.5)])
        driver.upkeep()
        assert len(reported) == 1, "a new interval changes nothing"
        driver.configure([replace(spec, neighbour=TWO)])
        driver.upkeep()
        assert [one.status for one in reported] == [SessionStatus.DOWN] * 2
        driver.close()

    with empty_namespace():
        asyncio.run(main())


def test_a_failure_to_send_is_logged_once():
    events = []

    async def main():
        driver = BfdDriver(events.append, lambda _: None)
        driver.configure([SessionSpec("gateway", parse_address("192.0.2.9"))])
        for _ in range(3):
            driver.configure([SessionSpec("gateway", parse_address("192.0.2.9"), min_tx=0.1)])
            driver.configure([SessionSpec("gateway", parse_address("192.0.2.9"), min_tx=0.2)])
            driver.upkeep()
        driver.close()

    with empty_namespace():
        asyncio.run(main())
    assert [event.NAME for event in events] == ["bfd_send_failed"]
    assert events[0].hint == "There is no route to it."


def test_a_session_keeps_its_source_port_while_its_packets_are_dropped():
    events = []
    rules = """table ip test { set ports { type inet_service; flags dynamic; counter; }
        chain out { type filter hook output priority 0;
            udp dport 3784 add @ports { udp sport } drop; }; }"""

    def packets_by_port():
        listed = json.loads(subprocess.check_output(["nft", "-j", "list set ip test ports"]))
        elements = listed["nftables"][1]["set"].get("elem", [])
        return [element["elem"]["counter"]["packets"] for element in elements]

    async def main():
        driver = BfdDriver(events.append, lambda _: None)
        driver.configure([SessionSpec("gateway", ONE)])
        await until(lambda: driver.upkeep() or sum(packets_by_port()) > 1)
        driver.close()

    with empty_namespace():
        subprocess.run(["nft", rules], check=True)
        asyncio.run(main())
        assert len(packets_by_port()) == 1
    assert [event.NAME for event in events] == ["bfd_send_failed"]


def test_a_port_in_use_is_reported_with_its_likely_owner():
    events = []

    async def main():
        first = BfdDriver(lambda _: None, lambda _: None)
        second = BfdDriver(events.append, lambda _: None)
        for driver in (first, second):
            driver.configure([SessionSpec("gateway", ONE)])
        second.upkeep()
        assert not second.node.sessions["gateway"].received
        first.close()
        second.upkeep()
        second.configure([])
        second.close()

    with empty_namespace():
        asyncio.run(main())
    (event,) = events
    assert event.NAME == "bfd_socket_failed"
    assert "bfdd" in event.hint
