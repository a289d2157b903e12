"""Programs at devices, beside the qdiscs of others."""

import contextlib
import gc
import socket

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.daemon.runtime.gc_pause import GC
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.device_programs import attached_devices
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.toa import DirectorPrograms

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]


def test_the_program_for_sent_packets_never_gets_received_ones():
    with empty_namespace(), contextlib.closing(DirectorPrograms()) as programs:
        run("ip link add wan type veth; tc qdisc add dev wan ingress")
        device = [socket.if_nametoindex("wan")]
        with pytest.raises(OperatorError, match="wan has the qdisc `ingress`"):
            programs.attach_to(device)
        assert not run("tc filter show dev wan ingress")

        run("tc qdisc del dev wan ingress; tc qdisc add dev wan clsact")
        assert not programs.attach_to(device)
        assert "to_server" in run("tc filter show dev wan egress")


def test_no_garbage_is_left_for_a_reload_to_freeze():
    def left():
        attached_devices(TOA.hook)
        return len(gc.get_objects())

    with empty_namespace(), GC.paused():
        before = left()
        assert [left() for _ in range(20)][-1] < before + 500
