"""One file with all keywords that need eBPF programs, and how each of them shows on the network."""

import contextlib
import json
import re
import socket
from collections.abc import Iterator
from typing import Final

from support.package.conf_sites import Site, ip_commands
from support.package.debian_disk import Disk
from support.package.installed_director import (
    WAIT_TIMEOUT,
    InstalledDirector,
    installed_director,
    who,
)
from support.traffic.flood import Flood
from support.traffic.site_servers import SiteServers

KEYWORDS: Final = {
    "toa": "toa",
    "proxy": "proxy_protocol v2",
    "fast": "fast_path",
    "cookies": "syn_proxy above 10/s",
    "direct": "check_vip",
}
VIP: Final = "198.51.100.1"
TOA, PROXY, FAST, COOKIES, PLAIN = (f"tcp {VIP} {port}" for port in (80, 81, 82, 83, 8080))
DIRECT: Final = "tcp 198.51.100.2 80"
MOVING: Final = "192.0.2.9"
"""The only address of VRRP. The others stay, as if a peer had taken no client away."""
LACKING: Final = "10.0.0.12"
"""A real server with DR that listens, and lacks the virtual address."""
FLOOD_RATE: Final = 30
"""SYNs a second. A hundred leave the loader too little of an emulated processor."""
_RATE: Final = "limit rate over 10/second"
"""The rule of the keyword. Other rules stay without it, for the open connections."""
SITE: Final = Site(
    (TOA, PROXY, FAST, COOKIES, PLAIN),
    ("eth0 192.0.2.1/24", "eth1 10.0.0.1/24", f"lo {VIP}/32 198.51.100.2/32"),
    ("10.0.0.11/24",),
    servers=("front 192.0.2.20/24", "lo 198.51.100.2/32"),
    client=("front 192.0.2.10/24", "route add 198.51.100.0/24 via 192.0.2.1"),
)
_HEAD: Final = f"""\
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    virtual_ipaddress {{
        {MOVING}
    }}
}}
local_address_group lips {{
    10.0.0.200-201 eth1
}}
"""


def configuration(**keywords: str) -> str:
    """Return the file, with the given lines in the services that :data:`KEYWORDS` names."""
    services = {
        "toa": TOA, "proxy": PROXY, "fast": FAST, "cookies": COOKIES, "plain": PLAIN,
        "direct": DIRECT,
    }  # fmt: skip
    lines = []
    for name, service in services.items():
        _, address, port = service.split()
        direct = service == DIRECT
        lines += [
            f"virtual_server {address} {port} {{", "protocol TCP", "lb_algo rr", "delay_loop 3",
            "connect_timeout 3", keywords.get(name, ""),
            "lb_kind DR" if direct else "lb_kind FNAT\nladdr_group_name lips",
        ]  # fmt: skip
        for server in ("10.0.0.11", LACKING)[: 1 + direct]:
            lines += [f"real_server {server} {port} {{", "TCP_CHECK {", "}", "}"]
        lines.append("}")
    return _HEAD + "\n".join(lines) + "\n"


@contextlib.contextmanager
def ebpf_director(disk: Disk) -> Iterator[InstalledDirector]:
    """Boot a new machine in :data:`SITE`, with the server that lacks the virtual address."""
    with installed_director(disk, SITE) as director:
        host = director.vm.host("lacking")
        host.ip(*ip_commands((f"back {LACKING}/24",)))
        with SiteServers(host, director.certificate).running((), tunnels=False):
            yield director


def programs(director: InstalledDirector) -> list[str]:
    """Return the tc filters and XDP programs at all devices."""
    shown = director.vm.run(
        "for one in lo eth0 eth1; do tc filter show dev $one ingress;"
        " tc filter show dev $one egress; done; ip link"
    )
    return re.findall(r".*\b(?:bpf|xdp).*", shown)


def headers_are_on(director: InstalledDirector) -> None:
    """With `toa` and `proxy_protocol`, the server learns the client's address and port."""
    director.serves()
    for service, way in ((TOA, "toa"), (PROXY, "proxy")):
        seen = director.query(service)
        assert seen["peer"] in {"10.0.0.200", "10.0.0.201"}
        assert seen[way] == seen["client"], seen


def all_are_on(director: InstalledDirector) -> None:
    """Each of the five keywords does its work, and one director process lasts through it."""
    pid = director.director_pid()
    director.checks_servers()
    headers_are_on(director)
    _fast_path_forwards(director)
    director.wait(lambda: not _has_lacking_server(director), "`check_vip` takes no server out")
    for _ in range(4):
        assert director.query(DIRECT)["peer"] == "192.0.2.10"
    assert _RATE in director.vm.run("nft list ruleset")
    with flood(director):
        director.wait(lambda: _has_xdp(director), "XDP does not help in the flood")
        director.wait(lambda: '"xdp":true' in _status(director).replace(" ", ""), "XDP is idle")
        for _ in range(4):
            director.query(COOKIES)
    assert director.director_pid() == pid != ""


def recovers(director: InstalledDirector, *, kills: int = 0) -> None:
    """Without the flood and the lacking address of :func:`all_are_on`, no problem is left."""
    vm, address = director.vm, f"{DIRECT.split()[1]}/32 dev lo"
    vm.hosts["lacking"].ip(f"address add {address}")
    director.wait(lambda: _has_lacking_server(director), "the repaired server does not return")
    director.wait(lambda: "FLOOD" not in vm.run("lvskeeper status"), "the flood does not end")
    director.is_well(kills=kills)
    vm.hosts["lacking"].ip(f"address delete {address}")


def all_are_off(director: InstalledDirector) -> None:
    """Clients are served, and no keyword has an effect."""
    director.wait(lambda: not programs(director), "a program stays at a device")
    director.serves()
    assert director.query(TOA)["toa"] is None
    assert director.query(PROXY)["proxy"] is None
    assert _RATE not in director.vm.run("nft list ruleset")
    director.wait(lambda: _has_lacking_server(director), "the check still uses the VIP")


@contextlib.contextmanager
def flood(director: InstalledDirector) -> Iterator[None]:
    """Send three times the SYNs that the service takes without cookies."""
    count = int(WAIT_TIMEOUT * FLOOD_RATE)
    with Flood(director.client, VIP, 83, count=count, rate=FLOOD_RATE) as running:
        try:
            yield
        finally:
            running.stop()


def _fast_path_forwards(director: InstalledDirector) -> None:
    def forwarded() -> int:
        return json.loads(_status(director))["director"]["fast_path"]["forwarded"]

    before = forwarded()
    with director.connect(FAST) as connection:
        director.wait(
            lambda: [who(connection) for _ in range(50)] and forwarded() > before,
            "`fast_path` forwards no packet",
        )


def _status(director: InstalledDirector) -> str:
    return director.vm.run("lvskeeper status -o json")


def _has_xdp(director: InstalledDirector) -> bool:
    return "xdp" in director.vm.run("ip link show eth0")


def _has_lacking_server(director: InstalledDirector) -> bool:
    return f"{socket.inet_aton(LACKING).hex().upper()}:" in director.vm.run("cat /proc/net/ip_vs")
