"""A director that cannot hold everything leaves the addresses to a healthy peer, if any."""

import json
import sys
import time
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, THEIRS
from support.vrrp.two_hosts import DEVICE
from support.waiting import wait_until

from lvskeeper.lab.daemon import START_TIMEOUT
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

SIDE: Final = "side0"
BESIDE: Final = "198.51.100.100"
SIX: Final = "2001:db8::100"


def _both(*more: str, vips: tuple[str, ...] = (VIP,)) -> tuple[str, str]:
    """Return the configuration of the stronger director, and that of its peer."""
    return (
        instance("one", *more, vips=vips, priority=200),
        instance("one", *more, vips=vips, priority=100),
    )


def _peer_rules(it: Site) -> None:
    it.peer.start()
    it.wait("MASTER", who=THEIRS)
    it.wait_for_holders(THEIRS)


def _make_side(it: Site) -> None:
    for number, host in enumerate((it.lan.own, it.lan.theirs), 1):
        host.ip(
            f"link add {SIDE} type veth peer far0", "link set far0 up", f"link set {SIDE} up",
            f"addr add 198.51.100.{number}/24 dev {SIDE}",
        )  # fmt: skip


def device_of_a_vip_lost(folder: Path) -> None:
    """Adverts go over eth0, which is up; the VIP still goes with its own interface."""
    with site(folder, *_both(vips=(VIP, f"{BESIDE}/24 dev {SIDE}"))) as it:
        _make_side(it)
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        for lose, mend, fault in (
            ("link set far0 down", ("link set far0 up",), f"interface down ({SIDE})"),
            (f"link set {SIDE} down", (f"link set {SIDE} up",), f"interface down ({SIDE})"),
            (f"link del {SIDE}", (), f"interface missing ({SIDE})"),
        ):
            since = time.monotonic()
            it.lan.own.ip(lose)
            it.faults(fault, since=since)
            it.peer.wait_for("vrrp_peer_resigned", since=since, obeyed=True)
            it.wait_for_holders(THEIRS)
            it.wait_for_holders(THEIRS, vip=BESIDE)
            if mend:
                it.lan.own.ip(*mend)
                it.faults("none", since=since)
                it.wait_for_holders(OWN)
                it.wait_for_holders(OWN, vip=BESIDE)


ROUTES: Final = "virtual_routes {\n 203.0.113.0/24 via 198.51.100.9\n}"
REFUSED: Final = (
    "partly refused by the kernel (add route 203.0.113.0/24 via 198.51.100.9: Network is "
    "unreachable)"
)


def gives_way_to_a_healthy_peer(folder: Path) -> None:
    """The route of the stronger one has no gateway: its healthy peer stays master."""
    with site(folder, *_both(ROUTES)) as it:
        it.lan.theirs.ip(f"addr add 198.51.100.2/24 dev {DEVICE}")
        _peer_rules(it)
        since, now = time.monotonic(), time.time()
        it.daemon.start()
        it.impairments(REFUSED)
        refused = it.daemon.wait_for("vip_refused")
        assert refused.fields["what"] == "add route 203.0.113.0/24 via 198.51.100.9"
        # What it cannot hold it tries again, and that is seen nowhere
        it.lan.own.ip("addr add 203.0.113.9/32 dev lo", "addr del 203.0.113.9/32 dev lo")
        it.let_run(2, THEIRS)
        assert it.priorities(since=now) == []
        assert it.announcements(since=now) == []
        assert it.peer.events("vrrp_state_changed", since=since) == []
        assert len(it.daemon.events("vip_refused")) == 1
        it.lan.own.ip(f"addr add 198.51.100.1/24 dev {DEVICE}")
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        assert "via 198.51.100.9" in it.lan.own.run(["ip", "route"]).stdout


def serves_what_both_can(folder: Path) -> None:
    """Neither director can install the route: one has the address, until one of them can."""
    with site(folder, *_both(ROUTES)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        wait_until(lambda: len(it.lan.holders(parse_address(VIP))) == 1, it.story)
        it.impairments(REFUSED)
        (holder,) = it.lan.holders(parse_address(VIP))
        other = THEIRS if holder == OWN else OWN
        since = time.monotonic()
        number = 1 if other == OWN else 2
        host = it.lan.own if other == OWN else it.lan.theirs
        it.let_run(2, holder)
        assert it.lan.holders(parse_address(VIP)) == [holder]
        # The other one becomes healthy, and takes over
        host.ip(f"addr add 198.51.100.{number}/24 dev {DEVICE}")
        it.wait("MASTER", who=other, since=since)
        it.wait_for_holders(other)


def ipv6_switched_off(folder: Path) -> None:
    """Without IPv6 an address of it has no place: the other addresses go with it to the peer."""
    more = f"virtual_ipaddress_excluded {{\n {SIX}/64\n}}"
    off = ["sysctl", "-qw", f"net.ipv6.conf.{DEVICE}.disable_ipv6=1"]
    with site(folder, *_both(more)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        since = time.monotonic()
        it.lan.own.run(off)
        it.wait("BACKUP", since=since)
        it.wait_for_holders(THEIRS)
        it.wait_for_holders(THEIRS, vip=SIX)
        # The daemon names the cause a moment later: the machine's addresses might come back.
        cause = f"no IPv6 on interface ({DEVICE})"
        wait_until(
            lambda: any(
                cause in one.fields["impairments"] for one in it.daemon.events("vrrp_impaired")
            ),
            "the cause is not named",
        )
        it.daemon.request_reports()
        why = it.daemon.wait_for("vrrp_report", since=since).fields["why"]
        assert cause in why, why
        # Without IPv6 on both, the IPv4 address stays
        it.lan.theirs.run(off)
        it.peer.wait_for("vrrp_impaired", since=since)
        it.let_run(2)
        assert len(it.lan.holders(parse_address(VIP))) == 1
        since = time.monotonic()
        it.lan.own.run(["sysctl", "-qw", f"net.ipv6.conf.{DEVICE}.disable_ipv6=0"])
        it.wait_for_holders(OWN)
        it.wait_for_holders(OWN, vip=SIX)


def without_the_privilege(folder: Path) -> None:
    """A daemon that may not change addresses knows it from the start, and stays silent."""
    strong, weak = _both()
    with site(folder, strong, weak) as it:
        _peer_rules(it)
        since, now = time.monotonic(), time.time()
        log = folder / "log"
        with log.open("w") as out:
            it.lan.own.popen(
                ["setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin", sys.executable,
                 "-m", "lvskeeper", "run", "-f", str(it.daemon.file), "--run-dir",
                 str(folder / "run-weak"), "--log-format", "json"],
                stderr=out,
            )  # fmt: skip

        def faults() -> list[str]:
            events = [json.loads(line) for line in log.read_text().splitlines()]
            return [line["faults"] for line in events if line["event"] == "vrrp_faults_changed"]

        wait_until(lambda: bool(faults()), log.read_text, limit=START_TIMEOUT)
        assert faults() == [
            f"refused by the kernel (add address {VIP}/32 dev {DEVICE}: Operation not permitted)"
        ]
        it.let_run(2, THEIRS)
        assert it.priorities(since=now) == []
        assert it.peer.events("vrrp_state_changed", since=since) == []
        it.wait_for_holders(THEIRS)


STORIES: Final[tuple[Story, ...]] = (
    device_of_a_vip_lost, gives_way_to_a_healthy_peer, serves_what_both_can, ipv6_switched_off,
    without_the_privilege,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
