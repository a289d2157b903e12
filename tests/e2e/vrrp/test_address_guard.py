"""The daemon and those who take its addresses away, or find what it left: stories of real pairs."""

import subprocess
import time
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, PROMPT, THEIRS, wait_until
from support.vrrp.two_hosts import DEVICE

from lvskeeper.daemon.router.role import UPKEEP_INTERVAL

pytestmark = [pytest.mark.integration, pytest.mark.root]

FENCE: Final = 2.0


def vip_deleted_by_hand(folder: Path) -> None:
    """It is back and announced within a second, and the log names the process."""
    with site(folder, instance()) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        wait_until(lambda: len(it.announcements(since=0)) >= 5, "no first announcements")
        hand = it.lan.own.popen(["ip", "-batch", "-"], stdin=subprocess.PIPE)
        assert hand.stdin is not None
        since, now = time.monotonic(), time.time()
        hand.stdin.write(f"address del {VIP}/32 dev {DEVICE}\n")
        hand.stdin.flush()
        lost = it.daemon.wait_for("vip_lost", since=since)
        assert lost.fields["lost"] == f"{VIP}/32 dev {DEVICE}"
        assert (lost.fields["by"], lost.fields["count"]) == (f"process {hand.pid} (ip)", 1)
        it.wait_for_holders(OWN)
        wait_until(lambda: len(it.announcements(since=now)) >= 5, "it is not announced")
        # Adverts count the time in which the router ran: ten of them are a second
        announced = it.announcements(since=now)[0]
        assert len([at for at in it.adverts(since=lost.at) if at < announced]) < 10
        assert it.daemon.events("vrrp_state_changed", since=since) == []


