"""Which open connections a handover ends."""

import pytest
from msgspec.structs import replace
from support.observe.problem_cases import after, with_director, with_service

from lvskeeper.observe.status.cut_connections import cut_connections
from lvskeeper.observe.views.director import TrafficView


@pytest.mark.parametrize(
    ("forward", "scheduler", "daemons", "cut"),
    [
        ("NAT", "mh", "none", 6),
        ("DR", "rr", "none", 6),
        ("DR", "mh", "none", 0),
        ("DR", "rr", "both", 0),
        ("FULLNAT", "rr", "both", 6),
    ],
)
def test_a_sync_daemon_or_a_hash_keeps_some(forward, scheduler, daemons, cut):
    master = with_director(after(), sync_daemons=daemons)
    (virtual,), traffic = master.director.virtual_servers, TrafficView(active=3, inactive=9)
    servers = tuple(replace(it, forward=forward, traffic=traffic) for it in virtual.servers)
    master = with_service(master, servers=servers, scheduler=scheduler)
    assert cut_connections(master, {"one"}, is_sloppy=True) == cut
    assert cut_connections(master, {"other"}, is_sloppy=True) == 0
