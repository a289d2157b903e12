"""``fast_path.json``."""

import os

import pytest
from support.ipvs.entries import key

from lvskeeper.core.ipvs.fast_traffic import Counts, Tally
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.runtime.fast_traffic_file import FILE, read_tallies, save_tallies
from lvskeeper.daemon.runtime.saved_file import this_kernel
from lvskeeper.units import parse_address

FORMAT_1 = (
    '{"format":1,"kernel":"KERNEL","tallies":[[[{"family":2,"protocol":6,"address":"xjNkAQ==",'
    '"port":81,"fwmark":0},["CgEBAg==",8090]],[[2137,1055,144820,75960],[35,15,2492,1305],5]]]}'
)
TALLIES = {
    (key("198.51.100.1", 81), DestKey(parse_address("10.1.1.2"), 8090)): Tally(
        Counts(2137, 1055, 144820, 75960), Counts(35, 15, 2492, 1305), 5
    )
}


def test_format_1_is_read_and_written(tmp_path):
    text = FORMAT_1.replace("KERNEL", this_kernel())
    (tmp_path / FILE).write_text(text)
    assert read_tallies(tmp_path) == TALLIES
    save_tallies(tmp_path, {})
    assert not list(tmp_path.iterdir())
    save_tallies(tmp_path, TALLIES)
    assert (tmp_path / FILE).read_text() == text


@pytest.mark.parametrize("text", [FORMAT_1, FORMAT_1[:50], "", "[]"])
def test_a_damaged_file_or_that_of_another_boot_adds_nothing(tmp_path, text):
    (tmp_path / FILE).write_text(text)
    assert read_tallies(tmp_path) == {}


def test_the_rates_of_a_dead_director_do_not_last(tmp_path):
    save_tallies(tmp_path, TALLIES)
    os.utime(tmp_path / FILE, (0, 0))
    assert [*read_tallies(tmp_path).values()] == [Tally(Counts(2137, 1055, 144820, 75960), seen=5)]
