"""Lists as people download or write them: each is read as meant, or a message names the cause."""

import subprocess
from ipaddress import ip_address, summarize_address_range

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.config.values import list_file
from lvskeeper.config.values.access import to_networks
from lvskeeper.config.values.list_file import parse_list


def read(text, line="deny file /list", path="/list"):
    conf = (
        f"virtual_server 203.0.113.1 80 {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\n{line}\n"
        "real_server 10.0.0.1 80 {\nTCP_CHECK {\n}\n}\n}\n"
    )
    return load("a.conf", MemoryFiles({"a.conf": conf, path: text}))


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("192.0.2.0/255.255.255.0", "192.0.2.0/24"),
        ("192.0.2.0 255.255.255.0", "192.0.2.0/24"),
        ('"192.0.2.0","255.255.255.0"\r\n', "192.0.2.0/24"),
        ("192.0.2.0\t0.0.0.255", "192.0.2.0/24"),
        ("192.0.2.0\n255.255.255.0", "255.255.255.0\n192.0.2.0"),
        ("192.0.2.0/24 255.255.255.255", "192.0.2.0/24\n255.255.255.255"),
        ("192.0.2.1 - 192.0.2.20", "192.0.2.1-192.0.2.20"),
        ("192.0.2.1 -192.0.2.20, 192.0.2.30\u2013192.0.2.31", "192.0.2.1-20 192.0.2.30/31"),
        ("\"192.0.2.1\", '198.51.100.2'", "192.0.2.1\n198.51.100.2"),
        ("::ffff:192.0.2.1\n::ffff:198.51.100.0/120", "192.0.2.1\n198.51.100.0/24"),
        ("192.0.2.0/24 ; SBL256894\n! note\n#198.51.100.1", "192.0.2.0/24"),
        ("# note\x85192.0.2.1 # note\u2028192.0.2.9", "192.0.2.1\n192.0.2.9"),
    ],
)
def test_other_forms_mean_the_same(text, plain):
    loaded = read(text)
    assert not loaded.diagnostics
    assert loaded.config.address_lists == {"deny file /list": parse_list(plain)}


def test_a_list_of_invalid_ipv6_sources_denies_no_ipv4_client():
    assert [part.size for part in parse_list("::ffff:0:0/96").parts] == [16]


def test_a_line_of_the_configuration_reads_a_netmask_too():
    lists = read("", "deny 192.0.2.0 255.255.255.0 198.51.100.1").config.address_lists
    assert [*lists.values()] == [parse_list("192.0.2.0/24 198.51.100.1")]


@pytest.mark.parametrize(
    ("text", "words", "fatal"),
    [
        ("#\n192.0.2.1;192.0.2.2", "192.0.2.2 is not in the list, because ';'", False),
        ("#\n!2001:db8::1", "2001:db8::1 is not in the list, because '!'", False),
        ("#\n192.0.2.0,192.0.2.255", "count as two addresses, not as a range", False),
        ('#\n"2001:db8::1" "2001:db8::ff"\r\n', "count as two addresses", False),
        ("#\n192.0.2.7 255.255.255.0", "is an address in a network", True),
        ("#\n192.0.2.0/255.0.255.0", "'255.0.255.0' is not a netmask", True),
        ("#\n192.0.2.1 -", "cannot end a range", True),
    ],
)
def test_a_doubtful_entry_is_named_at_its_place(text, words, fatal):
    loaded = read(text)
    (found,) = loaded.diagnostics
    assert words in found.message
    assert (found.span.source.path, found.span.line, bool(loaded.errors)) == ("/list", 2, fatal)


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ('{"prefixes": [{"ip_prefix": "192.0.2.0/24"}]}', "JSON"),
        ('[\n "192.0.2.1"\n]', "JSON"),
        ("<!DOCTYPE html>\n<html>", "a web page or XML"),
    ],
)
def test_another_kind_of_file_is_named(text, what):
    (found,) = read(text).errors
    assert found.message == f"/list is {what}, not a list of addresses"


@pytest.mark.parametrize("sign", [",", ";", "\t"])
def test_the_hint_for_a_table_extracts_its_addresses(tmp_path, sign):
    text = '# feed\nseen,ip,why\n2026,"192.0.2.1",spam\n2026,"192.0.2.9",scan\n'.replace(",", sign)
    (file := tmp_path / "list.csv").write_text(text)
    (found,) = read(text, f'deny file "{file}"', str(file)).errors
    assert "is a table with a header" in found.message
    command = ["sh", "-c", found.hint.partition(": ")[2]]
    made = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert parse_list(made) == parse_list("192.0.2.1 192.0.2.9")


def test_the_limit_counts_the_networks_of_ranges(monkeypatch):
    monkeypatch.setattr(list_file, "MAX_ENTRIES", 100)
    assert len(parse_list("2001:db8::1-2001:db8::ffff:ffff")) == 32
    (found,) = read("2001:db8::1-2001:db8:ffff:ffff:ffff:ffff:ffff:fffe").errors
    assert "has more than 100 networks" in found.message


@given(st.lists(st.ip_addresses(v=4), min_size=2, max_size=2).map(sorted))
def test_a_range_has_the_networks_that_python_finds(ends):
    found = [(ip_address(first), length) for first, length in to_networks("{}-{}".format(*ends))]
    assert found == [(one.network_address, one.prefixlen) for one in summarize_address_range(*ends)]


@pytest.mark.parametrize(
    ("text", "more", "covered"),
    [
        ("192.0.2.0/24\n10.0.0.0/8", "", "10.0.0.0/8, which contains the real server 10.0.0.1"),
        ("203.0.113.0/24", "", "203.0.113.0/24, which contains the virtual address 203.0.113.1"),
        ("10.0.0.0/8", "no_track 10.0.0.0/24", ""),
        ("10.0.0.1\n10.0.1.0/24\n9.0.0.0/8", "", ""),
    ],
)
def test_a_list_that_covers_the_directors_networks_is_named(text, more, covered):
    found = [one.message for one in read(text, f"deny file /list\n{more}").diagnostics]
    assert found == [f"the list refuses the clients in {covered}"] * bool(covered)
