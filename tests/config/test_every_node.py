"""One file for all nodes of a cluster: what each reads, and what two of them must not share."""

import pytest
from support.config.memory_files import MemoryFiles
from support.config.memory_host import MemoryHost
from support.paths import ROOT

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.every_node import load_for_every_node
from lvskeeper.config.load import Loaded, load
from lvskeeper.units import format_address

NODES = "cluster {\nnode a 1\nnode b 2\nnode c 16\n}\n"
POOL = (
    "local_address_group lips {\n%s\n}\nvirtual_server 192.0.2.1 80 {\nprotocol TCP\nlb_algo rr\n"
    "lb_kind FNAT\nladdr_group_name lips\nreal_server 198.51.100.1 80 {\nTCP_CHECK {\n}\n}\n}\n"
)
CLUSTER_IN_YAML = "cluster:\n  node: [[a, 1], [b, 2], [c, 16]]\n"
POOL_IN_YAML = """
local_address_groups:
  lips:
    - %s
virtual_servers:
  - address: 192.0.2.1
    port: 80
    protocol: TCP
    lb_algo: rr
    lb_kind: FNAT
    laddr_group_name: lips
    real_servers:
      - {address: 198.51.100.1, port: 80, TCP_CHECK: {}}
"""
IN_YAML = CLUSTER_IN_YAML + POOL_IN_YAML


def read_as(node: str, text: str, name: str = "a.conf") -> Loaded:
    return load(name, MemoryFiles({name: text}), Surroundings(config_id=node))


def everywhere(text: str, own: str = "a", name: str = "a.conf", **options: bool) -> Loaded:
    return load_for_every_node(lambda node, _here: read_as(node, text, name), own, **options)


@pytest.mark.parametrize(("name", "form"), [("a.conf", NODES + POOL), ("a.yaml", IN_YAML)])
def test_the_number_of_the_node_is_part_of_an_address(name: str, form: str) -> None:
    for node, first in (("a", "10.0.0.10"), ("b", "10.0.0.20"), ("c", "10.0.0.160")):
        loaded = read_as(node, form % "10.0.0.${_NODE}0-${_NODE}7 eth1", name)
        assert loaded.config is not None, loaded.diagnostics
        ((entry,),) = (group.addresses for group in loaded.config.local_address_groups)
        assert (format_address(entry.address), entry.count, entry.device) == (first, 8, "eth1")


def test_yaml_has_the_name_of_the_node_and_keeps_other_texts() -> None:
    text = "global_defs: {router_id: '${_INSTANCE}-x', script_user: nobody}\n"
    text += "vrrp_scripts: [{name: s, script: '/bin/echo ${_NODES} $${HOME}'}]\n"
    loaded = load(
        "a.yaml", MemoryFiles({"a.yaml": text}), Surroundings(config_id="b"), allow_empty=True
    )
    assert loaded.config is not None
    assert loaded.config.vrrp is not None
    assert loaded.config.global_defs.router_id == "b-x"
    assert loaded.config.vrrp.scripts[0].script.argv == ("/bin/echo", "${_NODES}", "$${HOME}")


@pytest.mark.parametrize(("name", "form"), [("a.conf", POOL), ("a.yaml", POOL_IN_YAML)])
def test_the_number_needs_a_cluster_above_it(name: str, form: str) -> None:
    loaded = read_as("a", form % "10.0.0.${_NODE}0", name)
    assert "there is no cluster block with a node above it" in loaded.errors[0].message


@pytest.mark.parametrize("name", ["a.conf", "a.yaml"])
def test_an_address_of_two_nodes_is_refused_with_both_names_and_the_place(name: str) -> None:
    form = IN_YAML if name.endswith("yaml") else NODES + POOL
    for own in ("a", "b"):
        loaded = everywhere(form % "10.0.0.${_NODE}0-170", own, name)
        assert loaded.config is None
        (one,) = loaded.errors
        assert one.code is Code.LIP_SHARED
        assert one.span.source.path == name
        assert "${_NODE}0-170" in one.span.source.lines[one.span.line - 1]
        assert {"a", "b"} <= set(one.message.split())
        assert one.message.endswith("10.0.0.20")
    assert everywhere(form % "10.0.0.${_NODE}0-${_NODE}9", "a", name).config is not None


