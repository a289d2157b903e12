"""The steps that make the kernel forget the connections of failed servers, and of no others."""

from support.ipvs.strategies import KEYS

from lvskeeper.core.ipvs.expiry import plan_expiry, revives_templates
from lvskeeper.core.ipvs.operation import AddDest, DelDest
from lvskeeper.core.ipvs.types import Destination, DestKey, Entry, Forward, Service
from lvskeeper.units import parse_address

KEY = KEYS[0]
FAILED, OTHER = (
    Destination(DestKey(parse_address(f"198.51.100.{n}"), 80), Forward.NAT, 0) for n in (1, 2)
)


def table(*servers, scheduler="wlc"):
    return {KEY: Entry(Service(KEY, scheduler), {one.key: one for one in servers})}


def plan(actual, idle):
    return plan_expiry(actual, idle, {(KEY, FAILED.key)})


def test_other_absent_servers_are_in_the_table_meanwhile():
    steps = plan(table(), table(FAILED, OTHER))
    assert steps.before == [AddDest(KEY, OTHER)]
    assert steps.deleting == [AddDest(KEY, FAILED), DelDest(KEY, FAILED)]
    assert steps.after == [DelDest(KEY, OTHER)]
    assert not steps.rejects


def test_an_inhibited_server_leaves_the_table_meanwhile():
    steps = plan(table(FAILED, OTHER), table(FAILED, OTHER))
    assert steps[:3] == ([], [DelDest(KEY, FAILED)], [AddDest(KEY, FAILED)])


def test_a_server_that_has_returned_keeps_its_connections():
    assert not plan(table(FAILED._replace(weight=1)), table(FAILED)).deleting


def test_a_hash_may_choose_a_spared_server():
    assert plan(table(scheduler="sh"), table(FAILED, OTHER)).rejects


def test_templates_expire_while_a_server_is_back_unless_another_one_drains():
    def sticky(*servers):
        return {KEY: Entry(Service(KEY, "rr", persistence=60), {one.key: one for one in servers})}

    before = [AddDest(KEY, OTHER)]
    assert revives_templates(sticky(FAILED._replace(weight=1)), before)
    assert not revives_templates(sticky(FAILED), before)
    assert not revives_templates(table(), before)
