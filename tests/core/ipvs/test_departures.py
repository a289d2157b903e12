"""When the clients of a server that has left are reset."""

from lvskeeper.core.ipvs.departures import MEMORY, RESET_DELAY, SHORT_MEMORY, Departures, Probes
from lvskeeper.core.ipvs.types import Destination, DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.units import parse_address

SERVICE = ServiceKey(Family.INET, Protocol.TCP, parse_address("192.0.2.10"), 80)
SERVER = Destination(DestKey(parse_address("192.0.2.21"), 80), Forward.NAT, 5)


def test_a_reset_is_due_from_its_time_and_is_then_forgotten():
    departures = Departures()
    departures.reset(SERVICE, SERVER, 30.0)
    assert [*departures.to_reset(29.9)] == []
    assert [*departures.to_reset(30.0)] == [(SERVICE, SERVER._replace(weight=0))]
    assert [*departures.to_reset(30.0 + MEMORY)] == []
    assert not departures


def test_a_short_memory_ends_a_reset_but_does_not_prevent_it():
    departures = Departures()
    departures.reset(SERVICE, SERVER, 30.0, has_failed=True)
    departures.of(SERVICE)[SERVER.key].memory = SHORT_MEMORY
    assert len([*departures.to_reset(30.0)]) == 1
    assert [*departures.to_reset(30.0 + SHORT_MEMORY)] == []


def test_only_an_unbroken_silence_shows_that_a_server_has_gone():
    probes = Probes(due_at=0.0)
    for answers in (False, False, True, False, False):
        probes.note(probes.due_at, answers=answers)
        assert not probes.has_gone
    probes.note(probes.due_at, answers=False)
    assert probes.has_gone


def test_the_delay_of_a_reset_counts_only_while_another_server_is_there():
    departures = Departures()
    departures.reset_if_replaced(SERVICE, SERVER)
    departures.follow(SERVICE, 0.0, has_server=True)
    departures.follow(SERVICE, 1.0, has_server=False)
    assert [*departures.to_reset(1000.0)] == []
    departures.follow(SERVICE, 1000.0, has_server=True)
    departures.follow(SERVICE, 1010.0, has_server=True)
    assert [*departures.to_reset(999.9 + RESET_DELAY)] == []
    assert len([*departures.to_reset(1000.0 + RESET_DELAY)]) == 1
