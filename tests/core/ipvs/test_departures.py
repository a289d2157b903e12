"""When the clients of a server that has left are reset."""

from lvskeeper.core.ipvs.departures import MEMORY, PROBE_INTERVAL, RESET_DELAY, Departures, on_probe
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


def test_only_an_unbroken_silence_ends_a_drain():
    departures = Departures()
    draining = departures.drain(SERVICE, SERVER, 1, 0.0, 3600.0)
    for answers in (False, False, True, False, False):
        on_probe(draining, draining.probe_at, answers=answers)
    assert draining.drains_until == 3600.0
    on_probe(draining, draining.probe_at, answers=False)
    assert draining.drains_until == 3 * PROBE_INTERVAL + RESET_DELAY
    assert [*departures.to_reset(3599.0)] == []
