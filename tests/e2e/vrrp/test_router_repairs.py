"""What the router role does to the addresses, devices and tables of a real kernel, or lets be."""

import json
import os
import resource
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from itertools import groupby, pairwise
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.networks.fullnat_net import namespace
from support.vrrp.lan import Announced, Wire, lan, wait_until
from support.vrrp.two_hosts import DEVICE
from support.waiting import LIMIT

from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.router.addresses.vip_manager import ROUTE_CHECK_DELAY
from lvskeeper.daemon.router.role import UPKEEP_INTERVAL
from lvskeeper.daemon.runtime.open_files import MAX_FILES
from lvskeeper.kernel.nft.client import SEARCH_PATH
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

OWN: Final = "192.0.2.1"
"""The machine's own address on :data:`DEVICE`."""
VIP: Final = "192.0.2.100"
SECOND: Final = "192.0.2.101"
MOVING: Final = "192.0.2.102"

NEWS: Final = 8_000
"""Twice as many changes overflow the notifications of a frozen router."""
_ETH_P_IP, _ETH_P_ARP, _VRRP = 0x0800, 0x0806, 112


def instance(name: str, vrid: int, vips: tuple[str, ...], *more: str, priority: int = 100) -> str:
    body = "\n  ".join([
        f"interface {DEVICE}", f"virtual_router_id {vrid}", f"priority {priority}", "version 3",
        "advert_int 0.1", *more, "virtual_ipaddress {", *vips, "}",
    ])  # fmt: skip
    return f"vrrp_instance {name} {{\n  {body}\n}}\n"


class Machine:
    def __init__(self, host: Namespace, daemon: Daemon, wire: Wire) -> None:
        self.host = host
        self.daemon = daemon
        self.wire = wire

    def addresses(self) -> dict[str, list[str]]:
        """Return the IPv4 addresses of each device."""
        shown = json.loads(self.host.run(["ip", "-4", "-j", "address", "show"]).stdout)
        return {
            link["ifname"]: sorted(each["local"] for each in link["addr_info"]) for link in shown
        }

    def has(self, *addresses: str, device: str = DEVICE) -> None:
        """Wait until *device* has *addresses* and no others."""
        wait_until(
            lambda: self.addresses().get(device, []) == sorted(addresses),
            lambda: f"{device} of {self.addresses()}, not {addresses}\n{self.daemon.logged}",
        )

    def go_on(self, text: str) -> float:
        """Reload with *text*; return the moment before."""
        self.daemon.file.write_text(text)
        mark = self.daemon.reload()
        self.daemon.wait_for("reload_applied", since=mark)
        return mark

    def start_again(self, text: str) -> None:
        """Kill the whole daemon and start it with *text*."""
        self.daemon.kill()
        self.daemon.file.write_text(text)
        self.daemon.start()

    def devices(self) -> set[str]:
        return {link["ifname"] for link in json.loads(self.host.run(["ip", "-j", "link"]).stdout)}

    def is_up(self, device: str) -> bool:
        (link,) = json.loads(self.host.run(["ip", "-j", "link", "show", "dev", device]).stdout)
        return "UP" in link["flags"]

    def tables(self) -> str:
        return self.host.run(["nft", "list", "tables"]).stdout


@contextmanager
def machine(folder: Path, text: str) -> Iterator[Machine]:
    """Yield a machine whose daemon runs with *text*."""
    with lan() as net, Daemon(net.own, folder / "one.conf", folder / "run") as daemon:
        # Only the first address: the second one is there for others.
        net.own.run(["ip", "-4", "address", "flush", "dev", DEVICE])
        net.own.ip(f"addr add {OWN}/24 dev {DEVICE}")
        daemon.file.write_text(text)
        daemon.start()
        made = Machine(net.own, daemon, net.wire)
        yield made
        assert daemon.noise == ""


def listening(host: Namespace, device: str, kind: int) -> socket.socket:
    """Return a socket that receives the frames of *kind* that reach *device*."""
    with namespace(host.name):
        made = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    made.bind((device, kind))
    made.settimeout(LIMIT)
    return made


