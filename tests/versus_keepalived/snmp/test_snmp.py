"""keepalived and lvskeeper, with the same file behind the real snmpd, give the same answers."""

import re
import socket
from collections import Counter

import pytest
from support.keepalived.program import keepalived_version
from support.observe.snmp_site import needs_snmpd, snmp_site
from support.waiting import wait_until

from lvskeeper.lab.netns import inside

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    needs_snmpd,
    # lvskeeper does not serve the objects of later versions (limit M16)
    pytest.mark.skipif(keepalived_version() > (2, 2, 7), reason="needs keepalived 2.2.7"),
]

VRRP = """
global_defs {
 router_id lb1
 script_user root
 enable_snmp_vrrp
 enable_snmp_checker
 enable_snmp_rfc
 enable_traps
}
vrrp_script web {
 script "/usr/bin/test -e /"
 interval 10
 timeout 10
 weight -20
 fall 2
}
vrrp_sync_group both {
 group {
  outside
  inside
 }
 notify_master "/usr/bin/true master"
}
vrrp_instance outside {
 interface eth0
 virtual_router_id 51
 priority 150
 authentication {
  auth_type PASS
  auth_pass example
 }
 virtual_ipaddress {
  192.0.2.100/24 label eth0:web
  192.0.2.101
 }
 virtual_ipaddress_excluded {
  192.0.2.200
 }
 notify "/usr/bin/true"
}
vrrp_instance inside {
 interface eth1
 virtual_router_id 52
 nopreempt
 virtual_ipaddress {
  198.51.100.100/24
 }
}
vrrp_instance six {
 version 3
 interface eth0
 virtual_router_id 7
 advert_int 0.5
 virtual_ipaddress {
  fe80::7/64
  2001:db8::100/64
 }
 track_script {
  web
 }
 track_interface {
  eth1 weight -5
 }
}
vrrp_instance moves {
 version 3
 interface eth1
 virtual_router_id 9
 advert_int 2
 virtual_ipaddress {
  198.51.100.9
 }
}
"""
PEER = """
vrrp_instance moves {
 version 3
 state MASTER
 interface eth1
 virtual_router_id 9
 priority 200
 advert_int 2
 virtual_ipaddress {
  198.51.100.9
 }
}
"""
LVS = """
virtual_server 192.0.2.100 80 {
 protocol TCP
 lb_algo wrr
 delay_loop 1
 delay_before_retry 1
 connect_timeout 30
 virtualhost www.example.com
 quorum 4
 quorum_up "/usr/bin/true up"
 sorry_server 198.51.100.2 8009
 real_server 198.51.100.2 8001 {
  weight 3
  TCP_CHECK {
  }
 }
 real_server 198.51.100.2 8002 {
  weight 2
  uthreshold 100
  inhibit_on_failure
  retry 2
  notify_down "/usr/bin/true down"
  TCP_CHECK {
  }
 }
}
virtual_server fwmark 7 {
 lb_algo sh
 sh-port
 lb_kind DR
 persistence_timeout 300
 persistence_granularity 255.255.255.0
 real_server 198.51.100.11 0 {
 }
}
virtual_server_group names {
 192.0.2.101 53
 192.0.2.110-112 53
 fwmark 8
}
virtual_server group names {
 protocol UDP
 lb_algo rr
 lb_kind TUN type gue port 6080 csum
 ops
 real_server 198.51.100.12 53 {
 }
}
virtual_server 2001:db8::100 443 {
 protocol TCP
 lb_kind DR
 weight 5
 real_server 2001:db8::11 443 {
 }
}
"""
MOVES, FIRST_SERVER, ITS_CLIENTS = "2.3.1.4.4", "3.4.1.6.1.2", "3.4.1.14.1.2"
BACKUP, MASTER, ALIVE, DEAD = 1, 2, 1, 2