def test_the_hint_fits_the_way_in_which_they_share_it() -> None:
    (same,) = everywhere(NODES + POOL % "10.0.0.10-12").errors
    assert same.hint == "Write ${_NODE} in the address, so that each node gets its own."
    text = NODES + POOL % "@a 10.0.0.10-12\n@b 10.0.0.12\n@c 10.0.0.9"
    (two,) = everywhere(text).errors
    assert two.hint == "Change one of them; the one of a is at a.conf:7:4."
    assert (two.span.line, two.message[:16]) == (8, "the nodes a and ")


def test_an_error_on_another_node_has_its_name() -> None:
    loaded = everywhere(NODES + POOL % "@^b 10.0.0.${_NODE}0\n@b 10.0.0.x")
    assert loaded.config is None
    assert [one.message.partition(":")[0] for one in loaded.errors] == ["on b"]


def test_a_machine_that_is_no_node_can_check_the_file_but_not_use_it() -> None:
    text = NODES + POOL % "10.0.0.${_NODE}0"
    (one,) = everywhere(text, "laptop").errors
    assert (one.code, one.span.line) == (Code.CLUSTER, 1)
    assert "this machine is 'laptop'" in one.message
    assert everywhere(text, "laptop", elsewhere=True).config is not None


def test_only_this_machine_is_asked_about_itself() -> None:
    asked = []

    def read(node: str, here: bool) -> Loaded:
        asked.append((node, here))
        host = MemoryHost(["eth0"], {}) if here else None
        text = NODES + POOL % "10.0.0.${_NODE}0"
        return load("a.conf", MemoryFiles({"a.conf": text}), Surroundings(node), host=host)

    assert load_for_every_node(read, "b").config is not None
    assert asked == [("b", True), ("a", False), ("c", False)]


def test_a_file_without_a_cluster_is_read_once() -> None:
    asked = []

    def read(node: str, _here: bool) -> Loaded:
        asked.append(node)
        return read_as(node, POOL % "10.0.0.1")

    assert load_for_every_node(read, "a").config is not None
    assert asked == ["a"]


@pytest.mark.parametrize("name", ["nodes.conf", "nodes.yaml"])
def test_the_example_is_good_for_every_node(name: str) -> None:
    text = (ROOT / "conf" / name).read_text()
    loaded = everywhere(text, "director2", name)
    assert loaded.diagnostics == ()
    assert loaded.nodes == ("director1", "director2", "director3")
    assert loaded.config is not None
    (pool,) = loaded.config.local_address_groups
    assert format_address(pool.addresses[0].address) == "198.51.100.120"


def test_a_hash_that_leads_elsewhere_on_another_node_is_a_warning() -> None:
    server = "virtual_server 192.0.2.1 80 {\nprotocol TCP\nlb_algo %s\nlb_kind NAT\n%s}\n"
    real = "@%s real_server 198.51.100.%d 80 {\n@%s }\n"
    both = "".join(real % (node, last, node) for node, last in (("a", 1), ("^a", 2)))
    loaded = everywhere(NODES + server % ("mh", both))
    assert loaded.config is not None
    assert [(one.code, one.span.line) for one in loaded.warnings] == [(Code.NODES_DIFFER, 6)]
    assert loaded.warnings[0].message.startswith("a and b have different real servers")
    assert everywhere(NODES + server % ("wlc", both)).warnings == ()
    quiet = load_for_every_node(
        lambda node, _: read_as(node, NODES + server % ("mh", both)), "a", off=["LK0358"]
    )
    assert (quiet.warnings, quiet.switched_off) == ((), 1)


@pytest.mark.parametrize(("only", "refused"), [("", False), ("@a ", True), ("@^c ", True)])
def test_nodes_may_share_a_local_address_that_vrrp_moves_on_all_of_them(only, refused) -> None:
    instance = (
        "vrrp_instance web {\ninterface eth0\nvirtual_router_id 51\n"
        "virtual_ipaddress {\n192.0.2.10\n}\n"
        f"virtual_ipaddress_excluded {{\n{only}10.0.0.10\n}}\n}}\n"
    )
    errors = everywhere(NODES + POOL % "10.0.0.10" + instance).errors
    assert [one.code for one in errors] == [Code.LIP_SHARED] * refused
