"""Two services lead to one port of a real server, and a client uses one port for both."""

import itertools
import time

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.shared_site import FIRST, PORTS, SECOND, VIPS, SharedSite, variants
from support.networks.site_of_clients import BACK, FRONT, OUTSIDE
from support.traffic.scripted_servers import CLOSE, RESET, talk
from support.waiting import wait_until

from lvskeeper.cli.client import Client

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.long,
    NEEDS_PROGRAMS,
]


def witness(site, number, variant):
    """Return whether IPVS still has a connection that falls silent now, with TCP after a FIN."""
    sock = site.connect(variant, VIPS[0], port := next(PORTS))
    if variant.protocol == "TCP":
        assert talk(sock, CLOSE) == "closed"
    return lambda: f" {port:04X} " in site.entries(number)


def keep_silent(site, number, variant):
    """Wait until IPVS would have forgotten each connection that it takes for closed."""
    is_known = witness(site, number, variant)
    wait_until(lambda: not is_known(), pause=2)


def failing(connections):
    """Return the wrong answers of the *connections*, which have their variant and case as keys."""
    answers = {case: talk(sock) for case, sock in connections.items()}
    return {case: answer for case, answer in answers.items() if answer != case[0].server}


def end(sock, how):
    if how is not None:
        assert talk(sock, how) == {CLOSE: "closed", RESET: "ConnectionResetError"}[how]
    sock.close()


def survivors(site, services):
    """End one of each two connections in each way; return the others."""
    left = {}
    for variant in (it for it in services if it.protocol == "TCP"):
        for ending, how in itertools.product((0, 1), (CLOSE, RESET, None)):
            both = site.crossed(variant)
            end(both[ending], how)
            left[variant, ending, how] = both[1 - ending]
    return left


@pytest.mark.parametrize(
    "keywords",
    [("syn_proxy always", "toa", "proxy_protocol v2", "redispatch"), ("fast_path",)],
    ids=["features", "fast_path"],
)
def test_both_connections_work_and_the_end_of_one_spares_the_other(tmp_path, keywords):
    services = variants(*keywords)
    with SharedSite(tmp_path, [FIRST], services).running() as site:
        both = {
            (variant, client, age): sock
            for variant, client in itertools.product(services, (OUTSIDE, FIRST))
            for age, sock in enumerate(site.crossed(variant, client))
        }
        for _ in range(40):  # the fast path learns from one packet in eight
            assert failing(both) == {}
        if "fast_path" in keywords:
            assert Client(site.daemons[FIRST].run_dir).snapshot().director.fast_path["forwarded"]

        left = survivors(site, services)
        keep_silent(site, FIRST, services[2])
        still_open = len(left) + sum(variant.protocol == "TCP" for variant, *_ in both)
        assert site.entries(FIRST).count("ESTABLISHED") == still_open
        assert failing(left) == {}
        assert site.problems(FIRST) == []
        assert not site.daemons[FIRST].events("ruleset_repaired")


def test_a_stream_lasts_without_its_client_and_a_removed_service_does_no_harm(tmp_path):
    services = variants()
    with SharedSite(tmp_path, [FIRST], services).running() as site:
        streams = []
        for variant in (it for it in services if it.protocol == "UDP"):
            older, _ = site.crossed(variant)
            assert talk(older) == variant.server
            sender = site.scripted.datagram_sockets[variant.server, variant.port]
            streams.append((sender, site.scripted.last_peer, older))
        is_known = witness(site, FIRST, services[0])
        while is_known():
            for sender, lip, client in streams:
                sender.sendto(b"more", lip)
                assert client.recv(9) == b"more"
            time.sleep(1)
        assert all(sender.sendto(b"last", lip) and sock.recv(9) for sender, lip, sock in streams)

        older = {(variant,): site.crossed(variant)[0] for variant in services}
        site.vips = VIPS[:1]
        site.reload(FIRST)
        assert failing(older) == {}


def test_both_connections_survive_a_fail_over_and_spare_each_other_after_it(tmp_path):
    services = variants("syn_proxy always")
    with SharedSite(tmp_path, [FIRST, SECOND], services).running() as site:

        def has_copies():
            view = Client(site.daemons[SECOND].run_dir).snapshot().director.state_sync
            listing = site.hosts[SECOND].run(["cat", "/proc/net/nf_conntrack"]).stdout
            ports = {sock.getsockname()[1] for sock in both.values()}
            copies = sum(listing.count(f"sport={port} ") for port in ports)
            return view and view.keeps and copies >= len(both)

        on_backup = {
            (variant, age): sock
            for variant in services
            for age, sock in enumerate(site.crossed(variant, SECOND))
        }
        assert failing(on_backup) == {}
        both = {(it, age): sock for it in services for age, sock in enumerate(site.crossed(it))}
        streams = [it for it in services if it.protocol == "TCP"]
        for case in itertools.product(streams, (CLOSE, RESET)):
            both[case] = site.connect(case[0], VIPS[0], next(PORTS))
        wait_until(has_copies, pause=1)

        site.daemons[FIRST].kill()
        site.hosts[FIRST].ip(f"link set {FRONT} down", f"link set {BACK} down")
        site.wait_for_master(SECOND)
        assert failing(both) == {}

        newer = {}
        for variant, how in itertools.product(streams, (CLOSE, RESET)):
            copy = both.pop((variant, how))
            newer[variant, how] = site.connect(variant, VIPS[1], copy.getsockname()[1])
            assert talk(copy) == variant.server
            end(copy, how)  # beside `syn_proxy`, each copy passes that proxy
        keep_silent(site, SECOND, streams[0])
        assert failing(newer | {case: both[case] for case in both if case[0] in streams}) == {}
