"""A director with many services and an hour of traffic, for the status page."""

import math
import time

from msgspec.structs import replace
from support.observe.incidents import SITE, Incident, with_kernel

from lvskeeper.core.health.spec import Phase
from lvskeeper.daemon.ipc.requests import RequestError
from lvskeeper.observe.page.history import HOUR, History, Reading
from lvskeeper.observe.views.director import TrafficView

DOWN = "198.51.100.2:8080"
LONG = "2001:db8:1234:5678:9abc:def0:1234"
DROPPED = 40
"""Samples since the traffic of the first service fell."""


def service(number: int) -> str:
    six = number % 4 == 2
    vip = f"{LONG}:10 {443 + number}" if six else f"192.0.2.100 {80 + number}"
    network = f"{LONG}:{number}" if six else f"198.51.{100 + number % 100}.{number // 100 or ''}"
    check = "TCP_CHECK {\nretry 0\n}"
    servers = "".join(f"real_server {network}{last} 8080 {{\n{check}\n}}\n" for last in (1, 2, 3))
    return f"virtual_server {vip} {{\nprotocol TCP\nlb_kind NAT\n{servers}}}\n"


class BusySite:
    """Answers as a daemon does, until it is *dead*. Make it in a running loop."""

    def __init__(self, services: int, name: str = "web") -> None:
        self.dead = False
        vrrp = SITE.partition("virtual_server")[0].replace("one", f'"{name}"')
        self.incident = Incident(vrrp + "".join(map(service, range(services))))
        self.incident.script("chk", well=True)
        self.incident.wait(3600)
        self.history = History()
        names = [one.spec.name for one in self.incident.virtual_servers][:60]
        totals = dict.fromkeys(names, 0.0)
        for step in range(HOUR.slots, -1, -1):
            readings = {}
            for number, one in enumerate(names):
                load = 3 + math.sin(step / 9 + number)
                load /= 8 if step < DROPPED and not number else 1
                total = totals[one] = totals[one] + load * HOUR.step
                readings[one] = Reading(int(load * 90), int(total * 20), int(total * 9e5))
            self.history.add(readings, self.incident.now - step * HOUR.step)

    def fail(self) -> None:
        self.incident.probe(DOWN, Phase.CONNECT, "connection refused")

    async def look(self, _question):
        if self.dead:
            raise RequestError("unavailable", "the daemon is about to stop")
        seen = await self.incident.snapshot()
        counted = TrafficView(20, 3, connection_rate=4, byte_rate_in=9502, byte_rate_out=188_419)
        traffic = {
            one.name: {server.name: counted for server in one.servers if server.up}
            for one in seen.director.virtual_servers
        }
        held = dict.fromkeys(("192.0.2.100", "192.0.2.101", f"{LONG}:10"), "eth0")
        seen = with_kernel(seen, held, traffic)
        return replace(seen, daemon=replace(seen.daemon, time=time.time()))
