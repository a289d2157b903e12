"""The traffic that a handover waits for."""

from types import SimpleNamespace

import pytest

from lvskeeper.core.ipvs.kernel_info import Counters, DestinationStats, ServiceStats
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol, ServiceKey
from lvskeeper.daemon.director.addresses import handover
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]

KEY = ServiceKey(
    Family.of(parse_address("192.0.2.1")), Protocol.TCP, parse_address("192.0.2.1"), 80
)
STATS = ServiceStats(
    KEY,
    Counters(packets_in=30, packets_out=12),
    (DestinationStats(DestKey(parse_address("10.0.0.1"), 80), 2, 3, 0, Counters()),),
)


@pytest.mark.parametrize(
    ("run_estimation", "of_all_services", "packets"),
    [(1, 1000, 42), (None, 1000, 42), (0, 1000, 1000), (0, 0, 0), (0, None, 42)],
    ids=["estimated", "older kernel", "not estimated", "no packet yet", "no file"],
)
async def test_the_packets_of_all_services_count_while_a_service_counts_none(
    monkeypatch, run_estimation, of_all_services, packets
):
    monkeypatch.setattr(handover, "read_number", {"net/ipv4/vs/run_estimation": run_estimation}.get)
    monkeypatch.setattr(handover, "count_packets", lambda: of_all_services)
    virtual = SimpleNamespace(spec=SimpleNamespace(keys=(KEY,)))
    client = SimpleNamespace(stats={KEY: STATS}.get)
    assert await handover.count_traffic([virtual], client) == (5, packets)