def vip_added_by_hand_to_a_backup(folder: Path) -> None:
    """It is gone at once, whatever its prefix length, and the log names the process."""
    with site(folder, instance(priority=200), instance(priority=100)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        for prefix in (32, 24):
            hand = it.lan.theirs.popen(["ip", "-batch", "-"], stdin=subprocess.PIPE)
            assert hand.stdin is not None
            since = time.monotonic()
            hand.stdin.write(f"address add {VIP}/{prefix} dev {DEVICE}\n")
            hand.stdin.flush()
            stray = it.peer.wait_for("vip_stray", since=since)
            assert stray.fields["address"] == f"{VIP}/{prefix} dev {DEVICE}"
            assert stray.fields["instance"] == "one"
            assert stray.fields["by"] == f"process {hand.pid} (ip)"
            it.wait_for_holders(OWN)
        assert it.daemon.events("vip_stray", "vip_lost") == []


def vip_that_a_reload_finds_on_a_backup(folder: Path) -> None:
    """An address becomes a virtual one: it goes from the backup. Others of the machine stay."""
    second, own = "192.0.2.101", "192.0.2.77"
    fault = "vrrp_script bad {\n script /bin/false\n interval 1\n}\n"
    mine = instance("own", "track_script {\n bad\n}", vrid=7, priority=255, vips=(f"{own}/32",))
    text = fault + instance("two", "track_script {\n bad\n}", vrid=6, vips=(second,)) + mine
    with site(folder, instance()) as it:
        it.lan.own.ip(*(f"addr add {each}/32 dev {DEVICE}" for each in (second, own)))
        it.daemon.start()
        it.wait("MASTER")
        assert second in it.addresses()
        since = it.reload(instance() + text)
        stray = it.daemon.wait_for("vip_stray", since=since)
        assert stray.fields["address"] == f"{second}/32 dev {DEVICE}"
        it.wait("FAULT", name="own")
        it.let_run(2 * UPKEEP_INTERVAL)
        assert second not in it.addresses()
        assert {own, VIP, "192.0.2.1"} <= it.addresses().keys()
        assert it.daemon.stop() == 0
        assert {own, "192.0.2.1"} <= it.addresses().keys()


def all_flushed(folder: Path) -> None:
    """Every address of the interface goes, then the link; it heals when the own address is back."""
    with site(folder, instance()) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        since = time.monotonic()
        it.lan.own.run(["ip", "address", "flush", "dev", DEVICE])
        it.faults("no source address", since=since)
        it.lan.own.ip(f"link set {DEVICE} down")
        it.faults(f"interface down ({DEVICE}), no source address", since=since)
        it.wait_for_holders()
        since, now = time.monotonic(), time.time()
        it.lan.own.ip(f"link set {DEVICE} up", f"addr add 192.0.2.1/24 dev {DEVICE}")
        it.faults("none", since=since)
        it.wait("MASTER", since=since)
        it.wait_for_holders(OWN)
        wait_until(lambda: bool(it.announcements(since=now)), "it is not announced")
        assert it.priorities(since=now)[-1] == 100


def same_subnet_first(folder: Path) -> None:
    """A VIP that stands first in its network takes no other address along when it goes."""
    # With the global scope, the router would move the VIP behind the other address.
    long, short = f"{VIP}/24 scope link", "198.51.100.100"
    text = instance("one", "promote_secondaries", vips=(long, short))
    with site(folder, text) as it:
        it.lan.own.run(["ip", "-4", "address", "flush", "dev", DEVICE])
        it.lan.own.ip(f"addr add 203.0.113.1/24 dev {DEVICE}")
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        others = "192.0.2.7/24 scope link", "198.51.100.7/24"
        it.lan.own.ip(*(f"addr add {own} dev {DEVICE}" for own in others))
        assert it.addresses()["192.0.2.7"].get("secondary"), it.addresses()
        assert it.daemon.stop() == 0
        left = it.addresses()
        assert {"203.0.113.1", "192.0.2.7", "198.51.100.7"} <= left.keys()
        assert not {VIP, short} & left.keys()
        assert not left["192.0.2.7"].get("secondary")


def leftovers(folder: Path) -> None:
    """What an earlier router left is gone before the instance takes part."""
    patient = instance("one", "down_timer_adverts 100", interval=10)  # it never takes over here
    with site(folder, patient) as it:
        it.lan.own.ip(f"addr add {VIP}/32 dev {DEVICE}")
        it.daemon.start()
        (gone,) = it.daemon.events("vips_released", instance="earlier run")
        assert gone.fields["addresses"] == f"{VIP}/32 dev {DEVICE}"
        assert gone.at < it.wait("BACKUP").at
        assert VIP not in it.addresses()
        it.reload(instance(vrid=6))
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        since = time.monotonic()
        it.daemon.kill()
        assert VIP in it.addresses()
        it.daemon.file.write_text(PROMPT + patient.replace("_id 5", "_id 6"))
        it.daemon.start()
        it.daemon.wait_for("vips_released", since=since, instance="earlier run")
        assert VIP not in it.addresses()


def fence(folder: Path) -> None:
    """The kernel itself removes a fenced VIP soon after all our processes died, not before."""
    text = f"global_defs {{\n vrrp_fence {FENCE:g}\n}}\n{instance()}"
    with site(folder, text) as it:
        it.daemon.start()
        it.wait("MASTER")
        began = it.wait_for_holders(OWN)
        while time.monotonic() < began + 1.5 * FENCE:
            assert 0 < it.addresses()[VIP]["valid_life_time"] <= FENCE
            time.sleep(0.1)
        assert it.daemon.events("vip_lost") == []
        killed = time.monotonic()
        it.daemon.kill()
        # The lifetimes above say how soon it goes; most of the last one is still to come
        assert it.wait_for_holders() - killed > FENCE / 4


def announced_aside(folder: Path) -> None:
    """A VMAC from which no advert comes is announced now and then, so that switches remember it."""
    more = (
        "use_vmac", "vmac_xmit_base",
        "garp_master_repeat 1", "garp_master_delay 0", "garp_extra_if 1",
    )  # fmt: skip
    with site(folder, instance("one", *more)) as it:
        now = time.time()
        it.daemon.start()
        it.wait("MASTER")

        def pauses():
            times = it.announcements(since=now)
            return sum(later - earlier > 0.5 for earlier, later in pairwise(times))

        # A stall of the machine causes further announcements, so their number says nothing
        wait_until(lambda: pauses() >= 3, "they do not come one after the other")


STORIES: Final[tuple[Story, ...]] = (
    vip_deleted_by_hand, vip_added_by_hand_to_a_backup, vip_that_a_reload_finds_on_a_backup,
    all_flushed, same_subnet_first, leftovers, fence, announced_aside,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
