"""Which heartbeats count, and how large they are."""

import pytest
from msgspec.structs import replace

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.links import heartbeat as wire
from lvskeeper.core.vrrp.links.link import MAX_GATEWAYS, MAX_NEIGHBOURS
from lvskeeper.core.vrrp.links.sender import Send
from lvskeeper.core.vrrp.links.spec import Timing, Unit, WatchSpec
from lvskeeper.core.vrrp.links.watch import LinkWatch
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import parse_address

KEY, SOURCE = InstanceKey("eth0", 6, 1), parse_address("fe80::1")
SPEC = InstanceSpec(KEY, "web", SOURCE, addresses=(parse_address("2001:db8::100"),))
MAX_PAYLOAD = 1280 - 40 - 8
"""Of UDP in the smallest MTU of IPv6."""


class Director:
    def __init__(self, node, session, specs=(SPEC,), *, grouped=False):
        units = tuple(Unit((spec.key,), (spec.key.interface or "eth1", "eth1")) for spec in specs)
        if grouped:
            units = (Unit(tuple(spec.key for spec in specs), units[0].links),)
        others = dict.fromkeys({1, 2, 3} - {node}, "")
        self.watch = LinkWatch(WatchSpec(node, others, units, Timing.of(specs)), specs, session)
        self.watch.follow({name: True for unit in units for name in unit.links}, 0.0)
        self.election = Election("", bytes(8))
        self.election.follow(Router(specs), {})
        self.election.follow_links(self.watch)

    def beat(self, now):
        return [effect for effect in self.election.on_beat(now) if isinstance(effect, Send)]

    def copy(self, now):
        return self.election.on_sent([(KEY, 100, SOURCE)], now)

    def receive(self, sent, now):
        return [found for link, it in sent for found in self.watch.on_heartbeat(link, it, now)]


def exchange(first, second, start, rounds=4):
    for now in (start + turn / 4 for turn in range(rounds)):
        second.receive(first.beat(now), now)
        first.receive(second.beat(now), now)


def test_a_replayed_session_holds_no_backup_back_and_displaces_no_peer():
    old, listener = Director(1, 11), Director(2, 21)
    exchange(old, listener, 1.0)
    captured = [*old.beat(2.0), *old.copy(2.0)]
    assert listener.receive(captured, 2.0)
    assert not Director(2, 22).receive(captured, 50.0)
    live, restarted = Director(1, 12), Director(2, 23)
    exchange(live, restarted, 50.0)
    assert not restarted.receive(captured, 51.0)
    assert restarted.watch.peers.by_node[1].session == 12


def with_addresses(*addresses, interface="eth0"):
    key = KEY._replace(interface=interface)
    return replace(SPEC, key=key, addresses=tuple(map(parse_address, addresses)))


@pytest.mark.parametrize(
    ("own", "other", "is_same"),
    [
        (["2001:db8::5"], ["2001:db8::4", "2001:db8::5"], True),
        (["2001:db8::5", "fe80::1"], ["2001:db8::4", "2001:db8::5", "fe80::1"], True),
        (["2001:db8::5"], ["2001:db8::5", "2001:db8::6"], True),
        (["2001:db8::5"], ["2001:db8::6"], False),
        (["2001:db8::5", "fe80::1"], ["2001:db8::6", "fe80::1"], False),
    ],
)
def test_a_copy_counts_only_for_an_instance_that_shares_an_address(own, other, is_same):
    first = Director(1, 11, [with_addresses(*own)])
    second = Director(2, 21, [with_addresses(*other)])
    exchange(first, second, 1.0)
    assert bool(second.watch.rivals(KEY, 2.0)) is is_same
    assert bool(second.receive(first.copy(2.0), 2.0)) is is_same


@pytest.mark.parametrize("addresses", [["fe80::1"], ["2001:db8::5"], []])
@pytest.mark.parametrize("instances_there", [1, 2])
def test_heartbeats_say_nothing_of_instances_that_differ_only_in_their_link(
    addresses, instances_there
):
    specs = [with_addresses(*addresses, interface=name) for name in ("eth0", "eth2")]
    first, second = Director(1, 11, specs), Director(2, 21, specs[:instances_there])
    exchange(first, second, 1.0)
    sent = first.election.on_sent([(spec.key, 100, SOURCE) for spec in specs], 2.0)
    assert second.receive(sent, 2.0) == second.watch.rivals(KEY, 2.0) == []


@pytest.mark.parametrize("changed", [0, 1])
def test_a_group_keeps_its_peer_while_the_files_differ_in_one_member(changed):
    specs = [SPEC, replace(with_addresses("2001:db8::5"), key=KEY._replace(vrid=2))]
    others = [*specs]
    others[changed] = replace(specs[changed], addresses=(parse_address("2001:db8::6"),))
    first, second = Director(1, 11, specs, grouped=True), Director(2, 21, others, grouped=True)
    exchange(first, second, 1.0)
    assert [len(it.watch.rivals(s.key, 2.0)) for it in (first, second) for s in specs] == [1] * 4


