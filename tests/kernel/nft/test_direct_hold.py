"""After a take-over, a segment that IPVS passes on gets no reset until the hold has ended."""

import contextlib
import socket

import pytest
from support.ipvs.entries import key
from support.networks.fullnat_net import empty_namespace, run
from support.traffic.segments import send_segment

from lvskeeper.core.sync import direct_hold
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.takeover_hold import HoldSwitch

pytestmark = [pytest.mark.integration, pytest.mark.root]

ACK = 0x10


@pytest.mark.parametrize("vip", ["127.0.0.1", "::1"])
def test_it_holds_only_stray_segments_of_its_services_and_only_when_turned_on(vip):
    def held_after(port):
        send_segment((vip, 40_000), (vip, port), ACK)
        with pytest.raises(ConnectionRefusedError):  # a SYN passes, and comes after the segment
            socket.create_connection((vip, 80), 5)
        with TableReader(direct_hold.TABLE) as table:
            return table.counters()["held_clients"]

    with empty_namespace(), contextlib.closing(HoldSwitch()) as switch:
        run("ip link set lo up")
        run("nft -f -", data=direct_hold.render([key(vip, 80)]))
        assert held_after(80) == 0
        assert switch.turn_on(600)
        assert held_after(81) == 0
        assert held_after(80) == 1