def address_moved(folder: Path) -> None:
    """A VIP that a reload gives to another instance goes with that one, in both directions."""
    first = instance("one", 1, (VIP, MOVING)) + instance("two", 2, (SECOND,))
    then = instance("one", 1, (VIP,)) + instance("two", 2, (SECOND, MOVING))
    alone = instance("one", 1, (VIP,))
    with machine(folder, first) as it:
        it.has(OWN, VIP, SECOND, MOVING)
        it.go_on(then)
        it.has(OWN, VIP, SECOND, MOVING)
        it.go_on(alone)
        it.has(OWN, VIP)
        it.go_on(then)
        it.has(OWN, VIP, SECOND, MOVING)
        it.go_on(first)
        it.go_on(alone.replace(VIP, SECOND))
        it.has(OWN, SECOND)
        assert it.daemon.stop() == 0
        it.has(OWN)


def found_there(folder: Path) -> None:
    """A VIP that stood on a backup before it became master is gone after a clean stop."""
    text = instance("one", 1, (VIP,), "track_script {\n check\n}")
    script = "vrrp_script check {\n script /bin/false\n interval 1\n}\n"
    with machine(folder, script + text) as it:
        it.daemon.wait_for("vrrp_state_changed", new="FAULT")
        it.host.ip(f"addr add {VIP}/32 dev {DEVICE}")
        it.go_on(script.replace("false", "true") + text)
        it.daemon.wait_for("vrrp_state_changed", new="MASTER")
        assert it.daemon.stop() == 0
        it.has(OWN)


def owner(folder: Path) -> None:
    """An owner of the machine's own address speaks from it, and leaves it alone in each case."""
    text = f"global_defs {{\n vrrp_fence 2\n}}\n{instance('one', 1, (f'{OWN}/24',), priority=255)}"
    with machine(folder, text) as it:
        it.daemon.wait_for("vrrp_state_changed", new="MASTER")
        since = time.monotonic()
        it.start_again(text)
        it.daemon.wait_for("vrrp_state_changed", since=since, new="MASTER")
        it.has(OWN)
        shown = it.host.run(["ip", "-4", "address", "show", "dev", DEVICE]).stdout
        assert "valid_lft forever" in shown, shown
        assert it.daemon.events("vips_released") == []
        assert it.daemon.stop() == 0
        it.has(OWN)


def renamed(folder: Path) -> None:
    """The daemon leaves nothing on a renamed interface, and sends no adverts there."""
    with machine(
        folder, f"global_defs {{\n dynamic_interfaces\n}}\n{instance('one', 1, (VIP,))}"
    ) as it:
        it.has(OWN, VIP)
        since = time.monotonic()
        for step in ("down", "name other"):
            it.host.ip(f"link set {DEVICE} {step}")
        it.host.ip("link set other up")
        it.daemon.wait_for("vrrp_state_changed", since=since, new="FAULT")
        it.has(OWN, device="other")
        it.host.ip(f"link add {DEVICE} type veth peer name far", "link set far up")
        it.host.ip(f"link set {DEVICE} up", f"addr add 192.0.2.9/24 dev {DEVICE}")
        it.has("192.0.2.9", VIP)
        with listening(it.host, "far", _ETH_P_IP) as ears:
            advert = next(one for one in iter(partial(ears.recv, 64), b"") if one[23] == _VRRP)
        assert advert[26:30] == parse_address("192.0.2.9")
        assert it.daemon.stop() == 0
        it.has("192.0.2.9")


