"""What `check` says about a `vrrp_check`, and what the block becomes."""

import pytest
from support.config.memory_files import MemoryFiles
from support.vrrp.vip_recipes import RECIPES, VIP, manual_file

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router

API = manual_file("api")
RESOURCE = "vrrp_resource r {\nstart_command /bin/true\ncheck api\n}\n"
PORT, WEIGHT, VRID = "connect_port 6443", "weight impaired", "virtual_router_id 51"


def loaded(text):
    return load("a.conf", MemoryFiles({"a.conf": text}))


@pytest.mark.parametrize("name", RECIPES)
def test_the_manual_asks_this_machine_and_gets_no_message(name):
    found = loaded(manual_file(name))
    assert not found.diagnostics
    (probe,) = compile_router(found.config).checks[0].probes
    assert str(probe).endswith(f" 127.0.0.1:{RECIPES[name].port}")
    assert probe.connect_timeout == 1


@pytest.mark.parametrize(
    ("edits", "words"),
    [
        ({PORT: f"connect_ip {VIP}"}, "asks the VIP"),
        ({PORT: "retry 3"}, "retry has no effect"),
        ({WEIGHT: "weight -20", VRID: f"{VRID}\nnopreempt"}, "cannot move the VIP"),
        ({WEIGHT: "weight -20", VRID: f"{VRID}\npriority 255"}, "255"),
        ({WEIGHT: "TCP_CHECK {\n}"}, "TCP_CHECK has no port"),
        ({"track_check": "track_script"}, "name it in track_check"),
        ({WEIGHT: "MISC_CHECK {\n}"}, "use vrrp_script"),
        ({"vrrp_check": f"{RESOURCE}vrrp_check"}, "is tracked too"),
        ({WEIGHT: "PING_CHECK {\n}"}, "never fails"),
        ({"        api\n": ""}, "'api'"),
        ({"        api\n": "ap\n"}, "vrrp_check 'ap' is not defined"),
        ({VRID: f"{VRID}\nTCP_CHECK {{\n}}"}, "`vrrp_check NAME`"),
        ({"fall 2": "", "rise 2": ""}, "one failure of 'api'"),
        ({"vrrp_check": "vrrp_check none {\n}\nvrrp_check"}, "TCP_CHECK"),
        ({"vrrp_check": 'vrrp_script s {\nscript "/bin/dig a"\n}\nvrrp_check'}, "with DNS_CHECK"),
    ],
)
def test_a_mistake_is_named(edits, words):
    text = API
    for old, new in edits.items():
        text = text.replace(old, new)
    assert words in " ".join(f"{it.message} {it.hint}" for it in loaded(text).diagnostics)
