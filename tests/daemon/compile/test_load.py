"""What the supervisor's loader accepts."""

from pathlib import Path
from random import Random

import pytest
from support.paths import TESTS

from lvskeeper.daemon.compile.director import LastCompilation
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.compile.local_host import LocalHost
from lvskeeper.daemon.specs.load_options import LoadOptions

SHARED = """
cluster {
    node a 1
    node b 2
}
local_address_group lips {
    127.0.0.10
}
virtual_server 192.0.2.1 80 {
    protocol TCP
    lb_algo rr
    lb_kind FNAT
    laddr_group_name lips
    real_server 198.51.100.1 80 {
        TCP_CHECK {
        }
    }
}
"""


@pytest.mark.parametrize("start", [True, False])
def test_a_reload_compares_the_nodes_and_a_start_does_not_wait_for_that(
    tmp_path: Path, start: bool
) -> None:
    file = tmp_path / "a.conf"
    file.write_text(SHARED)
    loaded = load_file(str(file), LoadOptions(config_id="a"), host=None if start else LocalHost())
    assert ["the nodes a and b both have" in one for one in loaded.errors] == [True] * (not start)


TEXTS = [
    (TESTS / "golden" / "config" / name).read_text()
    for name in ("real-life.conf", "bad/checks.conf", "bad/lint.conf", "bad/fullnat.conf")
]


def edited(text: str, random: Random) -> str:
    """Return *text* after a small change somewhere."""
    lines = text.split("\n")
    at, other = random.randrange(len(lines)), random.randrange(len(lines))
    match random.randrange(6):
        case 0:
            lines.insert(at, "# a comment")
        case 1:
            del lines[at]
        case 2:
            lines[at], lines[other] = lines[other], lines[at]
        case 3:
            blocks = text.split("\n}\n")
            blocks.insert(random.randrange(len(blocks)), random.choice(blocks))
            return "\n}\n".join(blocks)
        case _:
            number = str(random.randrange(10))
            lines[at] = "".join(number if one.isdigit() else one for one in lines[at])
    return "\n".join(lines)


RELATED = """
global_defs {
    defence_frag_drop
    script_user nobody
    ipvs_sysctls {
        expire_quiescent_template 1
        expire_nodest_conn 1
    }
}
SSL {
    ca /etc/ssl/ca.pem
}
local_address_group lips {
    192.0.2.9
}
virtual_server_group web {
    192.0.2.1 443
    192.0.2.2 443
}
virtual_server group web {
    protocol TCP
    lb_algo sh
    lb_kind FNAT
    laddr_group_name lips
    persistence_timeout 60
    inhibit_on_failure
    real_server 198.51.100.1 443 {
        SSL_GET {
            url {
                path /
            }
        }
    }
}
virtual_server 192.0.2.1 53 {
    protocol UDP
    lb_algo rr
    lb_kind NAT
    real_server 198.51.100.1 53 {
        DNS_CHECK {
        }
    }
}
"""


def test_a_reload_notices_every_change_outside_a_virtual_server(tmp_path: Path) -> None:
    file, last = tmp_path / "a.conf", LastCompilation()
    lines = RELATED.split("\n")
    results = set()
    for left_out in range(len(lines)):
        for text in (RELATED, "\n".join(lines[:left_out] + lines[left_out + 1 :])):
            file.write_text(text)
            reloaded = load_file(str(file), last=last)
            assert reloaded == load_file(str(file))
            results.add((reloaded.report, bytes(reloaded.spec)))
    assert len(results) > 20


@pytest.mark.parametrize("seed", range(4))
def test_a_reload_after_any_edit_gives_the_result_of_a_first_load(
    tmp_path: Path, seed: int
) -> None:
    random, last = Random(seed), LastCompilation()
    file = tmp_path / "a.conf"
    good = 0
    for _ in range(10):
        text = random.choice(TEXTS)
        for _ in range(5):
            file.write_text(text)
            host, compat = random.choice([None, LocalHost()]), random.random() < 0.3
            reloaded = load_file(str(file), LoadOptions(compat=compat), host=host, last=last)
            assert reloaded == load_file(str(file), LoadOptions(compat=compat), host=host)
            good += not reloaded.errors
            text = edited(text, random)
    assert good
