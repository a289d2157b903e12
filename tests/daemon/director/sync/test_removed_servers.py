"""Copied UDP flows whose real server has left IPVS."""

import asyncio
import contextlib
import subprocess

import pytest
from support.daemon.lone_component import director_for
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.exchange import Exchange
from lvskeeper.core.sync.role import Role, SyncRole
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.sync.ipvs_renewal import IpvsRenewal
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.removed_servers import RemovedServers
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.kernel.ipvs.client import IpvsClient

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs]

VIP, CLIENT, IN, OUT = (DestKey(bytes((10, 0, 0, n)), 53) for n in range(1, 5))
FLOW = "-p udp -s 10.0.0.2 -d 10.0.0.1 --sport 53 --dport 53"


def spec(seconds):
    key = ServiceKey(Family.INET, Protocol.UDP, *VIP)
    checks = (CheckSpec(CheckKind.UDP, *OUT, connect_timeout=seconds, delay_loop=seconds),)
    servers = RealServerSpec(*IN, Forward.NAT), RealServerSpec(*OUT, Forward.NAT, checks=checks)
    service = VirtualServerSpec(str(key), (key,), "rr", servers)
    return DirectorSpec(virtual_servers=(service,), state_sync=StateSyncSpec(by_vrrp=True))


@pytest.fixture
def director(tmp_path):
    with empty_namespace(), contextlib.closing(IpvsClient()) as client:
        client.open()
        run("ipvsadm -A -u 10.0.0.1:53 -s rr")
        run("ipvsadm -a -u 10.0.0.1:53 -r 10.0.0.3 -m")
        run("sysctl net.ipv4.vs.expire_nodest_conn=1")
        made = director_for(print, tmp_path)
        made.client, made.is_steady = client, lambda: True
        yield made


@pytest.mark.parametrize(("seconds", "stays"), [(600, True), (0, False)])
def test_a_server_that_is_out_at_a_take_over_gets_a_round_of_checks(director, seconds, stays):
    async def take_over():
        (role := Role()).follow(SyncRole(master=True, alone=True), 0)
        (job,) = RemovedServers(director, role).jobs()
        await job.work()
        await job.work()

    director.spec = spec(seconds)
    run(f"conntrack -I {FLOW} --dst-nat 10.0.0.4 -t 600 -u SEEN_REPLY,ASSURED")
    asyncio.run(take_over())
    assert (b"10.0.0.4" in subprocess.check_output(["conntrack", "-L"])) is stays


def test_such_a_flow_gets_no_renewal(director):
    flows = [OpenConnection(Protocol.UDP, CLIENT, VIP, to, Forward.NAT) for to in (IN, OUT)]
    renewal = IpvsRenewal(director, Exchange(), IpvsSync(director, Role()), Protocol.UDP)
    assert renewal._with_server(spec(1), flows) == flows[:1]
