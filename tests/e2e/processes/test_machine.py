"""What a start opens and changes on the machine, and what a stop leaves. IPVS is in memory."""

import contextlib
import time
from pathlib import Path

import pytest
from support.pair.joined_pair import joined_pair, web_service
from support.paths import ROOT, TESTS
from support.waiting import LIMIT, wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.sysctl_command import dotted

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIPS = {4: "192.0.2.10", 6: "2001:db8::10"}


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Yield the hosts and a director that is the gateway between both networks."""
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as (hosts, one, _):
        set_sysctls(one.host.name, {"ipv4/ip_forward": "0", "ipv6/conf/all/forwarding": "0"})
        hosts["client"].ip(
            "route add 198.51.100.0/24 via 192.0.2.1", "route add 2001:db8:1::/64 via 2001:db8::1"
        )
        for name in ("far1", "far2"):
            hosts[name].ip(
                "route replace default via 198.51.100.2", "route replace default via 2001:db8:1::2"
            )
        yield hosts, one
        assert not one.daemon.noise


def sysctls(host):
    def read():
        found = {}
        for path in Path("/proc/sys/net").rglob("*"):
            with contextlib.suppress(OSError):
                found[dotted(str(path.relative_to("/proc/sys")))] = path.read_text()
        del found["net.netfilter.nf_conntrack_count"]
        return found

    return inside(host.name, read)


@pytest.mark.parametrize("more", ["", "check_unicast_src no"])
def test_a_unicast_instance_does_not_yield_to_a_stranger_behind_a_router(site, tmp_path, more):
    hosts, director = site

    def text(priority, peer, lines=""):
        return (
            f"vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n"
            f"{lines}\nunicast_peer {{\n{peer}\n}}\nvirtual_ipaddress {{\n{VIPS[4]}\n}}\n}}\n"
        )

    director.host.ip("link delete eth1", "route add default via 192.0.2.254")
    hosts["far1"].ip("route replace default via 198.51.100.254")
    director.daemon.file.write_text(text(100, "192.0.2.2", more))
    director.start(master=True)
    with Daemon(hosts["far1"], tmp_path / "copy.conf", tmp_path / "copy") as copy:
        copy.file.write_text(text(150, "192.0.2.1"))
        mark = time.monotonic()
        copy.start()
        found = "vrrp_state_changed" if more else "vrrp_advert_rejected"
        director.daemon.wait_for(found, since=mark, timeout=LIMIT)
        assert bool(director.daemon.events("vrrp_state_changed", since=mark)) is bool(more)


@pytest.mark.parametrize("name", ["vrrp.51/rp_filter", "all/rp_filter", "eth0/arp_ignore"])
def test_a_sysctl_of_a_vmac_that_another_program_rewrites_is_repaired(site, name):
    _, director = site
    director.daemon.file.write_text(web_service(in_instance="use_vmac\n"))
    director.daemon.start()
    sysctl = dotted(f"net/ipv4/conf/{name}")
    wanted, mark = sysctls(director.host)[sysctl], time.monotonic()
    set_sysctls(director.host.name, {f"ipv4/conf/{name}": "2"})
    director.daemon.wait_for("sysctl_set", since=mark, timeout=LIMIT, sysctl=sysctl)
    assert sysctls(director.host)[sysctl] == wanted


def test_root_runs_no_script_that_every_user_can_write(site, tmp_path):
    _, director = site
    script, trace = tmp_path / "script", tmp_path / "ran"
    script.write_text(f"#!/bin/sh\ntouch {trace}\n")
    script.chmod(0o777)
    uses = f"track_script {{\nit\n}}\nnotify_master {script}\n"
    text = f"vrrp_script it {{\nscript {script}\n}}\n" + web_service(in_instance=uses)
    director.daemon.file.write_text(text)

    def test():
        return director.command("run", "-f", str(director.daemon.file), "--config-test")

    refused = test()
    assert (refused.returncode, f"chmod go-w {script}" in refused.stderr) == (2, True)
    director.start(master=True)
    wait_until(lambda: "writable by everybody" in str(director.snapshot().problems))
    assert director.daemon.stop() == 0
    assert not trace.exists()

    script.chmod(0o755)
    assert test().returncode == 0
    director.start(master=True)
    assert trace.exists()
