"""`check` says if the written rates of SYNs do not fit conntrack's table."""

import pytest

from lvskeeper.config.lint.syn_rate import syn_rate_advice
from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings


@pytest.fixture
def advice(tmp_path):
    def advise(*lines):
        file = tmp_path / "it.conf"
        file.write_text("".join(
            f"virtual_server 192.0.2.1 {port} {{\nprotocol TCP\nlb_kind NAT\n{line}\n"
            "real_server 198.51.100.1 80 {\n}\n}\n"
            for port, line in enumerate(lines, 80)
        ))  # fmt: skip
        return syn_rate_advice(load(str(file), LocalFiles(), local_surroundings()).config, 262_144)

    return advise


@pytest.mark.parametrize("line", ["", "syn_proxy", "syn_proxy always", "syn_proxy above 1000/s"])
def test_nothing_to_say(advice, line):
    assert advice(line) == ""


def test_rates_that_fill_the_table(advice):
    said = advice("syn_proxy above 1000/s", "syn_proxy above 1000/s")
    assert "nf_conntrack_max to 480000, or write `syn_proxy` without a rate" in said
