"""VRRP on each kind of interface, with the link-local addresses that Linux makes.

Each case has an instance for IPv4 and one for IPv6 on the same interface. Kinds that this kernel
lacks run in the laboratory's VM.
"""

import contextlib
import json
import select
import socket
import time
from collections.abc import Iterator
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from support.traffic.single_requests import family_of
from support.vrrp.daemon_site import Site, instance, site
from support.vrrp.lan import BRIDGE, OWN, THEIRS
from support.vrrp.two_hosts import DEVICE
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(600)]

LINK, VRF, GROUP, PORT = "lan0", "blue", 7, 8080
WAIT_TIMEOUT = 90.0
VIPS = {"four": "198.51.100.100", "six": "2001:db8:1::100"}
KINDS = {
    "ethernet": [f"link set {DEVICE} name {LINK}"],
    "bridge": [f"link add {LINK} type bridge mcast_snooping 0", f"link set {DEVICE} master {LINK}"],
    "macvlan": [f"link add {LINK} link {DEVICE} type macvlan mode bridge"],
    "macvlan from outside": [f"link add {LINK} link {DEVICE} type macvlan mode bridge"],
    "vlan": [f"link add {LINK} link {DEVICE} type vlan id 5"],
    "bond": [f"link add {LINK} type bond mode active-backup", f"link set {DEVICE} master {LINK}"],
    "vrf": [
        f"link set {DEVICE} name {LINK}", f"link add {VRF} type vrf table 10",
        f"link set {VRF} up", f"link set {LINK} master {VRF}",
    ],
}  # fmt: skip
ONLY_IN_THE_VM = {"vlan", "bond", "vrf", "use_ipvlan"}
ORDINARY = {("ethernet", "use_vmac", True), ("macvlan from outside", "use_vmac", False)}
"""The cases of an ordinary run."""


def cases() -> Iterator[Any]:
    for kind, device, fast in product(KINDS, ("plain", "use_vmac", "use_ipvlan"), (False, True)):
        marks = [pytest.mark.ipvs] * bool(ONLY_IN_THE_VM & {kind, device})
        marks += [pytest.mark.long] * ((kind, device, fast) not in ORDINARY)
        name = f"{kind}, {device}{', fast' * fast}"
        yield pytest.param(kind, device, fast, marks=marks, id=name)


def configuration(device: str, *, fast: bool, slow: bool) -> str:
    words = ["nopreempt", "track_file {\nleave weight 0\n}", *["fast_failover 500 5"] * fast]
    text = "track_file leave {\nfile LEAVE\n}\n"
    for name, vips in (("four", (f"{VIPS['four']}/24",)), ("six", (f"{VIPS['six']}/64",))):
        own = {
            "plain": "",
            "use_vmac": f"use_vmac {name}",
            "use_ipvlan": f"use_ipvlan {name}{' 198.51.100.OWN/24' * (name == 'four')}",
        }[device]
        text += instance(name, own, *words, vips=vips, device=LINK, interval=1 if slow else 0.3)
    return text


def shown(host: Namespace, *words: str) -> list[dict[str, Any]]:
    return json.loads(host.run(["ip", "-j", *words]).stdout or "[]")


def make_interface(it: Site, host: Namespace, number: int, kind: str) -> None:
    host.ip(f"link set {DEVICE} down", f"addr flush dev {DEVICE}", *KINDS[kind])
    if kind == "macvlan from outside":
        # As in Docker's macvlan network, the parent is in another namespace.
        parent = f"parent{number}"
        host.ip(f"link set {DEVICE} netns {it.lan.third.name} name {parent}")
        it.lan.third.ip(f"link set {parent} up")
    elif kind not in {"ethernet", "vrf"}:
        # Otherwise Linux answers on a macvlan's parent for all addresses of the host.
        set_sysctls(host.name, {f"ipv4/conf/{DEVICE}/arp_ignore": "1"})
        host.ip(f"link set {DEVICE} up")
    own = {f"{LINK}/addr_gen_mode": "0", f"{LINK}/accept_dad": "0", "all/forwarding": "1"}
    sysctls = {f"ipv6/conf/{name}": value for name, value in own.items()}
    set_sysctls(host.name, sysctls | {"ipv4/ip_forward": "1"})
    host.ip(
        f"link set {LINK} group {GROUP} up", f"addr add 198.51.100.{number}/24 dev {LINK}",
        f"addr add 2001:db8:1::{number}/64 dev {LINK} nodad",
    )  # fmt: skip


