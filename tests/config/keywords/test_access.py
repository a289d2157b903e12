"""Access lists and limits in the configuration: values, files, errors, conversion."""

import codecs
from ipaddress import ip_network

import pytest

from lvskeeper.cli.main import main
from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import LocalFiles

GROUPS = (
    "allow_address_group office {\n198.51.100.0/24\n2001:db8:1::/48\n}\n"
    "deny_address_group bad {\n203.0.113.6-8\n}\n"
)


def service(lines, address="192.0.2.10"):
    server = "fd00::2" if ":" in address else "10.0.0.2"
    return (
        f"virtual_server {address} 80 {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\n{lines}\n"
        f"real_server {server} 80 {{\nTCP_CHECK {{\n}}\n}}\n}}\n"
    )


@pytest.fixture
def read(tmp_path):
    def reading(text, name="a.conf", **options):
        (tmp_path / name).write_text(text)
        return load(str(tmp_path / name), LocalFiles(), **options)

    return reading


def lists(loaded):
    assert loaded.config is not None, loaded.errors
    return {
        name: {
            str(ip_network((one, part.length)))
            for part in networks.parts
            for one in part.addresses()
        }
        for name, networks in loaded.config.address_lists.items()
    }


def test_lines_name_groups_networks_and_ranges(read):
    found = lists(read(GROUPS + service("allow office 10.0.0.1\ndeny bad\nno_track ::/0")))
    assert found == {
        "allow office 10.0.0.1": {"198.51.100.0/24", "2001:db8:1::/48", "10.0.0.1/32"},
        "deny bad": {"203.0.113.6/31", "203.0.113.8/32"},
        "no_track ::/0": {"::/0"},
    }


@pytest.mark.parametrize("deny", ["daddr_group_name", "baddr_group_name"])
def test_the_names_of_dpvs_mean_the_same(read, deny):
    theirs = read(GROUPS + service(f"waddr_group_name office\n{deny} bad"))
    assert not theirs.diagnostics
    assert theirs.config == read(GROUPS + service("allow office\ndeny bad")).config


def test_a_group_may_have_the_name_of_a_range(read):
    text = "allow_address_group 10.0.0.1-80 {\n192.0.2.1\n}\n" + service("allow 10.0.0.1-80")
    assert lists(read(text)) == {"allow 10.0.0.1-80": {"192.0.2.1/32"}}


@pytest.mark.parametrize(
    "data",
    [
        b"192.0.2.0/24\n2001:db8::1\n",
        codecs.BOM_UTF8 + b"192.0.2.0/24\r\n\r\n  2001:DB8::1",
        "192.0.2.0/24\r\n2001:db8::1\r\n".encode("utf-16"),
        b"# caf\xe9\r192.0.2.0/24 ; SBL1\r2001:db8::1 # why\r",
        b"192.0.2.0/24, 2001:db8::1/128,192.0.2.0/24",
    ],
)
def test_ordinary_files_give_the_same_list(read, tmp_path, data):
    (tmp_path / "list").write_bytes(data)
    (found,) = lists(read(service(f"deny file {tmp_path}/list"))).values()
    assert found == {"192.0.2.0/24", "2001:db8::1/128"}


def test_errors_in_a_file_have_its_line_and_column(read, tmp_path):
    (tmp_path / "list").write_text("# x\n192.0.2.1\n 192.0.2.9/24\n" + "host\n" * 50)
    errors = read(service(f"deny file {tmp_path}/list"), compat=True).errors
    assert (str(errors[0].span), errors[0].hint) == (
        f"{tmp_path}/list:3:2", "Write 192.0.2.0/24, or only 192.0.2.9."
    )  # fmt: skip
    assert len(errors) == 10


def test_a_file_above_the_limit_is_refused(read, tmp_path):
    (tmp_path / "list").write_text("::1\n" * 1_000_001)
    (found,) = read(service(f"deny file {tmp_path}/list")).errors
    assert "more than 1,000,000 networks, which is the maximum" in found.message


@pytest.mark.parametrize("compat", [False, True])
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("allow ofice", "the allow_address_group 'ofice' is not defined"),
        ("allow bad", "the allow_address_group 'bad' is not defined"),
        ("allow 10.0.0.1/8", "10.0.0.1/8 is an address in a network"),
        ("allow 10.0.0.0/33", "'33' is not a prefix length from 0 to 32"),
        ("allow file list", "'list' is not a path"),
        ("allow file", "file needs exactly one path"),
        ("allow", "'allow' needs a value"),
        ("allow file /no/such/list", "cannot read /no/such/list: No such file"),
        ("allow file /dev/null", "would refuse every client"),
    ],
)
def test_a_wrong_list_never_opens_a_service(read, line, message, compat):
    (found,) = read(GROUPS + service(line), compat=compat).errors
    assert message in found.message


def test_an_empty_list_of_denied_clients_is_accepted(read):
    assert lists(read(service("deny file /dev/null"))) == {"deny file /dev/null": set()}


def test_an_ipset_is_an_error_only_in_a_group_that_is_used(read):
    group = "deny_address_group bad {\nipset:bad\n}\n"
    assert not read(group + service("")).errors
    assert "ipsets of DPVS" in read(group + service("daddr_group_name bad")).errors[0].message
    assert not read(group + service("daddr_group_name bad"), compat=True).errors


def test_a_list_without_the_family_of_the_service_gets_a_warning(read):
    (found,) = read(service("allow 10.0.0.0/8", "2001:db8::1")).diagnostics
    assert found.message == "all IPv6 clients are refused, because allow has no IPv6 network"


def test_convert_changes_between_the_names(read, tmp_path, capsys):
    def converted(text, *options):
        read(text)
        assert main(["convert", str(tmp_path / "a.conf"), *options]) == 0
        return capsys.readouterr().out

    theirs = GROUPS + service("waddr_group_name office\nbaddr_group_name bad\nclient_rate 5/s")
    as_yaml = converted(theirs + service("deny bad\ndeny 10.0.0.1 10.0.0.3", "192.0.2.11"))
    assert "allow: office\n" in as_yaml
    assert len(lists(read(as_yaml, "b.yaml"))) == 3
    own = converted(theirs, "--to", "keepalived")
    assert "allow office\n    deny bad\n" in own
    back = converted(own, "--to", "keepalived", "--dpvs-names")
    assert "waddr_group_name office\n    daddr_group_name bad\n" in back


def test_very_many_services_with_rules_get_a_warning(read, monkeypatch):
    monkeypatch.setattr("lvskeeper.config.lint.access.MAX_SERVERS_WITH_RULES", 2)
    ruled = [service("client_rate 5/s", f"192.0.2.{number}") for number in (1, 2, 3)]
    assert not read("".join(ruled[:2]) + service("")).warnings
    (found,) = read("".join(ruled)).warnings
    assert found.message.startswith("3 virtual servers have access rules")
