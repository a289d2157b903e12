"""Two services lead to one port of a real server, and a client uses one port for both."""

import contextlib
import itertools
import socket
import time
from typing import NamedTuple

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.site_of_clients import (
    BACK,
    FAMILIES,
    FRONT,
    KINDS,
    LIPS,
    OUTSIDE,
    Site,
    address,
)
from support.traffic.scripted_servers import CLOSE, RESET, ScriptedServers, talk
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.netns import inside

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.long,
    pytest.mark.timeout(900),
    NEEDS_PROGRAMS,
]

FIRST, SECOND, SERVER = 1, 2, 21
VIPS = 100, 101
ANSWER_TIMEOUT = 8.0
FIN_TIMEOUT = UDP_TIMEOUT = 30
SILENCE = FIN_TIMEOUT + 15
"""Seconds; longer than IPVS keeps a connection after a FIN, a reset or a datagram."""
PORTS = itertools.count(20000)


class Variant(NamedTuple):
    protocol: str
    keyword: str
    port: int
    family: int

    @property
    def server(self):
        return address(BACK, self.family, SERVER)


def variants(*keywords):
    kinds = [("UDP", ""), *(("TCP", keyword) for keyword in ("", *keywords))]
    return [
        Variant(*kind, port, family) for port, kind in enumerate(kinds, 8000) for family in FAMILIES
    ]


class SharedSite(Site):
    """Each variant has two VIPs before one server. The file names its LIPs once."""

    def __init__(self, folder, directors, services):
        super().__init__(folder, directors, [SERVER], services)
        self.scripted, self.sockets, self.vips = ScriptedServers(), contextlib.ExitStack(), VIPS

    def _text(self, number):
        lips = [address(BACK, family, it) for family in FAMILIES for it in LIPS]
        text = f"global_defs {{\nlvs_timeouts tcpfin {FIN_TIMEOUT} udp {UDP_TIMEOUT}\n}}\n"
        text += "local_address_group lips {\n" + "\n".join(lips) + "\n}\n"
        text += "vrrp_sync_group all {\ngroup {\nv4\nv6\n}\n}\n"
        if len(self.daemons) > 1:
            own, peer = (address(BACK, 4, it) for it in (number, FIRST + SECOND - number))
            text += f"state_sync {{\ninterface {BACK}\naddress {own}\npeer {peer}\n}}\n"
        for family in FAMILIES:
            vips = "\n".join(address(FRONT, family, it) for it in VIPS)
            text += (
                f"vrrp_instance v{family} {{\nversion 3\ninterface {FRONT}\nvirtual_router_id 51\n"
                f"priority {250 - 50 * number}\nvirtual_ipaddress {{\n{vips}\n}}\n}}\n"
            )
        for it, vip in itertools.product(self.services, self.vips):
            text += (
                f"virtual_server {address(FRONT, it.family, vip)} {it.port} {{\nlb_algo rr\n"
                f"protocol {it.protocol}\nlb_kind FNAT\nladdr_group_name lips\n{it.keyword}\n"
                f"real_server {it.server} {it.port} {{\n}}\n}}\n"
            )
        return text

    @contextlib.contextmanager
    def _serving(self):
        for it in self.services:
            self.scripted.listen(self.hosts[SERVER], it.server, it.port, KINDS[it.protocol])
        with self.scripted, self.sockets:
            yield

    def connect(self, variant, vip, port, client=OUTSIDE):
        kind = FAMILIES[variant.family], KINDS[variant.protocol]
        sock = inside(self.hosts[client].name, lambda: socket.socket(*kind))
        self.sockets.enter_context(sock).settimeout(ANSWER_TIMEOUT)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address(FRONT, variant.family, client), port))
        sock.connect((address(FRONT, variant.family, vip), variant.port))
        assert talk(sock) == variant.server
        return sock

    def crossed(self, variant, client=OUTSIDE):
        """Return an older and a newer connection from one port."""
        port = next(PORTS)
        return [self.connect(variant, vip, port, client) for vip in VIPS]

    def established(self, number):
        listing = self.hosts[number].run(["cat", "/proc/net/ip_vs_conn"]).stdout
        return listing.count("ESTABLISHED")


def failing(connections):
    """Return the wrong answers of the *connections*, which have their variant and case as keys."""
    answers = {case: talk(sock) for case, sock in connections.items()}
    return {case: answer for case, answer in answers.items() if answer != case[0].server}


def end(variant, sock, how):
    if how is RESET and variant.keyword == "syn_proxy":
        sock.send(how)  # the kernel's proxy gives the reset a wrong sequence number
    elif how is not None:
        assert talk(sock, how) == {CLOSE: "closed", RESET: "ConnectionResetError"}[how]
    sock.close()


def survivors(site, services):
    """End one of each two connections in each way; return the others."""
    left = {}
    for variant in (it for it in services if it.protocol == "TCP"):
        for ending, how in itertools.product((0, 1), (CLOSE, RESET, None)):
            both = site.crossed(variant)
            end(variant, both[ending], how)
            left[variant, ending, how] = both[1 - ending]
    return left


@pytest.mark.parametrize(
    "keywords",
    [("syn_proxy", "toa", "proxy_protocol v2", "redispatch"), ("fast_path",)],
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
        time.sleep(SILENCE)
        still_open = len(left) + sum(variant.protocol == "TCP" for variant, *_ in both)
        assert site.established(FIRST) == still_open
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
        for _ in range(SILENCE):
            for sender, lip, client in streams:
                sender.sendto(b"more", lip)
                assert client.recv(9) == b"more"
            time.sleep(1)

        older = {(variant,): site.crossed(variant)[0] for variant in services}
        daemon, site.vips = site.daemons[FIRST], VIPS[:1]
        daemon.file.write_text(site._text(FIRST))
        daemon.wait_for("reload_applied", since=daemon.reload())
        assert failing(older) == {}


def test_both_connections_survive_a_fail_over_and_spare_each_other_after_it(tmp_path):
    services = variants("syn_proxy")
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
            end(variant, copy, how)
        time.sleep(SILENCE)
        assert failing(newer | {case: both[case] for case in both if case[0] in streams}) == {}
