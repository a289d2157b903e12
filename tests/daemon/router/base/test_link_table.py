"""The copy of the kernel's links, while names move."""

import pytest

from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.kernel.netlink.rtnetlink_codec import Link


@pytest.mark.parametrize(
    ("last", "gone"), [(Link(2, "old0"), False), (Link(2, "eth0"), True)], ids=["renamed", "gone"]
)
def test_late_news_of_a_link_leave_its_name_with_the_link_that_has_it_now(last, gone):
    table = LinkTable()
    table.watch(["eth0"], {})
    table.fill([Link(2, "eth0", up=True, running=True)], [], 0.0)
    successor = Link(3, "eth0", up=True, running=True)
    table.on_link(successor, 1.0, gone=False)
    table.on_link(last, 2.0, gone=gone)
    assert table.link("eth0") == successor
    assert table.view("eth0").word == "up"


def test_a_renamed_link_is_missing_under_its_old_name():
    table = LinkTable()
    table.watch(["eth0", "wan0"], {})
    table.fill([Link(2, "eth0", up=True, running=True)], [], 0.0)
    table.on_link(Link(2, "wan0", up=True, running=True), 1.0, gone=False)
    assert (table.view("eth0").word, table.view("wan0").word) == ("missing", "up")
