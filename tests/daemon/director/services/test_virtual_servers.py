"""The events while virtual servers pass from one configuration to the next."""

from pathlib import Path

import pytest
from support.ipvs.fake_ipvs import FakeIpvs

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.kernel.ipvs.client import IpvsClient
lazy from lvskeeper.observe.events.event import Event

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock,
]


def spec_of(folder: Path, router_id: str, check: str) -> DirectorSpec:
    file = folder / "site.conf"
    file.write_text(
        f"global_defs {{\n  router_id {router_id}\n}}\n"
        "virtual_server 198.51.100.1 80 {\n  protocol TCP\n  lb_algo rr\n  lb_kind NAT\n  alpha\n"
        f'  real_server 127.0.0.1 8091 {{\n    notify_up "{folder}/script" root\n    {check}\n'
        "  }\n}\n"
    )
    return read_director(load_file(str(file)).spec)


async def test_scripts_of_a_reload_get_the_router_id_of_that_reload(tmp_path: Path) -> None:
    script, log = tmp_path / "script", tmp_path / "log"
    script.write_text(f'#!/bin/sh\necho "$LVSKEEPER_EVENT $LVSKEEPER_ROUTER_ID" >>{log}\n')
    script.chmod(0o755)
    events: list[Event] = []
    kernel = FakeIpvs(MAINLINE)
    client = IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls)
    client.open()
    table = IpvsTable(client, events.append)
    announcer = DirectorNotifier(events.append, lambda _mail: None)
    virtual_servers = VirtualServers(events.append, announcer)
    await virtual_servers.adopt(spec_of(tmp_path, "d1", "TCP_CHECK {\n    }"), table, {})
    await virtual_servers.adopt(spec_of(tmp_path, "d2", ""), table, {})
    await announcer.close(10)
    assert log.read_text() == "up d2\n"


async def test_what_a_reload_leaves_alone_keeps_its_health_itself(tmp_path: Path) -> None:
    events: list[Event] = []
    kernel = FakeIpvs(MAINLINE)
    client = IpvsClient(kernel.socket, load=lambda: None, sysctls=kernel.sysctls)
    client.open()
    table = IpvsTable(client, events.append)
    announcer = DirectorNotifier(events.append, lambda _: None)
    virtual_servers = VirtualServers(events.append, announcer)
    await virtual_servers.adopt(spec_of(tmp_path, "d1", "TCP_CHECK {\n    }"), table, {})
    (before,) = virtual_servers.pools.values()
    await virtual_servers.adopt(spec_of(tmp_path, "d2", "TCP_CHECK {\n    }"), table, {})
    assert list(virtual_servers.pools.values()) == [before]
    await virtual_servers.adopt(spec_of(tmp_path, "d2", "TCP_CHECK {\n retry 9\n    }"), table, {})
    assert list(virtual_servers.pools.values()) != [before]
    await announcer.close(10)
