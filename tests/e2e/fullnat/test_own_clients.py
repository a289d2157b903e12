"""Each machine of a site as a client of each kind of service: docs/concepts/forwarding.md."""

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.site_of_clients import (
    BACK,
    FRONT,
    HEADER,
    LIPS,
    OUTSIDE,
    SERVICES,
    Service,
    Site,
    address,
)
from support.waiting import wait_until

from lvskeeper.lab.netns import set_sysctls

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, NEEDS_PROGRAMS]

MASTER, BACKUP, SERVERS, NODES = 1, 2, (21, 22), (1, 2, 3)
NONE = {None}


def wrong_cells(site, expected, services):
    """Return the cells that differ from *expected*, which has the servers by method and client."""
    return {
        (service, client): found
        for service in services
        for client, servers in expected[service.method].items()
        if (found := site.reached(client, service)) != {*servers}
    }


def test_the_master_a_backup_and_a_real_server_are_clients(tmp_path):
    expected = {
        "FNAT": {OUTSIDE: SERVERS, MASTER: SERVERS, BACKUP: SERVERS, 21: SERVERS},
        "NAT": {OUTSIDE: SERVERS, MASTER: SERVERS, BACKUP: SERVERS, 21: NONE},
        "DR": {OUTSIDE: SERVERS, MASTER: NONE, BACKUP: SERVERS, 21: [21]},
    }
    with Site(tmp_path, (MASTER, BACKUP), SERVERS).running() as site:
        assert wrong_cells(site, expected, SERVICES) == {}
        for family in (4, 6):
            plain = Service("FNAT", "TCP", "", family)
            assert site.ask(MASTER, plain)[1] in {address(BACK, family, it) for it in LIPS}
            assert site.ask(BACKUP, plain)[1] == address(BACK, family, BACKUP)
            seen = site.ask(BACKUP, plain._replace(keyword=HEADER))[1]
            assert seen == address(FRONT, family, BACKUP)
        for table in ("lvskeeper_toa", "lvskeeper_headers"):
            bypasses = site.hosts[BACKUP].run(["nft", f"list set inet {table} failed4"]).stdout
            assert "elements" not in bypasses
        assert site.problems(BACKUP) == []
        assert_ruleset_loads_again(site, BACKUP)

        set_sysctls(
            site.hosts[BACKUP].name,
            {f"ipv4/conf/{it}/rp_filter": "1" for it in ("all", FRONT, BACK)},
        )
        assert site.reached(BACKUP, Service("FNAT", "TCP", "", 4)) == {*SERVERS}
        assert site.reached(BACKUP, Service("NAT", "TCP", "", 4)) == NONE
        found = site.doctor(BACKUP)
        assert "programs on the master get no answer" in found
        assert "programs beside the real servers get no answer" in found
        assert "programs on a backup get no answer while rp_filter of front is strict" in found

        # The backup routes for this client, as it does for a container.
        plain = Service("FNAT", "TCP", "", 4)
        quiet = {f"ipv4/conf/{it}/send_redirects": "0" for it in ("all", FRONT)}
        set_sysctls(site.hosts[BACKUP].name, quiet)
        site.hosts[OUTSIDE].ip(f"route add {plain.vip} via {address(FRONT, 4, BACKUP)}")
        assert site.reached(OUTSIDE, plain) == {*SERVERS}


def assert_ruleset_loads_again(site, number):
    """A saved ruleset must load at the next boot, and the daemon must recognize its own."""
    saved = site.hosts[number].run(["nft", "list table inet lvskeeper"]).stdout
    site.switch.run(["nft", "--check", "-f", "-"], input_text=saved)
    assert "nothing to do" in site.command(number, "plan", str(site.daemons[number].file))


def test_directors_that_are_real_servers_are_clients(tmp_path):
    expected = {
        "FNAT": {OUTSIDE: NODES, MASTER: NODES, BACKUP: NODES},
        "NAT": {OUTSIDE: [MASTER, None]},
        "DR": {OUTSIDE: NODES, MASTER: [MASTER], BACKUP: [BACKUP]},
    }
    with Site(tmp_path, NODES, NODES).running() as site:
        assert wrong_cells(site, expected, [it for it in SERVICES if it.keyword != HEADER]) == {}
        assert site.reached(BACKUP, Service("FNAT", "TCP", HEADER, 4)) == {1, None, 3}
        assert_ruleset_loads_again(site, BACKUP)
        found = site.doctor(BACKUP)
        assert "proxy_protocol cannot work: the server is this machine" in found
        assert "its replies with NAT do not pass the master" in found
        assert "programs on a real server reach only that server itself" in found


def test_three_such_machines_serve_each_other_through_a_handover_and_a_crash(tmp_path):
    services = [Service("FNAT", "TCP", "", family) for family in (4, 6)]
    check = "TCP_CHECK {\nconnect_timeout 1\nretry 0\n}"
    with Site(tmp_path, NODES, NODES, services, check).running() as site:

        def wrong(alive):
            return wrong_cells(site, {"FNAT": dict.fromkeys((OUTSIDE, *alive), alive)}, services)

        assert wrong(NODES) == {}
        site.command(1, "handover")
        site.wait_for_master(2)
        assert wrong(NODES) == {}
        site.switch.ip("link set front2 nomaster")
        site.daemons[2].kill()
        site.wait_for_master(3)
        wait_until(lambda: not wrong((1, 3)), lambda: wrong((1, 3)))


def test_direct_routing_serves_after_the_master_has_got_its_address_again(tmp_path):
    direct = Service("DR", "TCP", "", 4)
    check = "TCP_CHECK {\nconnect_port 8000\nconnect_timeout 1\nretry 0\n}"
    with Site(tmp_path, (1,), NODES, [direct, SERVICES[0]], check).running() as site:
        master, own = site.hosts[MASTER], f"192.0.2.1/24 dev {FRONT}"
        set_sysctls(master.name, {"ipv4/conf/all/promote_secondaries": "1"})
        master.ip(f"address delete {own}", f"address add {own}")
        site.daemons[MASTER].wait_for("vips_reordered")
        for family in (4, 6):
            route = master.run(["ip", "route", "get", address(FRONT, family, 2)]).stdout
            assert f" src {address(FRONT, family, MASTER)} " in route
        assert site.reached(OUTSIDE, direct) == {*NODES}


def test_a_director_that_is_a_real_server_gets_its_address_after_the_start(tmp_path):
    both, services = (MASTER, BACKUP), [Service(it, "TCP", "", 4) for it in ("FNAT", "DR")]
    expected = {"FNAT": {OUTSIDE: both, BACKUP: both}, "DR": {OUTSIDE: both, BACKUP: [BACKUP]}}
    with Site(tmp_path, both, both, services).running() as site:
        host, daemon = site.hosts[BACKUP], site.daemons[BACKUP]
        own = f"{address(FRONT, 4, BACKUP)}/24 dev {FRONT}"
        assert daemon.stop() == 0
        host.ip(f"address delete {own}")
        daemon.start()
        host.ip(f"address add {own}")

        def wrong():
            return wrong_cells(site, expected, services)

        wait_until(lambda: not wrong(), wrong)
        assert_ruleset_loads_again(site, BACKUP)
