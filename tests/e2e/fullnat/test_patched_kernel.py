"""The daemon on the kernel from which FULLNAT and SYNPROXY come: Linux 2.6.32 with patch v3."""

import re
from collections.abc import Callable, Iterator

import pytest
from support.networks.fullnat_kernel import README, Director, FullnatSite, fullnat_site, missing

from lvskeeper.lab.clients.traffic import Traffic

pytestmark = [
    pytest.mark.root,
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(bool(missing()), reason=missing()),
]

VIP, VIP6 = "192.0.2.10", "2001:db8::10"
LOCAL, LOCAL6 = "192.0.2.200", "2001:db8::c8"
SERVICE = """
local_address_group lips {{
    {lips} eth0
}}
virtual_server {vip} 443 {{
    delay_loop 2
    protocol TCP
    lb_algo rr
    lb_kind FNAT
    laddr_group_name lips
    vip_bind_dev eth0
    {more}
    real_server {first} 443 {{
        {check} {{
            connect_timeout 1
        }}
    }}
    real_server {second} 443 {{
        {check} {{
            connect_timeout 1
        }}
    }}
}}
"""
ADVERT = 1.0
SLOW = 2.0
"""Seconds that an emulated machine may add to the timers of VRRP."""


def service(more: str = "", check: str = "TCP_CHECK") -> str:
    return SERVICE.format(
        lips=f"{LOCAL}-203", vip=VIP, first="192.0.2.21", second="192.0.2.22", more=more,
        check=check,
    )  # fmt: skip


def service6(more: str = "") -> str:
    return SERVICE.format(
        lips=f"{LOCAL6}-cb", vip=VIP6, first="2001:db8::21", second="2001:db8::22", more=more,
        check="TCP_CHECK",
    )  # fmt: skip


def instance(*more: str) -> str:
    text = README[1] if README else ""
    return text.replace("virtual_router_id 51", "\n    ".join(("virtual_router_id 51", *more)))


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FullnatSite]:
    with fullnat_site(tmp_path_factory.mktemp("fullnat")) as made:
        yield made


@pytest.fixture
def one(site: FullnatSite) -> Iterator[Director]:
    site.one.boot()
    yield site.one
    site.one.stop()


@pytest.fixture
def two(site: FullnatSite) -> Iterator[Director]:
    site.two.boot()
    yield site.two
    site.two.cut()


