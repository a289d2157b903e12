"""Clients come back to the master after another machine said that it has the address."""

# wait_until ends before its loop goes on
# ruff: noqa: B023

import time
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, THEIRS, wait_until
from support.vrrp.two_hosts import DEVICE, inside

from lvskeeper.daemon.router.addresses.claim_listener import UPDATE_DELAY
from lvskeeper.kernel.network.neighbours import NeighbourAnnouncer
from lvskeeper.units import format_address, parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

ADDRESSES: Final = {4: parse_address(VIP), 6: parse_address("2001:db8::100")}
ONCE: Final = ("garp_master_repeat 1", "garp_master_delay 0")


def claimed_by_another(folder: Path) -> None:
    """A machine without VRRP announces the VIPs: we do it again, and its MAC is in the log."""
    more = f"virtual_ipaddress_excluded {{\n {format_address(ADDRESSES[6])}/64\n}}"
    with site(folder, instance("one", *ONCE, more)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        with inside(it.lan.theirs) as interface:
            other = NeighbourAnnouncer(interface)
        mac = next(mac for mac, host in it.lan.macs.items() if host == THEIRS)
        with other:
            for address in ADDRESSES.values():
                it.lan.get_to_know(address)
                wait_until(lambda: it.lan.neighbour(address) == OWN, "it is not known")
                now, since = time.time(), time.monotonic()
                text = format_address(address)

                def is_reported() -> bool:
                    other.announce([address])
                    found = it.daemon.events("vip_claimed", since=since, address=text)
                    return bool(found)

                # The first claims may come before the new master listens
                wait_until(is_reported, "the claim is not reported")
                claimed = it.daemon.wait_for("vip_claimed", since=since, address=text)
                assert (claimed.fields["interface"], claimed.fields["mac"]) == (DEVICE, mac)
                wait_until(
                    lambda: (
                        it.announcements(since=now, vip=text)[-1:]
                        > it.announcements(since=now, vip=text, host=THEIRS)[-1:]
                    ),
                    "it is not announced again",
                )
                wait_until(lambda: it.lan.neighbour(address) == OWN, "clients are lost")
        assert len(it.daemon.events("vip_claimed")) == 2


def port_that_forwards_late(folder: Path) -> None:
    """The switch port of a director is up and forwards nothing: both are master, then it does."""
    vip = ADDRESSES[4]
    with site(folder, instance("one", *ONCE, priority=200), instance("one", *ONCE)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        for _ in range(4):
            since = time.monotonic()
            it.lan.third.ip(f"link set {OWN} nomaster")
            it.wait("MASTER", who=THEIRS, since=since)
            it.wait_for_holders(OWN, THEIRS)
            it.lan.get_to_know(vip)
            wait_until(lambda: it.lan.neighbour(vip) == THEIRS, "the peer is not known")
            it.lan.third.ip(f"link set {OWN} master br0")
            it.wait_for_holders(OWN)
            if not it.lan.neighbour(vip):
                it.lan.get_to_know(vip)  # a client without an entry asks
            wait_until(lambda: it.lan.neighbour(vip) == OWN, "clients stay with the loser")


def taken_over_by_a_stronger_master(folder: Path) -> None:
    """Its announcement comes after its advert: no claim, and no reason to answer."""
    here = instance("one", *ONCE, priority=100)
    there = instance("one", *ONCE, priority=200)
    with site(folder, here, there) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        it.let_run(2 * UPDATE_DELAY)
        # It finds advert and announcement at the same time
        frozen = it.daemon.freeze()
        now, since = time.time(), time.monotonic()
        it.peer.start()
        it.wait("MASTER", who=THEIRS)
        wait_until(lambda: it.announcements(since=now, host=THEIRS) != [], "it is not announced")
        it.daemon.thaw(frozen)
        it.wait("BACKUP", since=since)
        it.wait_for_holders(THEIRS)
        it.let_run(2 * UPDATE_DELAY)
        assert it.daemon.events("vip_claimed") == []
        assert it.announcements(since=now) == []


def virtual_mac_taken_over(folder: Path) -> None:
    """The last frame from the virtual MAC is the new master's, so switches know its port."""
    vips = ("fe80::1:1", "2001:db8::100")
    texts = [
        instance("four", "use_vmac", *ONCE, priority=number)
        + instance("six", "use_vmac", *ONCE, vrid=6, priority=number, vips=vips)
        for number in (100, 200)
    ]
    with site(folder, *texts) as it:
        it.daemon.start()
        for name in ("four", "six"):
            it.wait("MASTER", name=name)
        now, since = time.time(), time.monotonic()
        it.peer.start()
        for name, vrid, vip in (("four", 5, VIP), ("six", 6, vips[1])):
            it.wait("MASTER", name=name, who=THEIRS)
            it.wait("BACKUP", name=name, since=since)
            assert it.daemon.events("vrrp_send_failed") == []
            mac = f"00:00:5e:00:0{1 if vrid == 5 else 2}:0{vrid}"
            first = it.lan.wire.wait_for_advert(THEIRS, vrid, since=now)
            it.lan.wire.wait_for_advert(OWN, vrid, since=first)
            last = it.adverts(since=first, vrid=vrid)[-1]
            wait_until(
                lambda: it.announcements(since=last, vip=vip, host=THEIRS),
                "the new master does not answer the last advert",
            )
            (port,) = {
                line.split()[2]
                for line in it.lan.third.run(
                    ["bridge", "fdb", "show", "br", "br0"]
                ).stdout.splitlines()
                if line.startswith(mac)
            }
            assert port == THEIRS


STORIES: Final[tuple[Story, ...]] = (
    claimed_by_another, port_that_forwards_late, taken_over_by_a_stronger_master,
    virtual_mac_taken_over,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
