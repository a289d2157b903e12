"""Which LIPs may follow which instance."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.following_lips import following_lips, split_advice
from lvskeeper.config.load import load
from lvskeeper.units import format_address


def instance(name, number, *vips, more=""):
    listed = "\n".join(vips)
    head = f"vrrp_instance {name} {{\ninterface eth0\nvirtual_router_id {number}\n{more}\n"
    return f"{head}virtual_ipaddress {{\n{listed}\n}}\n}}\n"


def service(vip, server="10.0.0.1"):
    head = f"virtual_server {vip} 80 {{\nprotocol TCP\nlb_kind FNAT\nladdr_group_name lips\n"
    return f"{head}real_server {server} 80 {{\n}}\n}}\n"


def config_of(text, lips="10.0.0.200-201"):
    text += f"local_address_group lips {{\n{lips}\n}}\n"
    loaded = load("a.conf", MemoryFiles({"a.conf": text}))
    assert loaded.config is not None, loaded.errors
    return loaded.config


def followed(*arguments):
    return {format_address(lip): it for lip, it in following_lips(config_of(*arguments)).items()}


ONE = instance("a", 1, "192.0.2.1") + service("192.0.2.1")
TWO = instance("z", 2, "192.0.2.2") + service("192.0.2.2") + ONE
BOTH = {"10.0.0.200": "a", "10.0.0.201": "a"}


def test_a_lip_follows_the_instance_with_the_vip_of_its_service():
    assert followed(instance("other", 2, "192.0.2.2") + ONE) == BOTH


def test_each_family_follows_its_own_instance():
    text = ONE + instance("six", 1, "2001:db8::1") + service("2001:db8::1", "fd00::1")
    assert followed(text, "10.0.0.200\nfd00::200") == {"10.0.0.200": "a", "fd00::200": "six"}


@pytest.mark.parametrize(
    ("text", "lips"),
    [
        (ONE, "10.0.0.200 eth1\n10.0.0.201"),
        (ONE + "static_ipaddress {\n10.0.0.200 dev eth1\n}\n", "10.0.0.200-201"),
        (ONE + instance("b", 2, "10.0.0.200"), "10.0.0.200-201"),
        (ONE + "local_address_group other {\n10.0.0.200 eth1\n}\n", "10.0.0.200-201"),
    ],
    ids=["device", "static", "instance", "other group"],
)
def test_a_lip_that_the_file_places_follows_nothing(text, lips):
    assert followed(text, lips) == {"10.0.0.201": "a"}


def test_the_lips_of_a_mark_follow_unless_instances_can_move_apart():
    text = instance("a", 1, "192.0.2.1") + service("fwmark")
    assert followed(text) == BOTH
    assert followed(text + instance("b", 2, "192.0.2.2")) == {}


def test_without_an_instance_for_the_vip_nothing_follows():
    assert followed(service("192.0.2.1")) == {}
    assert followed(instance("a", 1, "192.0.2.2") + service("192.0.2.1")) == {}


def test_lips_of_two_instances_follow_the_first_and_get_a_note_unless_these_move_together():
    assert set(followed(TWO).values()) == {"z"}
    assert "follows the instance z, but also serves a" in split_advice(config_of(TWO))
    assert split_advice(config_of(TWO + "vrrp_sync_group g {\ngroup {\na\nz\n}\n}\n")) == ""
    assert split_advice(config_of(ONE)) == ""