def both(count: int) -> dict[str, int]:
    return {"web1": count // 2, "web2": count // 2}


def test_the_first_configuration_serves_a_client(site: FullnatSite, one: Director) -> None:
    one.start(instance())
    one.wait_for("vrrp_state_changed", '"new": "MASTER"')
    assert site.served(VIP, 100) == both(100)
    assert not one.refusals()
    _, found = one.status_of("lvskeeper", "doctor")
    assert "0 problems" in found, found
    assert "apt-get" not in found, found


def test_the_second_director_takes_over(site: FullnatSite, one: Director, two: Director) -> None:
    one.start(instance("priority 150"))
    one.wait_for("vrrp_state_changed", '"new": "MASTER"')
    two.start(instance())
    two.wait_for("vrrp_master_learned")
    with Traffic(site.client, f"http://{VIP}/", rate=10, timeout=1) as traffic:

        def gap_after(end: Callable[[], None]) -> float:
            begin = traffic.mark()
            end()
            traffic.wait_for(lambda counts: sum(counts.servers.values()) > 20, since=traffic.mark())
            last, first = traffic.longest_gap(begin)
            return first.ended - last.ended

        skew = ADVERT * (256 - 100) / 256
        assert gap_after(one.stop) < skew + SLOW
        one.start(instance("priority 150"))
        one.wait_for("vrrp_state_changed", '"new": "MASTER"')
        assert gap_after(one.cut) < 3 * ADVERT + skew + SLOW


def test_a_dead_server_is_removed(site: FullnatSite, one: Director) -> None:
    """PING_CHECK too: this kernel has no ping sockets."""
    site.mislead(VIP, LOCAL)
    one.start(service(check="PING_CHECK"))
    one.wait_for("vip_bound")
    assert site.served(VIP, 20, 443) == both(20)
    site.hosts["switch"].ip("link set web1 down")
    one.wait_for("real_server_down", "192.0.2.21")
    assert site.served(VIP, 20, 443) == {"web2": 20}
    site.hosts["switch"].ip("link set web1 up")
    one.wait_for("real_server_up", "192.0.2.21")
    assert site.served(VIP, 20, 443) == both(20)


def test_a_reload_and_a_crash_are_not_noticed(site: FullnatSite, one: Director) -> None:
    one.start(service())
    one.wait_for("vip_bound")
    with Traffic(site.client, f"http://{VIP}:443/", rate=10) as traffic:
        traffic.wait_for(lambda counts: counts.sent > 10)
        one.write(service("syn_proxy"))
        one.run("lvskeeper", "reload")
        traffic.wait_for(lambda counts: counts.sent > 50)
        one.stop("SIGKILL")
        one.start(service("syn_proxy"))
        traffic.wait_for(lambda counts: counts.sent > 100)
        assert traffic.stop().failed == 0
    assert re.search(rf"TCP +{VIP}:443 +rr .* synproxy", one.run("lvskeeper", "ipvs", "-Ln"))


def test_ipv6(site: FullnatSite, one: Director) -> None:
    """Without csum_offload 0, this kernel damages the packets."""
    site.mislead(VIP6, LOCAL6)
    one.start(service6())
    one.wait_for("vip_bound")
    assert site.served(VIP6, 100, 443) == both(100)
    one.write(service6("syn_proxy"))
    one.run("lvskeeper", "reload")
    assert site.served(VIP6, 100, 443) == both(100)


ROUTES = """virtual_routes {
        src 192.0.2.10 to 203.0.113.0/24 via 192.0.2.50 dev eth0 metric 7 mtu 1400 table 100
        unreachable 198.51.100.0/24
        2001:db8:1::/64 via 2001:db8::50 dev eth0 metric 9
    }
    virtual_rules {
        from 192.0.2.10 to 203.0.113.0/24 table 100 priority 800
        fwmark 7 table 100 priority 801
        iif eth0 from 203.0.113.0/24 table 100
        from 2001:db8:1::/64 table 101
    }"""


def test_virtual_routes_rules_and_macs(site: FullnatSite, one: Director) -> None:
    one.start(instance("use_vmac", ROUTES))
    one.wait_for("vrrp_state_changed", '"new": "MASTER"')
    assert not one.refusals()
    with site.connected(VIP):
        # The kernel waits for connections through a device before it removes the device
        one.write(instance(ROUTES))
        one.run("lvskeeper", "reload")
    assert "waiting for vrrp.51 to become free" not in one.console
    assert site.served(VIP, 20) == both(20)


TABLE = f"""\
-A -t {VIP}:443 -s wrr -p 60 -V 90
-P -t {VIP}:443 -z 192.0.2.200
-P -t {VIP}:443 -z 192.0.2.201
-a -t {VIP}:443 -r 192.0.2.21:443 -b -w 5
-A -u {VIP}:53 -s sh -o
-a -u {VIP}:53 -r 192.0.2.21:53 -g -w 1
-a -u {VIP}:53 -r 192.0.2.22:53 -m -w 1 -x 100 -y 20
-A -t [{VIP6}]:443 -s rr -j enable -V 90
-a -t [{VIP6}]:443 -r [2001:db8::21]:443 -b -w 1
-A -f 7 -s lc -V 90
-a -f 7 -r 192.0.2.22:0 -i -w 1
"""


def test_the_commands_of_ipvsadm(one: Director) -> None:
    def ipvs(line: str, text: str = "") -> str:
        return one.run("lvskeeper", "ipvs", *line.split(), text=text)

    ipvs("-C")
    ipvs("-R", TABLE)
    assert ipvs("-S -n") == TABLE
    ipvs(f"-E -t {VIP}:443 -s wlc -p 60")
    ipvs(f"-e -t {VIP}:443 -r 192.0.2.21:443 -b -w 0")
    ipvs(f"-Q -t {VIP}:443 -z 192.0.2.201")
    ipvs(f"-d -u {VIP}:53 -r 192.0.2.21:53")
    ipvs("-R", f"-D -u {VIP}:53\n-D -t [{VIP6}]:443\n-D -f 7\n")
    assert ipvs("-S -n").splitlines() == [
        f"-A -t {VIP}:443 -s wlc -p 60 -V 90",
        f"-P -t {VIP}:443 -z 192.0.2.200",
        f"-a -t {VIP}:443 -r 192.0.2.21:443 -b -w 0",
    ]
    ipvs("-C")
    assert not ipvs("-S -n")
