"""Servers without weight where a hash decides who serves, on a real kernel: no client is refused.

The kernel leaves such a server its part of the hash, and refuses who falls into it. Clients here
differ by their ports, which are hashed, too.
"""

from pathlib import Path

import pytest
from support.traffic.single_requests import ask

from lvskeeper.cli.client import Client
from lvskeeper.lab.clients.traffic import Traffic
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import BACK, VIPS4, Laboratory, Plan, real_server
from lvskeeper.observe.views.director import OverridesView

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.timeout(600)]

LIMIT = 120.0
SERVERS = (1, 2, 3)
CLIENTS = 24
DEAD = 9
"""Port of a real server at which nothing listens."""


def virtual(port: int, scheduler: str, *more: str, weight: int = 1, first: int = 8080) -> str:
    """Return a virtual server; *weight* and the port *first* belong to its first server."""
    servers = "".join(
        f"  real_server {real_server(number)[0]} {first if number == 1 else 8080} {{\n"
        f"    weight {weight if number == 1 else 1}\n"
        "    TCP_CHECK {\n      connect_timeout 1\n      retry 0\n    }\n  }\n"
        for number in SERVERS
    )
    options = "".join(f"  {line}\n" for line in more)
    return (
        f"virtual_server {VIPS4[0]} {port} {{\n  protocol TCP\n  lb_algo {scheduler}\n"
        f"  lb_kind FNAT\n  laddr_group_name lips\n  delay_loop 5\n{options}{servers}}}\n"
    )


POOL = f"local_address_group lips {{\n  10.0.0.10-13 {BACK}\n}}\n"
SORRY = f"sorry_server {real_server(3)[0]} {DEAD}"
CASES = {
    81: virtual(81, "sh", "sh-port", weight=0),
    82: virtual(82, "mh", "mh-port", weight=0),
    83: virtual(83, "dh", weight=0),
    84: virtual(84, "sh", "sh-port", "inhibit_on_failure", first=DEAD),
    85: virtual(85, "mh", "mh-port", "inhibit_on_failure", first=DEAD),
    86: virtual(86, "dh", "inhibit_on_failure", first=DEAD),
    87: virtual(87, "mh", "mh-port", "sorry_server_inhibit", SORRY),
}


def test_no_client_is_refused_for_a_server_without_weight(tmp_path: Path) -> None:
    file = tmp_path / "lvskeeper.conf"
    file.write_text(POOL + "".join(CASES.values()))
    with Laboratory(Plan(lips=False, forwarding=False)) as lab:
        for number, space in enumerate(lab.servers, 1):
            nginx_server(space, f"rs{number}", 8080, tmp_path / f"nginx{number}")
        with Daemon(lab.director, file, tmp_path / "run") as daemon:
            daemon.start()
            for port in (84, 85, 86):
                # Its server is down: another flag or scheduler spares the clients of that one
                daemon.wait_for("service_changed", timeout=LIMIT, service=f"tcp {VIPS4[0]}:{port}")
            refused = {}
            for port in CASES:
                for _ in range(CLIENTS):
                    try:
                        assert ask(lab.client, VIPS4[0], port).server in {"rs1", "rs2", "rs3"}
                    except OSError:
                        refused[port] = refused.get(port, 0) + 1
            assert refused == {}, lab.director.run(["ipvsadm", "-Ln"]).stdout


def test_no_client_is_refused_for_a_server_that_drains(tmp_path: Path) -> None:
    file, run_dir = tmp_path / "lvskeeper.conf", tmp_path / "run"
    file.write_text(POOL + virtual(80, "sh", "sh-port"))
    with Laboratory(Plan(lips=False, forwarding=False)) as lab:
        for number, space in enumerate(lab.servers, 1):
            nginx_server(space, f"rs{number}", 8080, tmp_path / f"nginx{number}")
        with Daemon(lab.director, file, run_dir) as daemon:
            daemon.start()
            with Traffic(lab.client, f"http://{VIPS4[0]}/", rate=4, timeout=20.0) as requests:
                requests.wait_for(lambda seen: len(seen.servers) == len(SERVERS), LIMIT)
                asked: dict[str, object] = {"action": "drain", "server": real_server(1)[0]}
                Client(run_dir).post("/overrides", asked, OverridesView, LIMIT)
                mark = requests.mark()
                counts = requests.wait_for(lambda seen: seen.sent >= 30, LIMIT, since=mark)
                assert "rs1" not in counts.servers, "no new connection"
                assert "sh-fallback" in lab.director.run(["ipvsadm", "-Sn"]).stdout
            assert requests.counts.failed == 0, requests.counts
