"""Which budget the probes of a real server draw on."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.director.redispatch.target_index import TargetIndex


@pytest.mark.parametrize(
    ("check", "sizes"),
    [
        ("TCP_CHECK {\n}", (2, 2)),
        ('MISC_CHECK {\nmisc_path "/bin/true"\n}', (2, 2)),
        ("TCP_CHECK {\ndelay_loop 2\n}", (30, 5)),
        ("PING_CHECK {\n}", (5, 5)),
    ],
    ids=["rare", "script", "frequent", "no connection"],
)
def test_the_budgets_of_its_own_port_and_of_another(check, sizes):
    text = (
        "virtual_server 192.0.2.10 80 {\nprotocol TCP\nlb_algo rr\nlb_kind NAT\ndelay_loop 15\n"
        f"real_server 10.0.0.1 80 {{\n{check}\n}}\n}}\n"
    )
    index = TargetIndex(compile_director(load("a.conf", MemoryFiles({"a.conf": text})).config))
    assert (
        tuple(index.scope(DestKey(bytes((10, 0, 0, 1)), port)).size for port in (80, 81)) == sizes
    )
