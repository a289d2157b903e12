"""A list has the same addresses with fewer prefix lengths."""

from ipaddress import collapse_addresses, ip_network

from hypothesis import given, settings
from hypothesis import strategies as st

from lvskeeper.core.access.spec import Networks


def covered(networks, size):
    parts = (part for part in networks.parts if part.size == size)
    found = (ip_network((one, part.length)) for part in parts for one in part.addresses())
    return list(collapse_addresses(found))


@settings(max_examples=20, deadline=None)
@given(st.lists(st.tuples(st.ip_addresses(), st.integers(20, 32)), min_size=12, max_size=30))
def test_the_same_addresses_remain(given_networks):
    found = (ip_network(one, strict=False) for one in given_networks)
    networks = Networks.of((one.network_address.packed, one.prefixlen) for one in found)
    fewer = networks.with_fewer_lengths()
    assert [covered(fewer, size) for size in (4, 16)] == [
        covered(networks, size) for size in (4, 16)
    ]


def test_rare_lengths_are_split_up():
    networks = Networks.of((bytes((length, 0, 0, 0)), length) for length in range(8, 33))
    assert [part.length for part in networks.with_fewer_lengths().parts] == [20, 32]
