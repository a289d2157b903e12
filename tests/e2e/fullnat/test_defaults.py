"""What FULLNAT does without being told: its own timeouts, and the place of the LIPs."""

import re

import pytest
from support.networks.shared_site import FIRST, PORTS, SECOND, VIPS, SharedSite, variants
from support.networks.site_of_clients import BACK, LIPS, address
from support.traffic.scripted_servers import CLOSE, talk
from support.waiting import wait_until

from lvskeeper.lab.netns import set_sysctls

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.integration]

SERVICES = variants()
TIME_WAIT = "netfilter/nf_conntrack_tcp_timeout_time_wait"


def read(site, file):
    return site.hosts[FIRST].run(["cat", file]).stdout


def seconds_left(site, port):
    pattern = rf"(?m)^\S+ +\d+ \w+ +\d+ (\d+) .*sport={port} dport=800"
    return int(re.search(pattern, read(site, "/proc/net/nf_conntrack"))[1])


def time_wait(site, variant):
    with site.connect(variant, VIPS[0], port := next(PORTS)) as sock:
        assert talk(sock, CLOSE) == "closed"
    return seconds_left(site, port)


def test_connections_have_their_own_timeouts_through_a_reload_and_a_flush(tmp_path):
    with SharedSite(tmp_path, [FIRST], SERVICES).running() as site:
        site.reload(FIRST, lambda text: text.replace("udp 30", "udp 400"))
        flows = [site.connect(variant, VIPS[0], next(PORTS)) for variant in SERVICES[:2]]
        assert [60 < time_wait(site, variant) <= 65 for variant in SERVICES[2:]] == [True, True]
        assert read(site, "/proc/sys/net/netfilter/nf_conntrack_udp_timeout") == "30\n"

        site.vips = (*VIPS, 102)  # with another LIP, this reload rewrites both tables
        more = f"lips {{\n{address(BACK, 4, 202)}\n"
        site.reload(FIRST, lambda text: text.replace("lips {\n", more))
        for flow, variant in zip(flows, SERVICES, strict=False):
            assert talk(flow) == variant.server
            assert seconds_left(site, flow.getsockname()[1]) > 390

        site.hosts[FIRST].run(["nft", "flush ruleset"])
        wait_until(
            lambda: "time_wait : 65" in site.hosts[FIRST].run(["nft", "list ruleset"]).stdout
        )
        site.daemons[FIRST].wait_for("ruleset_repaired")
        assert time_wait(site, SERVICES[2]) <= 65

        set_sysctls(site.hosts[FIRST].name, {TIME_WAIT: "200"})
        wait_until(lambda: time_wait(site, SERVICES[2]) > 190, pause=1)


def test_lips_move_with_the_vips_unless_the_machine_has_them(tmp_path):
    first, own, late = address(BACK, 4, LIPS[0]), address(BACK, 4, 210), "10.5.0.200"

    def lips_of(number):
        shown = site.hosts[number].run(["ip", "-o", "address", "show", BACK]).stdout
        return {lip for lip in (*moving, own, late) if f" {lip}/" in shown}

    moving = {address(BACK, family, it) for family in (4, 6) for it in LIPS}
    with SharedSite(tmp_path, [FIRST, SECOND], SERVICES).running() as site:
        wait_until(lambda: (lips_of(FIRST), lips_of(SECOND)) == (moving, set()), pause=0.5)
        for number, daemon in site.daemons.items():
            assert "nothing to do" in site.command(number, "plan", str(daemon.file))

        for number in site.daemons:  # to a device on each director, and back
            site.reload(number, lambda text: text.replace(f"{first}\n", f"{first} {BACK}\n"))
            wait_until(lambda number=number: first in lips_of(number), pause=0.5)
            site.reload(number)
        wait_until(lambda: (lips_of(FIRST), lips_of(SECOND)) == (moving, set()), pause=0.5)

        site.hosts[FIRST].ip(f"address add {own} dev {BACK}")
        site.reload(FIRST, lambda text: text.replace("lips {\n", f"lips {{\n{own}\n{late}\n"))
        assert lips_of(FIRST) == moving | {own}

        # As DHCP does: one address goes for a moment, and a network comes after the start.
        site.hosts[FIRST].ip(
            f"address del {own}/32 dev {BACK}", f"address add 10.5.0.1/24 dev {BACK}"
        )
        wait_until(lambda: late in lips_of(FIRST), pause=0.5)
        assert own not in lips_of(FIRST)
        site.hosts[FIRST].ip(f"address add {own} dev {BACK}")

        site.daemons[FIRST].stop()
        wait_until(lambda: (lips_of(FIRST), lips_of(SECOND)) == ({own}, moving), pause=0.5)
        assert talk(site.connect(SERVICES[2], VIPS[0], next(PORTS))) == SERVICES[2].server