def vmac_switched_off(folder: Path) -> None:
    """A VMAC that somebody switches off is on again within a second, with its addresses."""
    text = instance("one", 1, (VIP,), "use_vmac") + instance("six", 2, ("fe80::7",), "use_vmac")
    with machine(folder, text + instance("clock", 3, (SECOND,))) as it:
        it.has(VIP, device="vrrp.1")
        for name in ("one", "six", "clock"):
            it.daemon.wait_for("vrrp_state_changed", instance=name, new="MASTER")
        since = time.monotonic()
        it.host.ip("link set vrrp.1 down", "link set vrrp.2 down")
        off = time.time()
        wait_until(lambda: it.is_up("vrrp.1") and it.is_up("vrrp.2"), "they stay down")
        for vrid in (1, 2):
            it.wire.wait_for_advert(vrid=vrid, since=off)
            # The adverts of the third instance count the time in which the router ran
            sent = [one.what.vrid for one in it.wire.settled() if isinstance(one.what, Received)]
            runs = groupby(one for one in sent if one in {vrid, 3})
            assert max(len([*run]) for one, run in runs if one == 3) < 20
        it.has(VIP, device="vrrp.1")
        shown = ["ip", "-6", "address", "show", "dev", "vrrp.2"]
        wait_until(lambda: it.host.run(shown).stdout.count("fe80::") == 2, "they stay away")
        assert it.daemon.events("vrrp_state_changed", since=since) == []
        assert it.daemon.stop() == 0


def vmac_in_the_way(folder: Path) -> None:
    """Another device has the name of a VMAC: that is reported each time that it begins."""
    with machine(folder, instance("idle", 9, ())) as it:
        it.host.ip("link add vrrp.1 type veth peer far")
        since = it.go_on(instance("one", 1, (VIP,), "use_vmac"))
        for _ in range(2):
            refused = it.daemon.wait_for("vip_refused", since=since)
            assert refused.fields["what"] == f"make macvlan vrrp.1 on {DEVICE}"
            it.daemon.wait_for("vrrp_state_changed", since=since, instance="one", new="FAULT")
            it.host.ip("link del vrrp.1")
            it.has(VIP, device="vrrp.1")
            assert len(it.daemon.events("vip_refused", since=since)) == 1
            since = time.monotonic()
            frozen = it.daemon.freeze(it.daemon.role("router"))  # it would be quicker
            it.host.ip("link del vrrp.1", "link add vrrp.1 type veth peer far")
            it.daemon.thaw(frozen)
        assert it.daemon.stop() == 0


def vmac_follows_its_base(folder: Path) -> None:
    """A VMAC whose base was too small for IPv6 for a while is as big as that again, and speaks."""
    text = instance("one", 1, (VIP,), "use_vmac") + instance("six", 2, ("fe80::7",), "use_vmac")
    devices = (DEVICE, "vrrp.1", "vrrp.2")
    with machine(folder, text) as it:

        def has_size(wanted: int) -> bool:
            return sizes() == [wanted] * len(devices)

        def sizes() -> list[int]:
            links = json.loads(it.host.run(["ip", "-j", "link"]).stdout)
            sizes = {link["ifname"]: link["mtu"] for link in links}
            return [sizes[device] for device in devices]

        it.has(VIP, device="vrrp.1")
        it.daemon.wait_for("vrrp_state_changed", instance="six", new="MASTER")
        for size in (1000, 1500, 1400, 1450):
            since = time.monotonic()
            it.host.ip(f"link set {DEVICE} mtu {size}")
            if size == 1000:
                it.daemon.wait_for("vrrp_state_changed", since=since, instance="six", new="FAULT")
            wait_until(partial(has_size, size), lambda: str(sizes()))
        it.daemon.wait_for("vrrp_state_changed", instance="six", old="FAULT")
        shown = ["ip", "-6", "address", "show", "dev", "vrrp.2"]
        wait_until(lambda: "fe80::7/" in it.host.run(shown).stdout, "it stays away")
        assert it.daemon.stop() == 0


def left_by_the_killed(folder: Path) -> None:
    """Devices and the table of a killed router that the next one does not need are gone."""
    text = instance("one", 1, (VIP,), "use_vmac", "no_accept")
    with machine(folder, text) as it:
        it.has(VIP, device="vrrp.1")
        assert "lvskeeper_vrrp" in it.tables()
        it.start_again(instance("one", 1, (VIP,)))
        it.has(OWN, VIP)
        assert "vrrp.1" not in it.devices()
        assert "lvskeeper_vrrp" not in it.tables()
        assert it.daemon.stop() == 0


