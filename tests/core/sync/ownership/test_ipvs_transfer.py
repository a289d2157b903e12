"""The entries that a transfer has left out."""

from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.sync_messages import ListedConnection
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.core.sync.ownership.ipvs_transfer import IpvsTransfer, last_use


def entry(port, left, protocol=Protocol.TCP):
    ends = (DestKey(bytes((10, 0, 0, n)), port) for n in range(3))
    listed = ListedConnection(protocol, *ends, left, is_synced=True)
    return listed, last_use(listed, Timeouts(tcp=900, udp=300), 1000)


def test_an_entry_that_the_transfer_left_out_is_outdated_until_it_is_used():
    transfer = IpvsTransfer(1, None, 0)
    transfer.unused_since = 990
    transfer.on_listing(listed := [entry(1, 800), entry(2, 899), entry(3, 299, Protocol.UDP)])
    assert [transfer.is_current(*one, only_news=False) for one in listed] == [False, True, True]
    assert transfer.is_current(*entry(1, 899), only_news=False)
    assert transfer.is_current(*entry(1, 60), only_news=False), "the peer's timeout may be shorter"
