"""``check`` says where ``redispatch`` has no effect; the default is silent."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director


def loaded(lines, head="192.0.2.10 80", servers=2):
    real = "".join(
        f"real_server 10.0.0.{n + 1} 80 {{\nTCP_CHECK {{\n}}\n}}\n" for n in range(servers)
    )
    usual = [line for line in ("protocol TCP", "lb_kind NAT") if line.split()[0] not in lines]
    text = "\n".join((f"virtual_server {head} {{", "lb_algo rr", *usual, lines, real + "}\n"))
    return load("/a.conf", files=MemoryFiles({"/a.conf": text}))


@pytest.mark.parametrize(
    ("lines", "more", "obstacle"),
    [
        ("", {}, ""),
        ("lb_kind DR\ncheck_vip", {}, ""),
        ("protocol UDP", {}, "it needs TCP, not UDP"),
        ("persistence_timeout 60", {}, "with persistence"),
        ("", {"head": "fwmark 7"}, "it needs an address and a port"),
        ("", {"servers": 1}, "it needs two real servers"),
        ("announce", {}, "with NAT and `announce`"),
    ],
)
def test_the_daemon_leaves_it_out_where_check_warns(lines, more, obstacle):
    found = loaded(f"{lines}\nredispatch", **more)
    warnings = [item.message for item in found.diagnostics if "redispatch" in item.message]
    expected = f"redispatch has no effect: {obstacle}"
    assert [text[: len(expected)] for text in warnings] == [expected] * bool(obstacle)
    (virtual,) = compile_director(found.config).virtual_servers
    assert virtual.redispatch is not bool(obstacle)


@pytest.mark.parametrize(
    ("lines", "is_on"),
    [("", True), ("lb_kind DR", True), ("redispatch no", False), ("persistence_timeout 60", False)],
)
def test_it_is_on_where_it_can_work_and_not_switched_off(lines, is_on):
    found = loaded(lines)
    assert not found.diagnostics
    (virtual,) = compile_director(found.config).virtual_servers
    assert virtual.moves_clients is is_on