DIFFERENT = {
    "the version": r"K\.1\.1\.0",
    "times": r".*\.68\.1\.3\.1\.13\..*|.*\.207\.1\.1\.1\.1\.12\..*",
    "numbers of adverts": r".*\.207\.1\.2\.5\.1\.3\.11\.9\.1",
    "packets, bytes and rates": r"K\.3\.3\.1\.(2[89]|3[0-69]|4\d|50)\.1"
    r"|K\.3\.4\.1\.(1[5689]|2[0-689]|3\d)\.1\.\d",
    "keepalived contradicts its MIB": r"K\.2\.[36]\.1\.11\..*|K\.3\.3\.1\.51\..*"
    r"|.*\.68\.1\.3\.1\.7\..*|.*\.207\.1\.1\.1\.1\.3\..*",
    "not served": r"K\.1\.(3|10|11)\..*|K\.3\.6\..*",
}
"""docs/limits/monitoring.md names them."""


def differences(theirs, own):
    known = re.compile("|".join(DIFFERENT.values()))
    # lvskeeper leaves out the arguments of scripts.
    theirs = {oid: re.sub(r"(?<=')( '[^']*')+", "", value) for oid, value in theirs.items()}
    # keepalived's walk of RFC 2787 skips instances
    asked = theirs.keys() | {oid for oid in own if ".68." not in oid}
    return [
        f"{oid}: keepalived {theirs.get(oid)}, lvskeeper {own.get(oid)}"
        for oid in sorted(asked)
        if theirs.get(oid) != own.get(oid) and not known.fullmatch(oid)
    ]


def listen(site, port):
    address = ("198.51.100.2", port)
    return inside(site.far.name, lambda: socket.create_server(address, backlog=1000))


def compare(sites, expected, least):
    for site in sites:
        site.until(expected)
    theirs, own = (site.walk() for site in sites)
    assert len(theirs) > least
    assert not differences(theirs, own), "\n".join(differences(theirs, own))


@pytest.mark.parametrize(
    "lvs", [pytest.param("", id="vrrp"), pytest.param(LVS, id="all", marks=pytest.mark.ipvs)]
)
def test_walks_and_traps_through_a_failed_server_and_a_fail_over(tmp_path, lvs):
    with snmp_site(tmp_path / "theirs") as theirs, snmp_site(tmp_path / "own") as own:
        sites, least = (theirs, own), 800 if lvs else 300
        with (
            listen(theirs, 8001) as first, listen(own, 8001) as second,
            listen(theirs, 8002), listen(own, 8002),
        ):  # fmt: skip
            for site in sites:
                site.start_snmpd()
            daemons = [
                theirs.start_keepalived(VRRP + lvs),
                own.start_lvskeeper(VRRP + lvs, "-A", str(own.socket)),
            ]
            masters = {f"2.3.1.4.{row}": MASTER for row in range(1, 5)}
            if lvs:
                for site in sites:
                    site.until(masters)
                    for _ in range(5):
                        inside(site.director.name, connect)
                masters |= {"3.3.1.27.1": 5, ITS_CLIENTS: 3, "3.4.1.14.1.3": 2}
            compare(sites, masters, least)
            # keepalived also reports each real server at its start
            started = [[one for one in site.traps() if "K.3." in one] for site in sites]

            first.close()
            second.close()
            peers = [site.start_keepalived(PEER, far=True) for site in sites]
            compare(
                sites,
                {MOVES: BACKUP} | ({FIRST_SERVER: DEAD, ITS_CLIENTS: 0} if lvs else {}),
                least,
            )

            with listen(theirs, 8001), listen(own, 8001):
                for peer in peers:
                    peer.terminate()
                compare(
                    sites,
                    {MOVES: MASTER} | ({FIRST_SERVER: ALIVE, ITS_CLIENTS: 3} if lvs else {}),
                    least,
                )
                of_servers = [
                    Counter(one for one in site.traps() if "K.3." in one) - Counter(before)
                    for site, before in zip(sites, started, strict=True)
                ]
                assert of_servers[0] == of_servers[1]
                assert of_servers[0].total() == (4 if lvs else 0)
                for daemon in daemons:
                    daemon.terminate()
                    assert daemon.wait() == 0

        def of_vrrp(site):
            return Counter(one for one in site.traps() if "K.3." not in one)

        wait_until(
            lambda: of_vrrp(theirs) == of_vrrp(own),
            lambda: f"{of_vrrp(theirs) - of_vrrp(own)}\n{of_vrrp(own) - of_vrrp(theirs)}",
        )
        assert of_vrrp(own).total() > 20


def connect():
    socket.create_connection(("192.0.2.100", 80), 60).close()
