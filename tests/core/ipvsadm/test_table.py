"""Services in the kernel's dumps."""

from lvskeeper.core.ipvsadm.request import INET, TCP
from lvskeeper.core.ipvsadm.table import read_service
from lvskeeper.netlink import attribute, message


def service(*parts):
    values = (*parts, (7, bytes(8)), (10, b""))
    inside = b"".join(attribute(kind, value) for kind, value in values)
    return message(26, 0, 1, bytes(4) + attribute(1, inside))


def test_services_of_the_same_length_may_have_other_attributes():
    family, protocol = (1, b"\2\0"), (2, b"\6\0")
    address, port = (3, bytes([192, 0, 2, 1]) + bytes(12)), (4, b"\0\x50")
    place = service(family, protocol, address, port, (6, b"rr\0"))
    mark = service(family, (5, b"\7\0\0\0"), (6, b"a-scheduler-with-a-long-name" + bytes(3)))
    assert len(place) == len(mark)
    for _ in range(2):
        found = read_service(place, 0, len(place), timeouts=False)
        assert found.key == (INET, TCP, bytes([192, 0, 2, 1]), 80, 0)
        assert found.scheduler == "rr"
        found = read_service(mark, 0, len(mark), timeouts=False)
        assert (found.fwmark, found.scheduler) == (7, "a-scheduler-with-a-long-name")
