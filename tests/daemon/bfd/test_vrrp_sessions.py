"""Which sessions VRRP needs, and which neighbours may watch this machine."""

import pytest
from msgspec.structs import replace

from lvskeeper.core.bfd.packet import Packet, Received, State
from lvskeeper.daemon.bfd.vrrp_sessions import MAX_WATCHERS, VrrpSessionTable
from lvskeeper.daemon.ipc.bfd import MasterAddress, MasterWatch, VrrpSessions
from lvskeeper.units import Address, parse_address

OWN, PEER = map(parse_address, ("192.0.2.1", "192.0.2.2"))
HELLO = Received(Packet(State.DOWN, 7), PEER, OWN, "eth0")
MASTER = MasterAddress("eth0", OWN, 0.05)
WATCH = MasterWatch("eth0", OWN, PEER, 0.05)


def table_with(*, watches=(), masters=()):
    table = VrrpSessionTable()
    table.requested = VrrpSessions(watches, masters)
    return table


def test_a_neighbour_on_the_link_may_watch_a_master():
    table = table_with(masters=(MASTER,))
    spec = table.accept(HELLO)
    assert (spec.neighbour, spec.source, spec.interface, spec.passive) == (PEER, OWN, "eth0", True)
    assert list(table.specs(())) == [spec]


@pytest.mark.parametrize(
    "change",
    [{"ttl": 254}, {"multihop": True}, {"interface": "eth1"}, {"destination": PEER}],
    ids=str,
)
def test_others_may_not(change):
    assert table_with(masters=(MASTER,)).accept(replace(HELLO, **change)) is None


def test_an_instance_without_an_interface_accepts_all_links():
    table = table_with(masters=(MasterAddress("", OWN, 0.05),))
    spec = table.accept(HELLO)
    assert (spec.name, spec.interface) == ("any 192.0.2.2", "")
    assert list(table.specs(())) == [spec]


def test_the_number_of_watchers_is_limited():
    table = table_with(masters=(MASTER,))
    sources = [Address(bytes([10, 0, 0, number])) for number in range(MAX_WATCHERS + 1)]
    accepted = [table.accept(replace(HELLO, source=source)) for source in sources]
    assert accepted[-1] is None
    assert None not in accepted[:-1]
    assert table.forget(accepted[0].name)
    assert table.accept(replace(HELLO, source=sources[-1])) is not None


def test_instances_share_a_session_with_the_shortest_interval():
    table = table_with(watches=(WATCH, MasterWatch("eth0", OWN, PEER, 0.02)), masters=(MASTER,))
    table.accept(HELLO)
    (spec,) = table.specs(())
    assert (spec.min_tx, spec.min_rx, spec.passive) == (0.02, 0.02, False)


def test_a_configured_session_to_the_same_neighbour_suffices():
    assert not list(table_with(watches=(WATCH,)).specs({PEER}))


def test_watchers_leave_with_the_master():
    table = table_with(masters=(MASTER,))
    table.accept(HELLO)
    table.requested = VrrpSessions()
    assert not list(table.specs(()))
