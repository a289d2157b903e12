"""When a refused change is retried, and what is reported of it."""

import errno

from support.ipvs.strategies import KEYS

from lvskeeper.core.ipvs.operation import AddDest, AddService
from lvskeeper.core.ipvs.types import Destination, DestKey, Forward, Service
from lvskeeper.daemon.director.services.rejected_changes import RejectedChanges
from lvskeeper.kernel.ipvs.client import Failure
from lvskeeper.units import parse_address

KEY = KEYS[0]
SERVICE = AddService(Service(KEY, "mh"))
SERVER = AddDest(KEY, Destination(DestKey(parse_address("198.51.100.1"), 80), Forward.NAT))
REFUSED = [Failure(SERVICE, errno.ENOENT, "no mh"), Failure(SERVER, errno.ESRCH, "no service")]


def test_each_pause_is_twice_as_long_up_to_a_minute() -> None:
    changes, now, pauses = RejectedChanges(), 100.0, []
    for _ in range(9):
        changes.update({KEY}, (), REFUSED, now)
        pause = next(s for s in range(100) if changes.is_due(SERVICE, now + s))
        assert changes.is_due(SERVER, now + pause), "it depends on the service"
        assert not changes.is_due(SERVER, now + pause - 1)
        pauses.append(pause)
        now += pause
    assert pauses == [1, 2, 4, 8, 16, 32, 60, 60, 60]


def test_a_refusal_is_reported_once_with_its_cause_until_it_is_gone() -> None:
    changes = RejectedChanges()
    (report,) = changes.update({KEY}, (), REFUSED, 0.0)
    assert (report.operation, report.reason) == (str(SERVICE), f"cannot {SERVICE}: no mh")
    assert not changes.update({KEY}, (), REFUSED, 1.0)
    assert not changes.update({KEY}, (SERVICE, SERVER), (), 1.5), "it waits"
    assert changes.reasons([KEY]) == (f"{SERVICE}: no mh",)
    assert not changes.update({KEY}, (), (), 3.0)
    assert changes.reasons([KEY]) == ()
    assert changes.is_due(SERVICE, 3.0)
    assert len(changes.update({KEY}, (), REFUSED, 4.0)) == 1