class Neighbour:
    """The third host: a client, and a router that sends packets through the directors."""

    def __init__(self, it: Site, kind: str) -> None:
        self.host, self.device = it.lan.third, "lan" if kind == "vlan" else BRIDGE
        if kind == "vlan":
            self.host.ip(f"link add lan link {BRIDGE} type vlan id 5", "link set lan up")
        self.host.ip(
            f"addr add 198.51.100.3/24 dev {self.device}",
            f"addr add 2001:db8:1::3/64 dev {self.device} nodad",
            f"addr add fe80::3/64 dev {self.device} nodad",
        )

    def served_by(self, address: str, listeners: dict[str, socket.socket]) -> str:
        """Return which director gets a connection to *address*, or nothing."""
        connect = partial(socket.create_connection, (address, PORT), LIMIT)
        with contextlib.suppress(OSError), inside(self.host.name, connect):
            ready, _, _ = select.select([*listeners.values()], [], [], LIMIT)
            for who, listener in listeners.items():
                if listener in ready:
                    listener.accept()[0].close()
                    return who
        return ""

    def macs_of(self, address: str) -> set[str]:
        """Return the MAC addresses that answer for *address*."""
        self.host.ip(f"neighbour flush dev {self.device}")

        def ask() -> None:
            with socket.socket(family_of(address), socket.SOCK_DGRAM) as one:
                one.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self.device.encode())
                one.sendto(b"?", (address, 9))

        def known() -> set[str]:
            entries = shown(self.host, "neighbour", "show", "to", address, "dev", self.device)
            return {one["lladdr"] for one in entries if "lladdr" in one}

        inside(self.host.name, ask)
        wait_until(known, f"no answer for {address}", pause=0.1)
        return known()


def listen(host: Namespace, kind: str) -> socket.socket:
    made = inside(host.name, lambda: socket.socket(socket.AF_INET6))
    if kind == "vrf":
        made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, VRF.encode())
    made.bind(("::", PORT))
    made.listen()
    return made


def forwards(neighbour: Neighbour, host: Namespace, kind: str) -> bool:
    """Return whether *host* sends an IPv6 datagram on, which makes it ask for the next hop."""
    own, far = "2001:db8:c::3", "2001:db8:77::3"
    table = f"vrf {VRF}" if kind == "vrf" else ""
    host.ip(f"route replace {far} via 2001:db8:1::3 {table}", f"neighbour flush dev {LINK}")
    neighbour.host.ip(f"addr replace {far}/128 dev lo")
    mac = bytes.fromhex(shown(host, "link", "show", LINK)[0]["address"].replace(":", ""))
    addresses = b"".join(socket.inet_pton(socket.AF_INET6, one) for one in (own, far))
    packet = bytes.fromhex("60000000 0000 fd 40") + addresses

    def send_and_receive() -> bool:
        with (
            socket.socket(socket.AF_INET6, socket.SOCK_RAW, 0xFD) as receiver,
            socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as wire,
        ):
            receiver.settimeout(LIMIT)
            wire.sendto(packet, (neighbour.device, 0x86DD, 0, 0, mac))
            with contextlib.suppress(TimeoutError):
                return receiver.recvfrom(1)[1][0] == own
        return False

    return inside(neighbour.host.name, send_and_receive)


def instances(daemon: Daemon) -> list[Any]:
    return list(Client(daemon.run_dir).snapshot().router.instances)


