"""Forged SYNs below the computed rates fill neither conntrack nor the ports of the LIPs."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st
from support.ipvs.entries import key

from lvskeeper.core.fullnat.capacity import Place
from lvskeeper.core.fullnat.syn_rates import Rate, computed_rates
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.units import parse_address

LIFE = 120
SERVICES = [key("192.0.2.1", port) for port in range(80, 85)]
PLACES = [
    Place("lips", 1024, 65535, Protocol.TCP, DestKey(parse_address("10.0.0.1"), port))
    for port in range(80, 83)
]
TWO_LIPS = 2 * 64512


def test_the_smaller_of_table_and_ports_decides():
    web = SERVICES[0]
    assert computed_rates([web], {}, 262_144) == {web: Rate(1000)}
    assert computed_rates([web], {web: {PLACES[0]: TWO_LIPS}}, 262_144) == {web: Rate(530)}
    assert computed_rates([web], {web: {PLACES[0]: TWO_LIPS}}, 7168) == {web: Rate(29)}
    assert computed_rates([web], {web: {PLACES[0]: 4}}, 7168) == {web: Rate(1)}


def test_each_of_many_services_may_use_the_whole_rate_of_the_table():
    assert set(computed_rates(SERVICES, {}, 262_144).values()) == {Rate(1000, 1000)}


@given(
    st.dictionaries(st.sampled_from(SERVICES), st.sets(st.sampled_from(PLACES)), min_size=1),
    st.integers(2000, 10**6),
    st.integers(1000, 10**8),
)
def test_half_of_everything_stays_free(places, ports, entries):
    rates = computed_rates(places, {it: dict.fromkeys(places[it], ports) for it in places}, entries)
    used = Counter()
    for service, rate in rates.items():
        used.update(dict.fromkeys(places[service], rate.above * LIFE))
    assert all(count <= ports / 2 for count in used.values())
    (total,) = {rate.total for rate in rates.values()}
    assert (total or sum(rate.above for rate in rates.values())) * LIFE <= entries / 2
