"""Pings on the loopback of a network namespace."""

from contextlib import closing

import pytest
from support.kernel.limits import without_descriptors
from support.networks.fullnat_net import empty_namespace
from support.waiting import wait_until

from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.network.ip_signs import Pinger
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.parametrize("neighbour", ["127.0.0.1", "::1"])
def test_an_answer_counts_without_a_free_descriptor(neighbour):
    address = parse_address(neighbour)
    with empty_namespace(), closing(Pinger()) as pinger, without_descriptors():
        pinger.probe(Link(1, "lo", up=True, running=True), address)
        wait_until(lambda: [*pinger.answers()] == [("lo", address)])
