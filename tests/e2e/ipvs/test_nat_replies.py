"""Common mistakes with NAT: the replies of the real servers do not pass the director."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.networks.site_of_clients import BACK, FRONT, OUTSIDE, Service, Site, address
from support.waiting import wait_until

from lvskeeper.core.ipvs.silence import HANDSHAKE_TIMEOUT
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.observe.problem_kinds import ProblemKind

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

DIRECTOR, SERVER, NEIGHBOUR, NAT = 1, 21, 22, Service("NAT", "TCP", "", 4)


def test_each_view_names_the_route_of_the_real_server(tmp_path):
    with Site(tmp_path, (DIRECTOR,), (SERVER,), [NAT]).running() as site:
        site.hosts[SERVER].ip(f"route add {address(FRONT, 4, 0)}/24 dev {FRONT}")
        clients = [address(FRONT, 4, number) for number in (61, 62, 63)]
        site.hosts[OUTSIDE].ip(*(f"address add {client}/24 dev {FRONT}" for client in clients))

        def is_reported():
            assert {site.ask(OUTSIDE, NAT, client) for client in clients} == {(None, None)}
            return ProblemKind.SERVICE_SILENT in {it.kind for it in site.problems(DIRECTOR)}

        wait_until(is_reported, lambda: site.command(DIRECTOR, "status"))
        with ThreadPoolExecutor() as pool:
            views = pool.submit(lambda: (site.command(DIRECTOR, "status"), site.doctor(DIRECTOR)))
            while not views.done():  # the problem ends when no client waits
                is_reported()
        status, doctor = views.result()
        for text in (status, doctor):
            assert "route to its clients must lead through this director" in text
        assert "lvskeeper doctor" not in doctor


def test_strict_rp_filter_of_the_director_is_named(tmp_path):
    with Site(tmp_path, (DIRECTOR,), (SERVER,), [NAT]).running() as site:
        director, server = site.hosts[DIRECTOR], address(BACK, 4, SERVER)
        # Requests leave by one interface, and replies arrive on the other.
        set_sysctls(site.hosts[SERVER].name, {"ipv4/conf/all/arp_ignore": "0"})
        director.ip(f"route add {server} dev {FRONT}")
        strict = {"ipv4/conf/all/rp_filter": "0", f"ipv4/conf/{BACK}/rp_filter": "1"}
        set_sysctls(director.name, strict)
        clients = [address(FRONT, 4, number) for number in (61, 62, 63)]
        site.hosts[OUTSIDE].ip(*(f"address add {client}/24 dev {FRONT}" for client in clients))

        def is_named():
            assert {site.ask(OUTSIDE, NAT, client) for client in clients} == {(None, None)}
            return any(f"packets on {BACK}" in it.text for it in site.problems(DIRECTOR))

        wait_until(is_named, lambda: site.command(DIRECTOR, "status"))
        set_sysctls(director.name, {f"ipv4/conf/{BACK}/rp_filter": "2"})
        wait_until(lambda: site.ask(OUTSIDE, NAT)[0] == SERVER)


def test_doctor_names_a_client_in_the_real_servers_network(tmp_path):
    with Site(tmp_path, (DIRECTOR,), (SERVER, NEIGHBOUR), [NAT]).running() as site:
        assert site.reached(OUTSIDE, NAT) == {SERVER, NEIGHBOUR}
        assert "no answer reaches" not in site.doctor(DIRECTOR)
        assert site.reached(NEIGHBOUR, NAT) == {None}
        named = f"no answer reaches {address(BACK, 4, NEIGHBOUR)} in the real servers' network"
        wait_until(lambda: named in site.doctor(DIRECTOR), lambda: site.doctor(DIRECTOR))


def test_a_service_with_very_short_answers_is_not_called_silent(tmp_path):
    with Site(tmp_path, (DIRECTOR,), (SERVER,), [NAT]).running() as site:
        clients = [address(FRONT, 4, number) for number in (61, 62, 63)]
        site.hosts[OUTSIDE].ip(*(f"address add {client}/24 dev {FRONT}" for client in clients))
        end = time.monotonic() + 5 * HANDSHAKE_TIMEOUT

        def ask():
            assert {site.ask(OUTSIDE, NAT, client)[0] for client in clients} == {SERVER}
            return time.monotonic() > end

        wait_until(ask, pause=0.5)
        assert not site.daemons[DIRECTOR].events("real_server_silent")
