"""Which entries of IPVS are renewed, and which connections end."""

import pytest

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Forward, Protocol
from lvskeeper.core.sync.bypass.renewal import (
    ADOPTING_PASSES,
    LOOKUP_INTERVAL,
    LOOKUP_RATE,
    PASSES,
    Moves,
    Plan,
    Renewals,
    Sighting,
    short_lived,
)

TIMEOUT = 900
STEP = TIMEOUT / PASSES
CLIENT, SERVICE, SERVER, OTHER = (DestKey(bytes((10, 0, 0, n)), 80) for n in (1, 2, 3, 4))
OPEN = OpenConnection(Protocol.TCP, CLIENT, SERVICE, SERVER, Forward.NAT, 0)
REUSED = OPEN._replace(server=OTHER)


class Director:
    """Makes one pass in each interval; its connections are in use unless they are *silent*."""

    def __init__(self):
        self.renewals, self.now = Renewals(), 0.0
        for _ in range(ADOPTING_PASSES):
            self.look(serves=False)

    def look(
        self,
        *connections,
        serves,
        copy=True,
        ended=False,
        silent=False,
        synced=False,
        may_end=True,
        **more,
    ):
        self.now += STEP
        expires_at = 432_000 + (0 if silent else self.now)
        found = [Sighting(each, copy, ended, expires_at, may_end) for each in connections]
        return self.renewals.plan(found, TIMEOUT, self.now, serves=serves, is_synced=synced, **more)

    def ask(self, has_ended):
        self.now += LOOKUP_INTERVAL
        return self.renewals.take_dropped(lambda *_: has_ended, self.now)

    def change(self, *, has_left=False, alone=False):
        left_at = self.now + STEP if has_left else self.renewals._moves.lost_at
        self.renewals.follow(Moves(self.now + STEP, left_at, is_alone=alone))
        return self

    def leave(self):
        """Give up the role with one connection, which the peer's copy then replaces."""
        self.change(has_left=True)
        assert self.look(OPEN, serves=False, copy=False) == Plan(renew=[OPEN])
        assert self.look(OPEN, serves=False) == Plan(renew=[OPEN])
        return self


def test_a_connection_is_renewed_on_its_first_director_through_any_moves():
    director = Director().leave()
    for serves in (False, True, True, False, True):
        director.change(has_left=not serves, alone=serves)
        assert director.look(OPEN, serves=serves) == Plan(renew=[OPEN])


@pytest.mark.parametrize(
    ("serves", "silent", "interval", "renewals"),
    [(False, False, 40, 8), (False, True, 40, 1), (False, True, 500, 5), (True, True, 40, PASSES)],
)
def test_renewals_end_when_the_peer_no_longer_refreshes_a_copy(serves, silent, interval, renewals):
    director = Director().leave()
    facts = {"serves": serves, "silent": silent, "refresh_interval": interval}
    plans = [director.look(OPEN, **facts) for _ in range(8)]
    assert plans == [Plan(renew=[OPEN])] * renewals + [Plan()] * (8 - renewals)


def test_a_copy_without_an_entry_gets_none():
    director = Director()
    assert [director.look(OPEN, serves=serves) for serves in (False, True, True)] == [Plan()] * 3


def test_a_connection_that_passes_ipvs_renews_itself():
    director = Director()
    assert director.look(OPEN, serves=True, copy=False, synced=True) == Plan()


def test_each_copy_has_an_entry_beside_a_sync_daemon():
    assert Director().look(OPEN, serves=False, synced=True) == Plan(renew=[OPEN])


@pytest.mark.parametrize("listed", [None, {(CLIENT, SERVICE): SERVER}])
def test_only_a_master_renews_the_old_entry_of_a_reused_port_because_it_needs_the_copy(listed):
    director = Director().leave()
    assert director.look(REUSED, serves=False, listed=listed) == Plan()
    assert director.look(REUSED, serves=True, listed=listed) == Plan(renew=[OPEN])


def test_an_entry_that_has_expired_after_its_connection_is_not_created_again():
    director = Director().change(has_left=True)
    ended = Sighting(OPEN, is_copy=False, has_ended=True, expires_at=director.now + 120)
    for _ in range(ADOPTING_PASSES):
        director.renewals.plan([ended], TIMEOUT, director.now, serves=False, is_synced=False)
    assert director.change(alone=True).look(REUSED, serves=True) == Plan()


def test_a_director_that_has_served_only_the_copy_adopts_no_entry():
    director = Director().change(alone=True)
    director.look(OPEN, serves=True)
    director.change(has_left=True)
    assert [director.look(OPEN, serves=False) for _ in range(3)] == [Plan()] * 3


def test_an_entry_that_ipvs_does_not_list_gets_no_message_but_one_listing_may_miss_it():
    director = Director().leave()
    assert director.look(OPEN, serves=False, synced=True, listed={}) == Plan()
    assert director.look(OPEN, serves=False) == Plan(renew=[OPEN])
    assert [director.look(serves=False, listed={}) for _ in "12"] == [Plan()] * 2
    assert not director.renewals.is_lookup_due(director.now + STEP)


def test_an_end_that_only_a_pass_has_seen_counts():
    director = Director().leave()
    assert director.look(OPEN, serves=False, ended=True) == Plan()
    assert director.ask(None) == [OPEN]
    director.look(serves=False)
    assert director.renewals.is_empty


def test_a_udp_flow_keeps_its_entry_although_conntrack_forgets_it_earlier():
    director, flow = Director(), OPEN._replace(protocol=Protocol.UDP)
    assert director.look(flow, serves=False, synced=True) == Plan(renew=[flow])
    assert not director.renewals.is_lookup_due(director.now + STEP)
    for _ in range(PASSES + 1):
        assert (director.look(serves=False, synced=True), director.ask(None)) == (Plan(), [])
    assert director.renewals.is_empty