@pytest.mark.parametrize(("gateway", "vouches"), [("2001:db8::1", True), ("192.0.2.1", False)])
def test_only_an_answer_in_the_ip_version_of_the_instance_is_evidence(gateway, vouches):
    first, second = Director(1, 11), Director(2, 21)
    exchange(first, second, 1.0)
    second.watch.on_advert(KEY, SOURCE, 100, 2.0)
    for now in range(2, 9):
        second.receive(first.copy(now), now)
        for later in (now + turn / 4 for turn in range(4)):
            first.watch.on_ping_answer("eth0", parse_address(gateway), later)
            exchange(first, second, later, rounds=1)
    assert first.watch.evidence[KEY].vouches is vouches


def test_a_heartbeat_proves_nothing_on_another_link():
    first, second = Director(1, 11), Director(2, 21)
    exchange(first, second, 1.0)
    before = second.watch.links["eth1"].echoed
    first.receive(second.beat(2.0), 2.0)
    second.receive([("eth1", it) for link, it in first.beat(2.1) if link == "eth0"], 2.1)
    assert second.watch.links["eth1"].echoed == before


def test_a_peer_that_is_reverted_to_a_snapshot_counts_again_at_once():
    first, second = Director(1, 11), Director(2, 21)
    exchange(first, second, 1.0, rounds=400)
    reverted = Director(1, 11)  # its serials are old again
    exchange(reverted, second, 101.0)
    assert second.receive(reverted.copy(102.0), 102.0)


@pytest.mark.parametrize("interface", ["eth0", ""])
def test_only_a_master_with_a_link_that_can_be_tested_vouches(interface):
    specs = [replace(SPEC, key=KEY._replace(interface=interface))]
    first, second = Director(1, 11, specs), Director(2, 21, specs)
    exchange(first, second, 1.0)
    assert first.watch.evidence[specs[0].key].vouches is bool(interface)


def test_an_ethernet_link_is_no_evidence_for_addresses_on_a_tunnel():
    specs = [replace(SPEC, key=KEY._replace(interface="tun0"))]
    first, second = Director(1, 11, specs), Director(2, 21, specs)
    first.watch.follow({"eth1": True}, 0.0)
    for start, serving in ((1.0, ("eth1",)), (2.0, ("eth1", "tun0"))):
        first.watch.configure(replace(first.watch.spec, serving=serving), specs)
        exchange(first, second, start)
        assert first.watch.evidence[specs[0].key].vouches is ("tun0" not in serving)


def test_the_router_of_a_peers_own_uplink_is_no_neighbour():
    first, second = Director(1, 11), Director(2, 21)
    near, far = parse_address("198.51.101.254"), parse_address("198.51.100.254")
    first.watch.links["eth1"].on_neighbours([far, near], [far])
    for now in (1.0, 1.25):
        first.receive([it for it in second.beat(now) if it.link == "eth0"], now)
        second.receive([it for it in first.beat(now) if it.link == "eth0"], now)
    # The address may come after the names, as with DHCP.
    second.watch.links["eth1"].networks = ((parse_address("198.51.101.2"), 24),)
    assert second.watch.links["eth1"].neighbours == (near,)


def test_a_link_that_was_shared_keeps_the_peers_gateway_after_a_loss_of_carrier():
    first, second = Director(1, 11), Director(2, 21)
    gateway = parse_address("198.51.100.254")
    first.watch.links["eth1"].on_neighbours([gateway], [gateway])
    second.watch.links["eth1"].networks = ((parse_address("198.51.101.2"), 24),)
    for now in (1.0, 1.25):
        first.receive(second.beat(now), now)
        second.receive(first.beat(now), now)
    for is_up in (False, True):
        second.watch.follow({"eth0": True, "eth1": is_up}, 1.3)
    for now in (1.5, 3.0):
        first.receive([it for it in second.beat(now) if it.link == "eth0"], now)
        second.receive([it for it in first.beat(now) if it.link == "eth0"], now)
    assert second.watch.links["eth1"].gateways == (gateway,)


@pytest.mark.parametrize("links", [1, 255])
def test_heartbeats_fit_into_the_smallest_mtu(links):
    specs = [
        replace(SPEC, key=InstanceKey(f"a-long-name.{n % links}", 6, n)) for n in range(1, 256)
    ]
    director, hosts = (
        Director(1, 2**63 - 1, specs),
        [bytes([n]) * 16 for n in range(MAX_NEIGHBOURS)],
    )
    for node in (2, 3):
        director.receive(Director(node, 2**63 - node, specs).beat(1.0), 1.0)
    for link in director.watch.links.values():
        link.on_neighbours(hosts, hosts[:MAX_GATEWAYS])
    adverts = [(spec.key, 254, SOURCE) for spec in specs]
    sent = [*director.beat(1.1), *director.election.on_sent(adverts, 1.1)]
    assert max(len(wire.encode(heartbeat, b"token")) for _, heartbeat in sent) <= MAX_PAYLOAD