def check_own_addresses(neighbour: Neighbour, host: Namespace) -> None:
    (own,) = shown(host, "address", "show", LINK)
    for address in {one["local"] for one in own["addr_info"]} - {*VIPS.values()}:
        assert neighbour.macs_of(address) == {own["address"]}, address


def watching(daemon: Daemon) -> int:
    """Return the number of its BFD sessions to masters that are up."""
    sessions = Client(daemon.run_dir).snapshot().bfd.sessions
    return sum((one.purpose, one.state) == ("watches master", "UP") for one in sessions)


@pytest.mark.parametrize(("kind", "device", "fast"), list(cases()))
def test_clients_are_served_through_four_changes_of_roles(
    tmp_path: Path, kind: str, device: str, fast: bool
) -> None:
    """Masters get a fault or stop in turn. In the VM a start is slow, so only the last stops."""
    slow = bool(ONLY_IN_THE_VM & {kind, device})
    text = configuration(device, fast=fast, slow=slow)
    leave = {number: tmp_path / f"leave{number}" for number in (1, 2)}
    texts = (text.replace("OWN", f"1{n}").replace("LEAVE", str(leave[n])) for n in leave)
    with site(tmp_path, *texts) as it, contextlib.ExitStack() as stack:
        pair = [(OWN, it.lan.own, it.daemon, 1), (THEIRS, it.lan.theirs, it.peer, 2)]
        for _, host, _, number in pair:
            make_interface(it, host, number, kind)
        neighbour = Neighbour(it, kind)
        listeners = {who: stack.enter_context(listen(host, kind)) for who, host, *_ in pair}
        leave[2].write_text("1")
        it.peer.start(wait=False)
        it.daemon.start()
        since = float("-inf")
        for change in range(5):
            (who, host, master, number), (_, _, backup, other) = pair
            for name in VIPS:
                master.wait_for("vrrp_state_changed", since=since, instance=name, new="MASTER")
            since = time.monotonic()
            leave[other].write_text("0")
            if not backup.pids:
                backup.start()
            for name, vip in VIPS.items():
                backup.wait_for("vrrp_master_learned", since=since, instance=name)
                assert neighbour.served_by(vip, listeners) == who
                carrier = LINK if device == "plain" else name
                (link,) = shown(host, "link", "show", carrier)
                assert neighbour.macs_of(vip) == {link["address"]}
                assert link["group"] == str(GROUP)
            check_own_addresses(neighbour, host)
            assert forwards(neighbour, host, kind)
            if fast:
                wait_until(
                    lambda one=backup: watching(one) == 2,
                    "no BFD session for each family", limit=WAIT_TIMEOUT, pause=0.1,
                )  # fmt: skip
                assert [one.fast for one in instances(backup)] == [True, True]
            since = time.monotonic()
            if change == 4 or (change % 2 and not slow):
                assert master.stop() == 0
            else:
                leave[number].write_text("1")
            pair.reverse()
        for name, vip in VIPS.items():
            backup.wait_for("vrrp_state_changed", since=since, instance=name, new="MASTER")
            assert neighbour.served_by(vip, listeners) == pair[0][0]
        for daemon in (it.daemon, it.peer):
            assert not daemon.events("vip_refused", "vrrp_send_failed", "vrrp_contention_began")


def test_a_backup_says_that_it_lacks_its_session(tmp_path: Path) -> None:
    slow = partial(instance, "one", interval=1)  # so that a stall of the machine moves nothing
    with site(tmp_path, slow(priority=200), slow("fast_failover")) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        assert it.peer.wait_for("vrrp_bfd_missing").fields["master"] == "192.0.2.1"
        assert [one.fast for one in instances(it.peer)] == [False]
        it.reload(slow("fast_failover", priority=200))
        wait_until(lambda: instances(it.peer)[0].fast, "it still relies on adverts", pause=0.2)
