"""Which open connections a handover ends."""

import pytest
from msgspec.structs import replace
from support.observe.problem_cases import VIPS, after, with_director, with_instance, with_service

from lvskeeper.core.ipvs.sync_messages import ListedConnection
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.observe.status.cut_connections import cut_connections
from lvskeeper.units import parse_address

ENDS = [DestKey(parse_address(it), 80) for it in ("203.0.113.1", VIPS[0], "198.51.100.1")]
OPEN = ListedConnection(Protocol.TCP, *ENDS, left=850, is_synced=False)
ENTRIES = OPEN, OPEN._replace(protocol=Protocol.UDP), OPEN._replace(left=800)
"""The last one is from before this director became master."""


@pytest.mark.parametrize(
    ("forward", "scheduler", "daemons", "cut"),
    [
        ("NAT", "mh", "none", 1),
        ("DR", "rr", "none", 1),
        ("DR", "mh", "none", 0),
        ("DR", "rr", "both", 0),
        ("FULLNAT", "rr", "both", 1),
    ],
)
def test_a_sync_daemon_or_a_hash_keeps_some(forward, scheduler, daemons, cut):
    master = with_director(after(), sync_daemons=daemons, tcp_timeout=900)
    (virtual,) = master.director.virtual_servers
    servers = tuple(replace(it, forward=forward) for it in virtual.servers)
    master = with_instance(
        with_service(master, servers=servers, scheduler=scheduler), for_seconds=60
    )
    assert cut_connections(master, {"one"}, ENTRIES, is_sloppy=True) == cut
    assert cut_connections(master, {"other"}, ENTRIES, is_sloppy=True) == 0