def test_the_entry_of_an_ended_connection_is_renewed_if_its_client_returns_at_the_peer():
    director = Director().change(has_left=True)
    for copy in (False, True):
        assert director.look(OPEN, serves=False, ended=True, copy=copy) == Plan()
    assert director.change(alone=True).look(REUSED, serves=True) == Plan(renew=[OPEN])


@pytest.mark.parametrize("serves", [False, True])
@pytest.mark.parametrize(
    ("answers", "ends"),
    [
        pytest.param((False, True, True, None), True, id="closed"),
        pytest.param((False, None, None), False, id="flushed"),
        pytest.param((True, False, None), False, id="used again, and flushed"),
    ],
)
def test_a_renewed_entry_ends_between_passes_only_after_a_seen_end(serves, answers, ends):
    director = Director().leave()
    director.look(OPEN, serves=serves)
    *before, last, after = (director.ask(answer) for answer in (*answers, None))
    assert (any(before), last, after) == (False, [OPEN] * ends, [])
    assert director.renewals.is_lookup_due(director.now + LOOKUP_INTERVAL) != ends


def test_only_renewed_connections_are_looked_up_and_many_of_them_less_often():
    many = [OPEN._replace(client=CLIENT._replace(port=port)) for port in range(10 * LOOKUP_RATE)]
    director = Director()
    director.look(*many, serves=True)
    is_due = director.renewals.is_lookup_due
    assert not is_due(director.now + STEP)
    director.look(*many, serves=True, synced=True)
    assert [is_due(director.now + later) for later in (9, 10)] == [False, True]


def test_one_dump_may_miss_a_connection():
    director = Director().leave()
    assert director.look(serves=False) == Plan()
    assert director.look(OPEN, serves=False) == Plan(renew=[OPEN])


def test_a_silent_copy_ends_after_the_timeout_and_not_before():
    director = Director().change(alone=True)
    plans = [director.look(OPEN, serves=True, silent=True) for _ in range(PASSES + 1)]
    assert plans == [*[Plan()] * PASSES, Plan(silent=[OPEN])]


@pytest.mark.parametrize("serves", [False, True], ids=["backup", "master of some instances"])
def test_a_copy_that_the_peer_may_serve_is_never_silent_and_a_move_starts_the_time(serves):
    director = Director().leave()
    for _ in range(3 * PASSES):
        assert director.look(OPEN, serves=serves, silent=True) == Plan(renew=[OPEN])
    director.change(alone=True)
    plans = [director.look(OPEN, serves=True, silent=True) for _ in range(PASSES + 1)]
    assert plans == [*[Plan(renew=[OPEN])] * PASSES, Plan(silent=[OPEN])]


def test_what_may_be_a_port_forward_does_not_end():
    director = Director().change(alone=True)
    for _ in range(3 * PASSES):
        assert director.look(OPEN, serves=True, silent=True, may_end=False) == Plan()


def test_a_raised_timeout_does_not_delay_the_next_pass():
    director = Director()
    assert director.renewals.is_due(10 * TIMEOUT, director.now + 300)


def test_a_pass_is_due_three_times_in_a_timeout_and_after_a_move():
    director = Director()
    renewals, now = director.renewals, director.now
    assert [renewals.is_due(TIMEOUT, now + later) for later in (299, 300)] == [False, True]
    director.change()
    assert renewals.is_due(TIMEOUT, now)


def test_only_an_open_copy_from_the_middle_of_a_transfer_is_short_lived():
    busy = Sighting(OPEN, is_copy=True, has_ended=False, expires_at=1299)
    changes = {"is_copy": False, "has_ended": True, "expires_at": 433_000}
    others = [busy._replace(**{name: value}) for name, value in changes.items()]
    assert short_lived([busy, *others], TIMEOUT, 1000) == [OPEN]
    assert short_lived([busy._replace(may_end=False)], TIMEOUT, 1000) == [OPEN]
    assert short_lived([busy], 60, 1000) == []


@pytest.mark.parametrize("listed", [None, {(CLIENT, SERVICE): SERVER}])
def test_after_a_start_only_the_connections_that_the_peer_has_sent_are_renewed(listed):
    director = Director()
    director.renewals = Renewals()
    plans = [director.look(OPEN, serves=False, copy=copy, listed=listed) for copy in (False, True)]
    assert plans == [Plan(), Plan(renew=[OPEN])]


def test_the_entry_of_a_silent_copy_ends_with_it():
    director = Director().leave().change(alone=True)
    *_, last = (director.look(OPEN, serves=True, silent=True) for _ in range(PASSES + 1))
    assert last.silent == director.ask(None) == [OPEN]


@pytest.mark.parametrize(("held", "silent"), [(SERVICE, [OPEN]), (OTHER, [])])
def test_a_master_of_some_instances_ends_the_silent_copies_of_its_addresses(held, silent):
    director, facts = Director(), {"serves": True, "silent": True, "held": {held.address}}
    plans = [director.look(OPEN, **facts) for _ in range(PASSES + 1)]
    assert plans == [*[Plan()] * PASSES, Plan(silent=silent)]


@pytest.mark.parametrize(("left", "ended"), [({(CLIENT, SERVICE): TIMEOUT}, [OPEN]), ({}, [])])
def test_an_open_entry_whose_connection_closed_during_a_restart_ends(left, ended):
    director = Director()
    closed = Sighting(OPEN, is_copy=True, has_ended=True, expires_at=0)
    director.renewals.adopt_ended([closed], left, director.now)
    assert director.look(OPEN, serves=False, ended=True) == Plan()
    assert director.ask(None) == ended
