"""Which session gets a packet."""

from random import Random

import pytest
from msgspec.structs import replace

from lvskeeper.core.bfd.effects import Changed, Closed
from lvskeeper.core.bfd.node import Node
from lvskeeper.core.bfd.packet import Packet, Received, State
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.units import parse_address

NEAR, FAR, OTHER = map(parse_address, ("192.0.2.1", "192.0.2.2", "192.0.2.3"))
SPEC = SessionSpec("gateway", FAR)
HELLO = Received(Packet(State.DOWN, 77), FAR, NEAR, "eth0")

NEAR6, FAR6 = map(parse_address, ("2001:db8::1", "2001:db8::2"))
SPEC6 = SessionSpec("gateway", FAR6)
HELLO6 = replace(HELLO, source=FAR6, destination=NEAR6)


def node_with(*specs, accept=lambda _: None):
    node = Node(Random(1).random, accept)
    node.replace(specs, 0.0)
    return node


@pytest.mark.parametrize(
    ("spec", "received", "reason"),
    [
        (SPEC, HELLO, None),
        (SPEC, replace(HELLO, source=OTHER), "no such session"),
        (SPEC, replace(HELLO, multihop=True), "no such session"),
        (SPEC, replace(HELLO, packet=Packet(State.DOWN, 77, 4711)), "no such session"),
        (SPEC, replace(HELLO, ttl=254), "too many hops"),
        (replace(SPEC, max_hops=1), replace(HELLO, ttl=254), None),
        (replace(SPEC, max_hops=1), replace(HELLO, ttl=253), "too many hops"),
        (replace(SPEC, max_hops=-1), replace(HELLO, ttl=1), None),
        (replace(SPEC, ttl=64), replace(HELLO, ttl=64), None),
        (replace(SPEC, ttl=64), replace(HELLO, ttl=63), "too many hops"),
        (replace(SPEC, ttl=64, max_hops=1), replace(HELLO, ttl=63), None),
        (replace(SPEC, ttl=64), replace(HELLO, ttl=254), "too many hops"),
        (SPEC6, replace(HELLO6, ttl=64), None),
        (SPEC6, replace(HELLO6, ttl=63), "too many hops"),
        (replace(SPEC6, ttl=255), replace(HELLO6, ttl=64), "too many hops"),
        (replace(SPEC, multihop=True), HELLO, "no such session"),
        (replace(SPEC, multihop=True), replace(HELLO, multihop=True), None),
        (replace(SPEC, interface="eth0"), HELLO, None),
        (replace(SPEC, source=NEAR), HELLO, None),
        (replace(SPEC, source=OTHER), HELLO, "no such session"),
        (replace(SPEC, interface="eth1"), HELLO, "no such session"),
    ],
)
def test_only_packets_of_the_neighbour_reach_its_session(spec, received, reason):
    node = node_with(spec)
    node.receive(received, 0.0)
    assert node.sessions["gateway"].state is (State.DOWN if reason else State.INIT)
    assert node.dropped == ({reason: 1} if reason else {})


@pytest.mark.parametrize(("first", "states"), [(255, ["UP", "UP"]), (64, ["UP", "DOWN"])])
def test_only_the_link_can_end_a_session_with_a_neighbour_that_sends_255(first, states):
    node = node_with(SPEC6)
    session = node.sessions["gateway"]
    found = []
    for ttl, packet in (
        (first, Packet(State.INIT, 77, session.discriminator)),
        (64, Packet(State.DOWN, 78)),
    ):
        node.receive(replace(HELLO6, ttl=ttl, packet=packet), 0.0)
        found.append(session.state.name)
    assert found == states


def test_after_a_failure_keepalived_may_replace_a_neighbour_that_sent_255():
    node = node_with(SPEC6)
    session = node.sessions["gateway"]
    node.receive(replace(HELLO6, packet=Packet(State.INIT, 77, session.discriminator)), 0.0)
    node.on_timer(60.0)
    assert session.state is State.DOWN
    node.receive(replace(HELLO6, ttl=64, packet=Packet(State.INIT, 78, session.discriminator)), 61)
    assert session.state is State.UP


def test_a_packet_with_a_discriminator_needs_the_right_port():
    node = node_with(SPEC)
    yours = node.sessions["gateway"].discriminator
    node.receive(replace(HELLO, packet=Packet(State.INIT, 77, yours), multihop=True), 0.0)
    assert node.dropped == {"wrong port": 1}


