"""``vrf``: two lvskeeper daemons exchange unicast adverts in a VRF, without naming an interface."""

import time
from pathlib import Path

import pytest
from support.vrrp.daemon_site import VIP, site
from support.vrrp.lan import OWN, THEIRS
from support.vrrp.two_hosts import DEVICE

from lvskeeper.errors import OperatorError

pytestmark = [
    pytest.mark.integration,
    pytest.mark.ipvs,
]  # for the kernel of the laboratory's VM, which has VRFs

VRF = "blue"


def _instance(own: int, priority: int) -> str:
    return f"""
vrrp_instance one {{
  version 3
  advert_int 0.1
  state BACKUP
  vrf {VRF}
  virtual_router_id 5
  priority {priority}
  unicast_src_ip 192.0.2.{own}
  unicast_peer {{
    192.0.2.{3 - own}
  }}
  virtual_ipaddress {{
    {VIP}/24 dev {DEVICE}
  }}
}}
"""


def test_adverts_travel_in_the_vrf(tmp_path: Path) -> None:
    with site(tmp_path, _instance(1, 200), _instance(2, 100)) as it:
        for host in (it.lan.own, it.lan.theirs):
            try:
                host.ip(f"link add {VRF} type vrf table 10")
            except OperatorError:
                pytest.skip("this kernel has no VRFs")
            host.ip(f"link set {VRF} up", f"link set {DEVICE} master {VRF}")
        it.peer.start()
        it.wait("MASTER", who=THEIRS)
        # The stronger one takes over, and the weaker one yields only to an advert.
        since = time.monotonic()
        it.daemon.start()
        it.wait("MASTER")
        it.wait("BACKUP", who=THEIRS, since=since)
        it.wait_for_holders(OWN)
        # Without its VRF, the instance can neither send nor receive.
        it.lan.own.ip(f"link delete {VRF}")
        it.faults(f"interface missing ({VRF})")
        it.wait_for_holders(THEIRS)
