"""``state_sync`` for a file with nothing but NAT: no other feature turns connection tracking on."""

import re
from pathlib import Path
from typing import Final

import pytest

from lvskeeper.cli.client import Client
from lvskeeper.lab.pair import VIP4, WEB
from lvskeeper.lab.synced import DOWNLOAD, SyncedPair, wait_until
from lvskeeper.lab.topology import local_addresses, real_server

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.timeout(600)]

CLIENTS: Final = "192.0.2.0/24"
KINDS: Final = ("chatty", "idle", "download")
SERVICES: Final = "".join(
    f"virtual_server {VIP4} {port} {{\n  lb_algo rr\n  lb_kind NAT\n  protocol TCP\n"
    f"  real_server {real_server(1)[0]} {real_port} {{\n    weight 1\n  }}\n}}\n"
    for port, real_port in ((80, WEB), (83, DOWNLOAD))
)


@pytest.mark.parametrize("delay", [0, 30])
def test_connections_through_nat_outlive_a_move_and_the_way_back(
    tmp_path: Path, delay: int
) -> None:
    def keeps(number: int) -> bool:
        director = Client(site.pair.daemons[number].run_dir).snapshot().director
        return bool(director and director.state_sync.keeps)

    with SyncedPair(tmp_path) as site:
        site.write(synced=True, copy_after=delay)
        for file in tmp_path.glob("director?.conf"):
            text = re.sub(r"  lvs_sync_daemon .*\n", "", file.read_text())
            file.write_text(text.partition("virtual_server")[0] + SERVICES)
        # An address that moves with the VIPs is the gateway of the real servers.
        site.pair.lab.router.ip(f"route add {CLIENTS} via {local_addresses()[0][0]}")
        site.pair.lab.servers[0].ip(f"route replace {CLIENTS} via 10.1.1.1")
        site.start()
        wait_until(lambda: keeps(1) and keeps(2), "both directors keep connections")
        with site.open_connections(KINDS, 3) as clients:
            for _ in range(2):
                wait_until(lambda: keeps(1) and keeps(2), "both directors keep connections")
                site.move()
                assert clients.survivors() == dict.fromkeys(KINDS, 3)
