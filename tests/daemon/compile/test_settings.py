"""What joined directors compare of their files."""

from pathlib import Path

import msgspec
import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.keywords import per_director
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.load import load
from lvskeeper.core.health.settings import differing_lines
from lvskeeper.daemon.compile.settings import compile_settings, digest_of

VRRP = """vrrp_instance web {
 interface eth0
 virtual_router_id 51
 priority 100
 authentication {
  auth_type PASS
  auth_pass hunter2
 }
 unicast_peer {
  192.0.2.2
 }
 virtual_ipaddress {
  192.0.2.10 dev eth0
 }
}
"""


def service(*numbers, scheduler="rr"):
    check = "  weight 1\n  TCP_CHECK {\n   connect_timeout 3\n  }\n"
    servers = "".join(f" real_server 10.0.0.{number} 80 {{\n{check} }}\n" for number in numbers)
    head = f" lb_algo {scheduler}\n protocol TCP\n lb_kind DR\n"
    return f"virtual_server 192.0.2.10 80 {{\n{head}{servers}}}\n"


FILE = VRRP + service(1, 2, 3)


def settings(text):
    loaded = load("a", MemoryFiles({"a": text, "vrrp": VRRP}))
    assert not loaded.errors
    return compile_settings(loaded.directives)


def difference(first, second):
    nodes = {"lb1": settings(first), "lb2": settings(second)}
    lines = differing_lines(nodes)
    assert (digest_of(nodes["lb1"]) != digest_of(nodes["lb2"])) == bool(lines)
    return lines


@pytest.mark.parametrize(
    "other",
    [
        FILE.replace("priority 100", "priority 150\nstate MASTER"),
        FILE.replace("eth0", "ens3"),
        FILE.replace("192.0.2.2", "192.0.2.3"),
        FILE.replace("weight 1", "weight   1 # small", 1),
        FILE.replace("timeout 3", "timeout 3\nbindto 10.0.0.9"),
        "global_defs {\nrouter_id lb2\n}\n" + FILE,
        service(3, 1, 2) + "include vrrp\n",
    ],
)
def test_directors_may_differ_where_they_must(other):
    assert not difference(FILE, other)


@pytest.mark.parametrize(
    ("other", "lines"),
    [
        (FILE.replace("priority 100", "advert_int 2"), "only on lb2: a:4 (advert_int)"),
        (FILE.replace("unicast_peer {\n  192.0.2.2\n }", ""), "only on lb1: a:9 (unicast_peer)"),
        (
            FILE.replace("hunter2", "hunter3"),
            "only on lb1: a:5 (authentication); only on lb2: a:5 (authentication)",
        ),
        (FILE.replace("dev eth0", "\n192.0.2.11"), "only on lb2: a:14 (virtual_ipaddress)"),
        (
            "timeout 4".join(FILE.rsplit("timeout 3", 1)),
            "only on lb1: a:32 (real_server); only on lb2: a:32 (real_server)",
        ),
        (VRRP, "only on lb1: a:16 (virtual_server)"),
        (
            VRRP + service(*range(1, 9)),
            "only on lb2: a:38 (real_server), a:44 (real_server), a:50 (real_server) and 2 more",
        ),
    ],
)
def test_other_differences_have_their_lines(other, lines):
    assert difference(FILE, other) == lines


def test_the_order_of_servers_counts_for_a_hash():
    lines = difference(service(1, 2, scheduler="sh"), service(2, 1, scheduler="sh"))
    assert "only on lb1: a:1 (order of real_server)" in lines


def test_settings_have_no_values():
    sent = msgspec.json.encode(settings(FILE))
    assert b"hunter2" not in sent
    assert b"192.0.2" not in sent


def test_each_own_keyword_exists_and_is_in_the_guide():
    guide = (Path(__file__).parents[3] / "docs/guides/join.md").read_text()
    anywhere = per_director.OWN_VALUES | per_director.OWN_LINES_ELSEWHERE
    assert anywhere <= set().union(*BLOCKS.values())
    for block, names in per_director.OWN_LINES.items():
        assert names <= BLOCKS[block].keys()
    for name in anywhere.union(per_director.OWN_OPTIONS, *per_director.OWN_LINES.values()):
        assert f"`{name}`" in guide