def stopped_while_dead(folder: Path) -> None:
    """A stop right after the death of the router leaves nothing of it in the kernel."""
    text = instance("one", 1, (VIP,), "no_accept") + instance("two", 2, (SECOND,), "use_vmac")
    with machine(folder, text) as it:
        it.has(OWN, VIP)
        it.has(SECOND, device="vrrp.2")
        os.kill(it.daemon.role("router"), signal.SIGKILL)
        it.daemon.wait_for("role_died")
        assert it.daemon.stop() == 0
        it.has(OWN)
        assert "vrrp.2" not in it.devices()
        assert "lvskeeper_vrrp" not in it.tables(), it.daemon.logged
        assert it.daemon.events("role_revived", "stop_incomplete") == []


def vmac_given_up(folder: Path) -> None:
    """A reload that takes the VMAC away moves the VIP, without a word of a loss."""
    with machine(folder, instance("one", 1, (VIP,), "use_vmac")) as it:
        it.has(VIP, device="vrrp.1")
        since = it.go_on(instance("one", 1, (VIP,)))
        it.has(OWN, VIP)
        assert it.daemon.events("vip_lost", "vip_refused", since=since) == []
        assert it.daemon.stop() == 0


def no_room(folder: Path) -> None:
    """A full runtime directory is reported; a master still gets its addresses."""
    run_dir = folder / "run"
    run_dir.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "none", run_dir], check=True)
    try:
        with machine(folder, instance("one", 1, (VIP,))) as it:
            it.has(OWN, VIP)
            fill = ["dd", "if=/dev/zero", f"of={run_dir}/fill"]
            assert b"No space" in subprocess.run(fill, check=False, capture_output=True).stderr
            since = it.go_on(instance("one", 1, (VIP, SECOND)))
            it.has(OWN, VIP, SECOND)
            it.daemon.wait_for("upkeep_failed", since=since, role="router")
            (event,) = it.daemon.events("upkeep_failed", since=since, role="router")
            assert "No space left" in event.fields["message"]
            assert it.daemon.events("role_died") == []
            assert it.daemon.stop() == 0
            it.has(OWN)
    finally:
        subprocess.run(["umount", "-l", run_dir], check=True)


def untracked(folder: Path) -> None:
    """A VIP with no_track that is deleted by hand stays away."""
    text = instance("one", 1, (f"{VIP} no_track", SECOND))
    with machine(folder, text) as it:
        it.has(OWN, VIP, SECOND)
        it.host.ip(f"addr del {VIP}/32 dev {DEVICE}")
        it.wire.let_run(1.5 * UPKEEP_INTERVAL)
        assert VIP not in it.addresses()[DEVICE]
        assert it.daemon.stop() == 0


def there_with_another_prefix(folder: Path) -> None:
    """A device cannot have an IPv6 address twice, so the existing address is used."""
    vip, there = parse_address(VIP), "2001:db8:1::6"
    more = f"virtual_ipaddress_excluded {{\n {there}/64\n}}"
    once = ("garp_master_repeat 1", "garp_master_delay 0")

    def quiet(it: Machine) -> bool:
        """Whether VIP is not announced while the other address is looked after again and again."""
        mark = len(it.wire.frames) + 24 * UPKEEP_INTERVAL
        wait_until(lambda: len(it.wire.frames) > mark + 12 * UPKEEP_INTERVAL, "it is silent")
        frames = it.wire.settled()
        announced = [
            frame.at for frame in frames[int(mark) :]
            if isinstance(frame.what, Announced) and frame.what.address == vip
        ]  # fmt: skip
        # A master that has missed an advert rightly announces again
        adverts = [frame.at for frame in frames if isinstance(frame.what, Received)]
        since = frames[int(mark) - 2].at  # the late advert comes just before its announcement
        pauses = (later - earlier for earlier, later in pairwise(adverts) if later >= since)
        return len(announced) <= sum(pause > 0.19 for pause in pauses)

    with machine(folder, instance("idle", 9, ())) as it:
        it.host.ip(f"addr add {there}/128 dev {DEVICE} nodad")
        it.go_on(instance("one", 1, (VIP,), *once, more))
        it.daemon.wait_for("vrrp_state_changed", instance="one", new="MASTER")
        assert quiet(it)
        assert it.daemon.events("vip_refused") == []
        assert it.daemon.stop() == 0


