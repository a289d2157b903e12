"""Two daemons with BFD between them: fast fail-over, its false alarms, and tracked sessions.

Adverts alone would show a dead master only after 6 seconds, so the reported cause is what counts.
"""

from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, THEIRS
from support.vrrp.two_hosts import DEVICE
from support.waiting import LIMIT

pytestmark = [pytest.mark.integration, pytest.mark.root]

BFD: Final = "no BFD packet from the master"
FAST: Final = ("down_timer_adverts 60", "fast_failover 100 5")
DROP: Final = (
    "add table inet t; add chain inet t i { type filter hook input priority 0; }; "
    "add rule inet t i udp dport 3784 drop"
)
STRONG: Final = instance("one", "state MASTER", *FAST, priority=200)
WEAK: Final = instance("one", *FAST, priority=100)


def _start_both(it: Site) -> None:
    it.daemon.start()
    it.wait("MASTER")
    it.peer.start()
    it.wait("BACKUP", who=THEIRS)
    it.peer.wait_for("bfd_session_up", timeout=LIMIT)
    it.wait_for_holders(OWN)


def frozen_master(folder: Path) -> None:
    """The backup takes over because of BFD, and yields when the master continues."""
    with site(folder, STRONG, WEAK) as it:
        _start_both(it)
        frozen = it.daemon.freeze()
        assert it.wait("MASTER", who=THEIRS).fields["cause"] == BFD
        it.wait_for_holders(OWN, THEIRS)
        it.daemon.thaw(frozen)
        it.wait_for_holders(OWN)


def frozen_master_with_ipv6_and_a_vmac(folder: Path) -> None:
    """BFD uses the addresses of the adverts: link-local ones on the interface below the VMAC."""
    strong, weak = (
        instance("one", "use_vmac", *more, priority=priority, vips=("fe80::5", "2001:db8::100/64"))
        for priority, more in ((200, ("state MASTER", *FAST)), (100, FAST))
    )
    with site(folder, strong, weak) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.peer.wait_for("bfd_session_up", timeout=LIMIT)
        it.daemon.freeze()
        assert it.wait("MASTER", who=THEIRS).fields["cause"] == BFD


def frozen_master_with_unicast_and_no_interface(folder: Path) -> None:
    """The addresses alone say where the sessions are."""
    strong, weak = (
        instance("one", *more, f"unicast_src_ip 192.0.2.{own}", "unicast_peer {",
                 f"192.0.2.{peer}", "}", priority=priority, vips=(f"{VIP} dev {DEVICE}",),
        ).replace(f"interface {DEVICE}\n", "\n")
        for own, peer, priority, more in ((1, 2, 200, ("state MASTER", *FAST)), (2, 1, 100, FAST))
    )  # fmt: skip
    with site(folder, strong, weak) as it:
        _start_both(it)
        it.daemon.freeze()
        assert it.wait("MASTER", who=THEIRS).fields["cause"] == BFD


def killed_master(folder: Path) -> None:
    """All processes of the master are killed at once."""
    with site(folder, STRONG, WEAK) as it:
        _start_both(it)
        it.daemon.kill()
        assert it.wait("MASTER", who=THEIRS).fields["cause"] == BFD


def only_bfd_packets_are_lost(folder: Path) -> None:
    """A firewall drops them: the master stays, and the backup ignores BFD for a while."""
    with site(folder, STRONG, WEAK) as it:
        _start_both(it)
        it.lan.theirs.run(["nft", DROP])
        alarm = it.peer.wait_for("vrrp_bfd_false_alarm", timeout=LIMIT)
        assert alarm.fields["master"] == "192.0.2.1"
        it.wait_for_holders(OWN)


def tracked_session(folder: Path) -> None:
    """Its status changes the priority, or causes FAULT."""
    session = "bfd_instance peer {{\n neighbor_ip 192.0.2.{}\n min_rx 100\n min_tx 100\n}}\n"
    both = instance("one", "track_bfd {", "peer weight 50", "}") + instance(
        "two", "track_bfd {", "peer", "}", vrid=6, vips=("192.0.2.101",)
    )
    with site(folder, session.format(2) + both, session.format(1)) as it:
        it.daemon.start()
        it.wait("FAULT", name="two")
        it.peer.start()
        it.wait("BACKUP", name="two")
        up = it.daemon.wait_for("vrrp_priority_changed", timeout=LIMIT, instance="one", new=150)
        it.peer.kill()  # an orderly end would say nothing about the path
        it.wait("FAULT", name="two", since=up.seen)
        down = it.daemon.wait_for(
            "vrrp_priority_changed", timeout=LIMIT, since=up.seen, instance="one", new=100
        )
        assert down.at > up.at


STORIES: Final[tuple[Story, ...]] = (
    frozen_master,
    frozen_master_with_ipv6_and_a_vmac,
    frozen_master_with_unicast_and_no_interface,
    killed_master,
    only_bfd_packets_are_lost,
    tracked_session,
)

ends, test_story = side_by_side(STORIES)
