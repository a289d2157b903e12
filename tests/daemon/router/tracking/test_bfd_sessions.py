"""Which BFD sessions the instances of a router need."""

from support.vrrp.machine_shorthand import HIGH, KEY, OWN_IP, advert, spec

from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import FastFailover
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.ipc.bfd import MasterAddress, MasterWatch, VrrpSessions
from lvskeeper.daemon.router.tracking.bfd_sessions import needed_sessions
from lvskeeper.units import NO_ADDRESS

FAST = FastFailover(0.05, 4)


def router() -> Router:
    """Two instances with the same master and one without fast fail-over."""
    specs = [
        spec(fast_failover=FAST),
        spec(key=InstanceKey("eth0", 4, 52), fast_failover=FAST),
        spec(key=InstanceKey("eth1", 4, 51)),
    ]
    made = Router(specs)
    made.start(100.0)
    for one in specs:
        made.on_advert(one.key, advert(200), HIGH, 101.0)
    return made


def test_instances_with_the_same_master_share_a_session() -> None:
    instances = router().instances.values()
    assert needed_sessions(instances, lambda key: key.interface) == VrrpSessions(
        watches=(MasterWatch("eth0", OWN_IP, HIGH, 0.05, 4),),
        masters=(MasterAddress("eth0", OWN_IP, 0.05, 4),),
    )


def test_a_backup_without_the_address_of_its_virtual_device_uses_another_one() -> None:
    instances = [router().instances[KEY]]
    assert needed_sessions(instances, lambda _: "vrrp.51") == VrrpSessions(
        watches=(MasterWatch("eth0", NO_ADDRESS, HIGH, 0.05, 4),),
        masters=(MasterAddress("vrrp.51", OWN_IP, 0.05, 4),),
    )
