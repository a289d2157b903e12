"""The repair of virtual devices ends, even if the kernel never has what was requested."""

import pytest
from support.config.memory_files import MemoryFiles
from support.networks.fullnat_net import namespace
from support.vrrp.daemon_site import instance
from support.vrrp.two_hosts import DEVICE, two_hosts

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.router.addresses.vmacs import MAX_REPAIRS, VmacManager
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.kernel.netlink.rtnetlink import RouteClient

pytestmark = [pytest.mark.integration, pytest.mark.root]


def test_a_device_that_stays_wrong_is_reported():
    config = load("it.conf", MemoryFiles({"it.conf": instance("one", "use_vmac")})).config
    events, links = [], LinkTable()
    with two_hosts() as (here, _), namespace(here.name), RouteClient() as client:
        manager = VmacManager(client, links, events.append)
        links.fill(client.links(), client.addresses(), 0.0)
        repairs = int(manager.prepare(compile_router(config)))
        for _ in range(2 * MAX_REPAIRS):
            here.ip("link set vrrp.5 down")
            links.fill(client.links(), client.addresses(), 0.0)
            repairs += manager.repair()
        assert repairs == MAX_REPAIRS
        (refusal,) = manager.problems
        assert refusal.text.startswith(f"the kernel refuses: make macvlan vrrp.5 on {DEVICE}: ")
        manager.close()
