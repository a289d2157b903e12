"""Sessions between VRRP routers: a backup watches the master."""

import os
import signal

import pytest
from support.vrrp.bfd_peers import Role, ending
from support.vrrp.two_hosts import HERE4, HERE_LINK, THERE4, THERE_LINK, two_hosts

from lvskeeper.daemon.ipc.bfd import MasterAddress, MasterWatch, VrrpSessions

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.parametrize(
    ("own", "peer"), [(HERE4, THERE4), (HERE_LINK, THERE_LINK)], ids=["IPv4", "IPv6"]
)
def test_a_backup_sees_the_end_of_the_masters_router(own, peer, tmp_path):
    """The bfd role of the master still runs, but it must not vouch for a dead router."""
    for name in ("master", "backup"):
        (tmp_path / name).mkdir()
    master = VrrpSessions(masters=(MasterAddress("eth0", own, 0.2),))
    backup = VrrpSessions(watches=(MasterWatch("eth0", peer, own, 0.2),))
    with (
        two_hosts() as (here, there),
        ending(Role(here, tmp_path / "master", vrrp=master)) as watched,
        ending(Role(there, tmp_path / "backup", vrrp=backup)) as watching,
    ):
        watching.wait_for("up", names=["eth0"])
        os.kill(watched.router, signal.SIGKILL)
        watching.wait_for("down", "no packet for", names=["eth0"])
        last = [line for line in watching.lines if line.get("status") == "down"][-1]
        assert last["silent"]
        assert last["detection"] == pytest.approx(0.6)
        os.kill(watched.pid, 0)