def test_a_neighbour_may_start_a_session_that_is_accepted():
    offered = []

    def accept(received):
        offered.append(received)
        return SessionSpec("new", received.source, passive=True)

    node = node_with(accept=accept)
    node.receive(HELLO, 0.0)
    node.receive(HELLO, 0.0)
    assert offered == [HELLO]
    assert node.sessions["new"].state is State.INIT


def test_a_changed_address_replaces_the_session_and_unchanged_ones_stay():
    node = node_with(SPEC, SessionSpec("other", OTHER))
    node.receive(HELLO, 0.0)
    before = dict(node.sessions)
    node.replace([replace(SPEC, neighbour=NEAR), SessionSpec("other", OTHER, min_tx=0.3)], 0.5)
    assert node.sessions["other"] is before["other"]
    assert node.sessions["gateway"] is not before["gateway"]
    assert len(node.by_key) == 3, "the old session still informs its neighbour"
    closed = [e for at in range(40) for e in node.on_timer(at / 20) if isinstance(e, Closed)]
    assert closed == [Closed(before["gateway"].discriminator)]
    assert len(node.by_key) == 2


def test_a_silent_neighbour_leaves_no_timer_behind():
    node = node_with(replace(SPEC, passive=True))
    effects = node.receive(HELLO, 0.0)
    assert [effect.new for effect in effects if isinstance(effect, Changed)] == [State.INIT]
    while node.wake_at() < 100:
        node.on_timer(node.wake_at())
    assert node.sessions["gateway"].state is State.DOWN
    assert node.sessions["gateway"].remote is None


@pytest.mark.parametrize(("stall", "spared"), [(0.5, True), (0.04, False)])
def test_a_stall_of_this_machine_gives_the_neighbour_one_more_interval(stall, spared):
    node = node_with(SPEC)
    for state in (State.INIT, State.UP):
        yours = node.sessions["gateway"].discriminator
        packet = Packet(state, 77, yours, multiplier=3, min_tx=50_000, min_rx=50_000)
        node.receive(Received(packet, FAR, NEAR), 1.0)

    def state_at(now):
        node.note_stall(stall, now)
        node.on_timer(now)
        return node.sessions["gateway"].state

    assert state_at(1.1) is State.UP
    assert state_at(1.6) is (State.UP if spared else State.DOWN)
    assert state_at(1.64) is (State.UP if spared else State.DOWN)
    assert state_at(1.66) is State.DOWN


@pytest.mark.parametrize("seed", range(5))
def test_any_packets_leave_a_session_that_works(seed):
    random = Random(seed)
    node = node_with(SPEC)
    session = node.sessions["gateway"]
    now = 0.0
    for _ in range(4_000):
        now += random.random() * 0.1
        state = random.choice(list(State))
        yours = random.choice((0, session.discriminator, 5))
        if state in {State.INIT, State.UP} and not yours:
            continue  # the parser refuses it
        packet = Packet(
            state, random.randrange(1, 4), yours, random.randrange(32),
            poll=random.random() < 0.1, final=random.random() < 0.1, demand=random.random() < 0.1,
            multiplier=random.randrange(1, 256), min_tx=random.choice((0, 1, 50_000, 2**32 - 1)),
            min_rx=random.choice((0, 1, 50_000, 2**32 - 1)),
        )  # fmt: skip
        node.receive(Received(packet, FAR, NEAR), now)
        node.on_timer(now)
        assert session.state is not State.ADMIN_DOWN
        assert node.wake_at() > now
    for state in (State.DOWN, State.INIT, State.UP):
        packet = Packet(state, 1, session.discriminator, multiplier=3, min_tx=50_000)
        now += 0.01
        node.receive(Received(packet, FAR, NEAR), now)
    assert session.state is State.UP
    while session.state is State.UP:
        now = node.wake_at()
        node.on_timer(now)
    assert session.reason.startswith("no packet for")


def test_a_former_master_watches_its_successor_at_once():
    """The successor has ended the session with which it watched, and knows it no longer."""
    node = node_with(replace(SPEC, passive=True))
    session = node.sessions[SPEC.name]
    for state in (State.INIT, State.ADMIN_DOWN):
        node.receive(replace(HELLO, packet=Packet(state, 77, session.discriminator)), 1.0)
    node.on_timer(1.0)
    node.replace([SPEC], 1.1)
    (sent,) = node.on_timer(1.1)
    assert sent.data[8:12] == bytes(4), "Your Discriminator"
