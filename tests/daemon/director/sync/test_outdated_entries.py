"""The entries that a transfer has left out."""

import time

from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.daemon.director.sync.outdated_entries import OutdatedEntries
from lvskeeper.kernel.ipvs.proc import ListedConnection


def entry(port, left, protocol=Protocol.TCP):
    ends = (DestKey(bytes((10, 0, 0, n)), port) for n in range(3))
    return ListedConnection(protocol, *ends, left, is_synced=True)


def test_an_entry_that_the_transfer_left_out_is_outdated_until_it_is_used():
    outdated, listed = (
        OutdatedEntries(),
        [entry(1, 800), entry(2, 899), entry(3, 299, Protocol.UDP)],
    )
    outdated.find(listed, Timeouts(tcp=900, udp=300), time.monotonic() - 10)
    assert [one in outdated for one in listed] == [True, False, False]
    assert entry(1, 899) not in outdated
    assert entry(1, 60) not in outdated, "the peer may have a shorter timeout"
