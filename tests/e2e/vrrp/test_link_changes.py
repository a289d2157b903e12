"""Interfaces that come, go, flap or lose their address: the instance has a reason, and heals."""

import time
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, THEIRS, wait_until
from support.vrrp.two_hosts import DEVICE

from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.units import format_address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

LATE: Final = "late0"


def interface_comes_and_goes(folder: Path) -> None:
    """The interface is missing at the start, appears, is deleted, and is created again."""
    text = f"global_defs {{\n dynamic_interfaces\n}}\n{instance(device=LATE)}"
    with site(folder, text) as it:
        it.daemon.start()
        it.faults(f"interface missing ({LATE}), no source address")
        _make_and_wait(it)
        since = time.monotonic()
        it.lan.own.ip(f"link del {LATE}")
        it.faults(f"interface missing ({LATE}), no source address", since=since)
        it.wait_for_holders()
        _make_and_wait(it)
        assert it.daemon.events("vip_refused", "vrrp_socket_failed", "role_died") == []


def _make_and_wait(it: Site) -> None:
    since = time.monotonic()
    it.lan.own.ip(
        f"link add {LATE} type veth peer late1", "link set late1 up", f"link set {LATE} up",
        f"addr add 198.51.100.1/24 dev {LATE}",
    )  # fmt: skip
    it.wait("MASTER", since=since)
    it.wait_for_holders(OWN)
    assert VIP in it.addresses(LATE)
    it.daemon.request_reports()
    event = it.daemon.wait_for("vrrp_report", since=since)
    assert event.fields["sent"] > 0
    assert event.fields["announced"].startswith(f"{VIP} "), event


def flapping_is_damped(folder: Path) -> None:
    """The first failure heals at once; then a link has to be up for 1 s, for 2 s, and so on."""
    with site(folder, instance()) as it:
        it.daemon.start()
        it.wait("MASTER")
        for flaps, hold in ((0, 0.0), (1, 1.0), (2, 2.0)):
            since = time.monotonic()
            it.lan.own.ip(f"link set {DEVICE} down")
            down = it.daemon.wait_for("link_changed", since=since, change="down")
            assert down.fields["flaps"] == flaps
            now = time.time()
            it.lan.own.ip(f"link set {DEVICE} up")
            up = it.daemon.wait_for("link_changed", since=since, change="up")
            held = it.daemon.events("link_changed", since=since, change="held down")
            assert len(held) == bool(hold)
            # test_interface_monitor.py has the upper bound, on the steady clock
            assert up.at - now > hold - 0.01
            it.faults("none", since=since)
            it.wait("MASTER", since=since)
            it.wait_for_holders(OWN)


def no_source_address(folder: Path) -> None:
    """Without an address of its own the instance cannot speak; another address will do."""
    with site(folder, instance()) as it:
        it.daemon.start()
        it.wait("MASTER")
        now, since = time.time(), time.monotonic()
        # the second one is a secondary of the first, and goes with it
        it.lan.own.ip(f"addr del 192.0.2.1/24 dev {DEVICE}")
        it.faults("no source address", since=since)
        it.wait("FAULT", since=since)
        it.wait_for_holders()
        it.lan.own.ip(f"addr add 192.0.2.21/24 dev {DEVICE}")
        it.faults("none", since=since)
        it.wait("MASTER", since=since)
        it.wait_for_holders(OWN)
        assert it.priorities(since=now)[-1] == 100


def source_lost(folder: Path) -> None:
    """Who loses its address resigns with it: the peer need not wait for silence."""
    with site(folder, instance(priority=200), instance(priority=100)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        since = time.monotonic()
        it.lan.own.ip(f"addr del 192.0.2.1/24 dev {DEVICE}")
        it.faults("no source address", since=since)
        it.peer.wait_for("vrrp_peer_resigned", since=since, peer="192.0.2.1", obeyed=True)
        took = it.wait("MASTER", who=THEIRS, since=since)
        assert took.fields["cause"] == "the master resigned"
        it.wait_for_holders(THEIRS)


def interface_renamed(folder: Path) -> None:
    """A master whose interface gets another name resigns, and leaves no address on it."""
    with site(folder, *(instance(priority=number, interval=2) for number in (200, 100))) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        since = time.monotonic()
        it.lan.own.ip(f"link set {DEVICE} name lan0")
        it.peer.wait_for("vrrp_peer_resigned", since=since, peer="192.0.2.1", obeyed=True)
        it.wait("MASTER", who=THEIRS, since=since)
        wait_until(lambda: VIP not in it.addresses("lan0"), "the address stays")


def secondary_source(folder: Path) -> None:
    """A VIP stands before the machine's own address: that one stays, and is the source."""
    with site(folder, instance(vips=(f"{VIP}/24",))) as it:
        it.lan.own.run(["ip", "-4", "address", "flush", "dev", DEVICE])
        it.lan.own.ip(f"addr add {VIP}/24 dev {DEVICE}", f"addr add 192.0.2.1/24 dev {DEVICE}")
        assert it.addresses()["192.0.2.1"].get("secondary")
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        # Now another address is the first one, and the source is a secondary of it
        it.lan.own.run(["sysctl", "-qw", f"net.ipv4.conf.{DEVICE}.promote_secondaries=1"])
        it.lan.own.ip(f"addr add 192.0.2.11/24 dev {DEVICE}")
        since, now = time.monotonic(), time.time()
        it.lan.own.ip(f"addr del 192.0.2.1/24 dev {DEVICE}")
        assert it.addresses()["192.0.2.11"].get("secondary")
        wait_until(lambda: "192.0.2.11" in sources(it, now), "it is silent")
        assert it.daemon.events("vrrp_state_changed", "vip_lost", since=since) == []
        assert it.daemon.stop() == 0
        assert "192.0.2.11" in it.addresses()
        assert VIP not in it.addresses()


def new_mac_is_announced(folder: Path) -> None:
    mac, vip = "02:00:00:00:00:77", parse_address(VIP)
    with site(folder, instance("one", "garp_master_delay 0")) as it:
        it.daemon.start()
        it.wait_for_holders(OWN)
        it.lan.get_to_know(vip)
        wait_until(lambda: it.lan.neighbour(vip) == OWN, "the client does not find the master")
        it.let_run(1)
        now = time.time()
        it.lan.own.ip(f"link set {DEVICE} address {mac}")
        it.lan.macs[mac] = "new"
        wait_until(lambda: it.announcements(since=now), "it announces nothing")
        assert it.lan.neighbour(vip) == "new"


def sources(it: Site, since: float) -> set[str]:
    """Return where our adverts came from since a time of day."""
    return {
        format_address(frame.what.source)
        for frame in it.lan.wire.settled()
        if frame.host == OWN and frame.at >= since and isinstance(frame.what, Received)
    }


STORIES: Final[tuple[Story, ...]] = (
    interface_comes_and_goes, flapping_is_damped, no_source_address, source_lost,
    interface_renamed, secondary_source, new_mac_is_announced,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