def too_small_for_ipv6(folder: Path) -> None:
    """An interface that had no IPv6 for a while receives IPv6 adverts again afterwards."""
    shown = ["ip", "-6", "maddress", "show", "dev", DEVICE]
    with machine(folder, instance("six", 6, ("fe80::7",))) as it:
        it.daemon.wait_for("vrrp_state_changed", new="MASTER")
        assert "ff02::12" in it.host.run(shown).stdout
        since = time.monotonic()
        it.host.ip(f"link set {DEVICE} mtu 1000")
        it.daemon.wait_for("vrrp_state_changed", since=since, new="FAULT")
        it.host.ip(f"link set {DEVICE} mtu 1500", f"addr add fe80::11/64 dev {DEVICE} nodad")
        it.daemon.wait_for("vrrp_state_changed", since=since, new="BACKUP")
        assert "ff02::12" in it.host.run(shown).stdout
        assert it.daemon.stop() == 0


def groups_lost_unseen(folder: Path) -> None:
    """The router joins its groups again although it never saw the interface without addresses."""
    text = instance("four", 4, (VIP,)) + instance("six", 6, ("fe80::7",))
    with machine(folder, text) as it:

        def groups() -> set[str]:
            listed = it.host.run(["ip", "maddress", "show", "dev", DEVICE]).stdout
            return {"224.0.0.18", "ff02::12"} & set(listed.split())

        it.has(OWN, VIP)
        assert len(groups()) == 2
        frozen = it.daemon.freeze(it.daemon.role("router"))
        it.host.ip(
            f"link set {DEVICE} mtu 1000", f"link set {DEVICE} mtu 1500",
            f"addr add fe80::11/64 dev {DEVICE} nodad",
        )  # fmt: skip
        assert groups() == {"224.0.0.18"}
        it.daemon.thaw(frozen)
        wait_until(lambda: len(groups()) == 2, "the interface stays out of the IPv6 group")
        assert it.daemon.stop() == 0


def side_link_back(folder: Path) -> None:
    """A VIP on another interface than the instance's is announced when that one comes up."""
    beside = "198.51.100.5"
    once = ("garp_master_repeat 1", "garp_master_delay 0")
    with machine(folder, instance("idle", 9, ())) as it:
        it.host.ip("link add side type veth peer name far", "link set far up")
        with listening(it.host, "far", _ETH_P_ARP) as ears:
            it.go_on(instance("one", 1, (VIP, f"{beside}/24 dev side"), *once))
            it.daemon.wait_for("vrrp_faults_changed", faults="interface down (side)")
            it.has(OWN)
            it.host.ip("link set side up")
            it.has(OWN, VIP)
            it.has(beside, device="side")
            assert ears.recv(64)[28:32] == parse_address(beside)
        assert it.daemon.stop() == 0


def route_refused(folder: Path) -> None:
    """A route that cannot be there yet is not called lost at each news of other interfaces."""
    routes = "virtual_routes {\n 203.0.113.0/24 via 198.51.100.1\n}"
    with machine(folder, instance("one", 1, (VIP,), routes)) as it:
        it.daemon.wait_for("vip_refused")
        it.host.ip("link add other type veth peer name far", "link set far up")
        it.wire.let_run(2 * ROUTE_CHECK_DELAY)
        it.host.ip("link set other up", "addr add 198.51.100.2/24 dev other")
        shown = ["ip", "route", "show", "203.0.113.0/24"]
        wait_until(lambda: "198.51.100.1" in it.host.run(shown).stdout, "no route")
        assert it.daemon.events("vip_lost") == []
        since = time.monotonic()
        it.host.ip("route del 203.0.113.0/24")
        wait_until(lambda: "198.51.100.1" in it.host.run(shown).stdout, "no route again")
        it.daemon.wait_for("vip_lost", since=since)
        assert it.daemon.stop() == 0


