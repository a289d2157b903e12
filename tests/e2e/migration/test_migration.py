"""A migration replayed: lvskeeper takes over from keepalived with the same file.

lvskeeper runs as the packaged service does: with a user of its own, and few capabilities. The file
names ports that DR and TUN do not use; keepalived writes others into the kernel, and 0 for a mark.
"""

import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.daemon.own_user import as_nobody
from support.keepalived.keepalived_site import PORT, WAIT_TIMEOUT, KeepalivedSite, keepalived_site
from support.waiting import wait_until

from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, set_sysctls
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.topology import BACK, DIRECT, FRONT, VIPS4, Plan, real_server

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.timeout(900)]

NAT, DR, TUN, MARKED = VIPS4
SERVICES = {
    f"{NAT} 80": ("NAT", real_server(3)[0]),
    f"{DR} 80": ("DR", DIRECT[0]),
    f"{TUN} 80": ("TUN", DIRECT[0]),
    "fwmark 7": ("DR", DIRECT[0]),
}
DEAD = "10.1.1.99"
"""A real server that is not there; keepalived takes it out, and so it stays."""
GAP = 300.0
"""Seconds without an answer at most: in emulation the daemon needs a minute to start, and TCP then
waits for its next attempt."""
TRACKED = "lvsk-web"
"""A process of root that the tracking script looks for."""


def virtual_server(name: str, kind: str, server: str) -> str:
    servers = "".join(
        f"""
    real_server {address} {PORT} {{
        weight 1
        TCP_CHECK {{
            connect_timeout 5
            retry {retry}
        }}
    }}"""
        for address, retry in ((server, 1), (DEAD, 0))
    )
    return f"""
virtual_server {name} {{
    delay_loop 2
    lb_algo wlc
    lb_kind {kind}
    protocol TCP{servers}
}}
"""


CONFIG = f"""
vrrp_script web {{
    script "killall -0 {TRACKED}"
    interval 1
    fall 2
    rise 2
}}
vrrp_instance VI_1 {{
    interface {FRONT}
    virtual_router_id 51
    virtual_ipaddress {{
        {(chr(10) + " " * 8).join(f"{vip}/32" for vip in VIPS4)}
    }}
    track_script {{
        web
    }}
}}
""" + "".join(virtual_server(name, *of) for name, of in SERVICES.items())
MARKS = f"""
table inet marks {{
    chain pre {{
        type filter hook prerouting priority mangle; policy accept;
        ip daddr {MARKED} meta mark set 7
    }}
}}
"""


@dataclass
class Site:
    theirs: KeepalivedSite
    daemon: Daemon
    clients: Mapping[str, LongLived]


def answer_directly(space: Namespace) -> None:
    """Let *space* take packets to the VIPs as they are, and out of a tunnel."""
    space.ip(
        *(f"addr add {vip}/32 dev lo" for vip in (DR, TUN, MARKED)),
        f"link add tunnel type ipip local {DIRECT[0]} remote 10.0.0.1",
        "link set tunnel up",
    )
    loose = ("all", "default", FRONT, BACK, "tunnel")
    set_sysctls(space.name, {f"ipv4/conf/{name}/rp_filter": "0" for name in loose})


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with ExitStack() as stack:
        # Not pytest's folder, which is closed to the user of the service
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        plan = Plan(vips=False, guests=True)
        theirs = stack.enter_context(keepalived_site(folder, CONFIG, 3, plan=plan, vrrp=True))
        lab = theirs.lab
        (folder / TRACKED).symlink_to("/bin/sleep")
        stack.callback(lab.director.popen([str(folder / TRACKED), "3600"]).kill)
        lab.director.run(["nft", "-f", "-"], input_text=MARKS)
        lab.route_to_director(1)
        answer_directly(lab.direct)
        start_servers([Server(lab.direct, "direct", http=[80, PORT])])
        theirs.wait_for(lambda table: table.count("-> ") == 1 + len(SERVICES) and DEAD not in table)
        wait_until(lambda: NAT in addresses(lab.director), limit=WAIT_TIMEOUT)
        clients = {
            vip: stack.enter_context(LongLived(lab.client, vip, 80, timeout=GAP, pause=0.5))
            for vip in VIPS4
        }
        wait_until(lambda: all(one.answers for one in clients.values()), limit=WAIT_TIMEOUT)
        service = folder / "service.py"
        command = [*as_nobody(folder), sys.executable]
        service.write_text(f"import os, sys\nos.execvp('setpriv', {command} + sys.argv[1:])\n")
        daemon = stack.enter_context(Daemon(lab.director, theirs.file, folder / "run"))
        daemon.wrapper.append(str(service))
        yield Site(theirs, daemon, clients)


def addresses(director: Namespace) -> str:
    return director.run(["ip", "-br", "address", "show", "dev", FRONT]).stdout


def test_connections_of_all_kinds_of_services_continue(site: Site) -> None:
    site.theirs.stop()
    table = site.theirs.table()
    assert NAT in table
    ready = site.daemon.start()
    assert ready is not None
    assert ready.fields["operations"] == 0
    (adopted,) = site.daemon.events("table_adopted")
    assert (adopted.fields["services"], adopted.fields["down"]) == (len(SERVICES), len(SERVICES))
    site.daemon.wait_for("vrrp_state_changed", new="MASTER", timeout=WAIT_TIMEOUT)
    script = site.daemon.events("track_changed")[0]
    assert script.fields["status"] == "well", script.fields
    before = {vip: client.answers for vip, client in site.clients.items()}
    wait_until(
        lambda: all(site.clients[vip].answers > count + 3 for vip, count in before.items()),
        lambda: str({vip: client.error for vip, client in site.clients.items()}),
        limit=GAP,
    )
    assert [client.error for client in site.clients.values()] == [""] * len(SERVICES)
    # Some rounds of checks later, the ports are still keepalived's
    assert entries(site.theirs.table()) == entries(table)
    assert site.daemon.stop() == 0
    assert NAT not in site.theirs.table()


def entries(table: str) -> list[list[str]]:
    """Return services and real servers without their counters."""
    return sorted(line.split()[:4] for line in table.splitlines()[3:])