def removed_unheard(folder: Path) -> None:
    """A rule that disappears while the kernel's notifications overflow is put back."""
    rule = "virtual_rules {\n from 203.0.113.0/24 lookup 7 priority 77\n}"
    text = instance("one", 1, (VIP,), rule)
    with machine(folder, text) as it:

        def stands() -> bool:
            return "77:" in it.host.run(["ip", "rule", "show"]).stdout

        it.daemon.wait_for("vips_held")
        assert stands()
        # All of it: the supervisor would end a router that is silent for long
        frozen = it.daemon.freeze()
        try:
            there_and_back = ("addr add 198.51.100.1/32 dev lo", "addr del 198.51.100.1/32 dev lo")
            it.host.ip(*there_and_back * NEWS, "rule del priority 77")
            assert not stands()
        finally:
            it.daemon.thaw(frozen)
        wait_until(stands, "it stays away")
        event = it.daemon.wait_for("vip_lost")
        assert "rule 77:" in event.fields["lost"]
        assert it.daemon.events("vip_lost", since=it.go_on(text)) == []
        assert it.daemon.events("role_died") == []
        assert it.daemon.stop() == 0


STORIES: Final[tuple[Story, ...]] = (
    address_moved, found_there, owner, renamed, vmac_switched_off, vmac_in_the_way,
    vmac_follows_its_base,
    left_by_the_killed,
    vmac_given_up, no_room, untracked, stopped_while_dead,
    there_with_another_prefix, too_small_for_ipv6, groups_lost_unseen, side_link_back,
    route_refused, removed_unheard,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)


def test_a_reload_that_waits_for_nft_delays_no_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nft = shutil.which("nft", path=f"{os.environ['PATH']}:{SEARCH_PATH}")
    fake, hang, asked = tmp_path / "bin/nft", tmp_path / "hang", tmp_path / "asked"
    fake.parent.mkdir()
    fake.write_text(
        f'#!/bin/sh\n[ -e {hang} ] || exec {nft} "$@"\n'
        # The process that reads the firewall waits too, but is no part of the reload
        f"grep -q firewall /proc/$PPID/comm || date +%s.%N >>{asked}\nexec sleep 600\n"
    )
    fake.chmod(0o755)
    monkeypatch.setenv("PATH", f"{fake.parent}:{os.environ['PATH']}")
    with machine(tmp_path, instance("one", 1, (VIP,), "no_accept")) as it:
        it.has(OWN, VIP)
        hang.touch()
        it.daemon.file.write_text(instance("one", 1, (VIP, SECOND), "no_accept"))
        since = it.daemon.reload()
        wait_until(lambda: asked.exists() and asked.read_text(), "nft is not asked")
        assert it.daemon.stop() == 0
        # It resigns before the reload has ended, and needs no nft to remove the table
        assert it.daemon.events("reload_applied", since=since) == []
        (resigned,) = [
            frame.at for frame in it.wire.settled()
            if isinstance(frame.what, Received) and frame.what.message.priority == 0
        ]  # fmt: skip
        calls = [float(line) for line in asked.read_text().split()]
        assert [at < resigned for at in calls] == [True]
        assert len(it.daemon.events("vrrp_state_changed", new="INIT")) == 1
        it.has(OWN)
        assert it.daemon.events("upkeep_failed") == []
        hang.unlink()
        assert "lvskeeper_vrrp" not in it.tables()


def test_hundreds_of_vmacs_have_room_whatever_the_usual_limit_of_open_files_is(
    tmp_path: Path,
) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
    try:
        with machine(tmp_path, instance("one", 1, (VIP,))) as it:
            limits, _ = resource.prlimit(it.daemon.role("router"), resource.RLIMIT_NOFILE)
            assert limits == min(hard, MAX_FILES)
            assert it.daemon.stop() == 0
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
