"""Typical mistakes in a file of a web cluster: one message, at the right place, that helps."""

from ipaddress import IPv4Network

import pytest
from support.config.memory_files import MemoryFiles
from support.config.memory_host import MemoryHost

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import Loaded, load

FILE = """\
! web cluster
global_defs {
    enable_script_security
}
vrrp_script chk {
    script "/usr/bin/pgrep nginx"
    fall 2
    rise 2
}
vrrp_instance VI_1 {
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority 100
    virtual_ipaddress {
        192.0.2.10/24
    }
    track_script {
        chk
    }
}
virtual_server 192.0.2.10 80 {
    lb_algo wlc
    lb_kind NAT
    protocol TCP
    real_server 198.51.100.21 80 {
        TCP_CHECK {
            connect_timeout 3
        }
    }
    real_server 198.51.100.22 80 {
        TCP_CHECK {
            connect_timeout 3
        }
    }
}
"""
VIPS = "virtual_ipaddress {\n        192.0.2.10/24\n    }\n"
MISTAKES = [
    # missing and surplus braces
    (VIPS, VIPS[:-6], 15, "Add the missing '}' before 'track_script' in line 17."),
    (VIPS + "    track", VIPS[:-6] + "    advert_int 1\n    track", 15, "before 'advert_int 1'"),
    (
        "connect_timeout 3\n        }\n    }\n    real",
        "connect_timeout 3\n    }\n    real",
        26,
        "in line 30.",
    ),
    ("virtual_ipaddress {", "virtual_ipaddress", 15, "Add the '{' at the end of the line."),
    ("virtual_ipaddress {", "virtual_ipaddress (", 15, "Add the '{' at the end of the line."),
    ("vrrp_instance VI_1 {", "vrrp_instance VI_1", 10, "Add the '{' at the end of the line."),
    ("virtual_ipaddress {", "virtual_ipaddress { {", 15, "more '{' than '}'"),
    # braces in comments
    ("virtual_ipaddress {", "virtual_ipaddress # two {", 15, "Write the '{' before the comment."),
    ("        chk\n    }", "        chk # nginx }", 19, "Write the '}' before the comment."),
    (
        "    real_server 198.51.100.22 80 {",
        "    #real_server 198.51.100.22 80 {",
        31,
        "Remove the '#'",
    ),
    ("10/24\n    }", "10/24\n    #}", 17, "Remove the '#'"),
    # units, punctuation, characters
    ("lb_algo wlc", "lb_algo wlc\npersistence_timeout 1h", 24, "Write 3600:"),
    ("lb_algo wlc", "lb_algo wlc\ndelay_loop 2min", 24, "Write 120:"),
    ("priority 100", "priority: 100", 14, "Remove the ':'."),
    ("priority 100", "priority 100,", 14, "Remove the ','."),
    ("priority 100", "priority\u200b 100", 14, "Remove the invisible character U+200B"),
    ("priority 100", "priority \u20131", 14, "Write a plain hyphen (-)"),
    ("    priority 100\n", "<<<<<<< HEAD\n    priority 100\n", 14, "git merge"),
    ("state BACKUP\n    interface", "state BACKUP interface", 11, "Write 'interface' on a line"),
    # addresses
    ("21 80 {", "21:80 {", 26, "Write 198.51.100.21, and the port 80 as a value"),
    ("10 80 {", "10 http {", 22, "Write 80."),
    ("192.0.2.10/24", "192.0.2.310/24", 16, "Correct 310: 255 is the highest."),
    ("192.0.2.10/24", "192.0.10/24", 16, "four numbers, not 3"),
    ("192.0.2.10/24", "192.0.2.10 /24", 16, "Remove the space before '/24'."),
    ("192.0.2.10/24", "192.0.2.10/24 192.0.2.11/24", 16, "on a line of its own"),
    ("interface eth0", "interface eth0:1", 12, "Write eth0:"),
]


class Host(MemoryHost):
    """A machine with 192.0.2.5/24 on eth0."""

    def networks(self, _interface):
        return [IPv4Network("192.0.2.0/24"), IPv4Network("192.0.2.10/32")]


def read(text: str, host: MemoryHost | None = None) -> Loaded:
    return load("a.conf", MemoryFiles({"a.conf": text}), host=host)


def test_the_file_is_right() -> None:
    assert read(FILE, MemoryHost(["eth0"], {})).diagnostics == ()


@pytest.mark.parametrize(("right", "wrong", "line", "hint"), MISTAKES)
def test_a_mistake_has_one_message_that_shows_the_cure(
    right: str, wrong: str, line: int, hint: str
) -> None:
    assert right in FILE
    (found,) = read(FILE.replace(right, wrong, 1)).errors
    assert found.span.line == line
    assert hint in found.hint


@pytest.mark.parametrize(
    ("vip", "message"),
    [
        ("192.0.2.10/2", "no network is so large"),
        ("192.0.2.10/16", "the network of eth0 is a /24"),
        ("192.0.2.10/24", ""),
        ("192.0.2.10", ""),
        ("2001:db8::10/6", "no network is so large"),
    ],
)
def test_a_prefix_length_must_fit_the_interface(vip: str, message: str) -> None:
    text = FILE.replace("192.0.2.10/24", vip).replace(
        "virtual_server 192.0.2.10", "virtual_server 192.0.2.9"
    )
    found = read(text, Host(["eth0"], {})).diagnostics
    assert [one.code for one in found] == [Code.VIP_NETWORK] * bool(message)
    assert not message or message in found[0].message


SERVER = (
    "virtual_server {} {{\nlb_algo rr\nlb_kind NAT\nprotocol TCP\n{}\n"
    "real_server 198.51.100.1 80 {{\n}}\n}}\n"
)


@pytest.mark.parametrize(
    ("text", "missing"),
    [
        (SERVER.format("203.0.113.9 80", ""), True),
        (SERVER.format("192.0.2.9 80", ""), False),
        (SERVER.format("203.0.113.9 80", "announce"), False),
        (SERVER.format("203.0.113.9 80", "vip_bind_dev eth0"), False),
        (SERVER.format("fwmark 3", ""), False),
        (SERVER.format("group g", "") + "virtual_server_group g {\n203.0.113.9 80\n}\n", True),
        (
            SERVER.format("203.0.113.9 80", 'quorum_up "/sbin/ip addr add 203.0.113.9/32 dev lo"'),
            False,
        ),
        (FILE.replace("192.0.2.10", "203.0.113.9"), False),
        (
            FILE.replace("192.0.2.10", "203.0.113.9").replace("ipaddress", "ipaddress_excluded"),
            False,
        ),
        (
            "static_ipaddress {\n203.0.113.9 dev eth0\n}\n" + SERVER.format("203.0.113.9 80", ""),
            False,
        ),
    ],
)
def test_a_virtual_server_needs_its_address(text: str, *, missing: bool) -> None:
    found = read(text, MemoryHost(["eth0"], {})).warnings
    assert (Code.VIP_ABSENT in {one.code for one in found}) == missing
    assert Code.VIP_ABSENT not in {one.code for one in read(text).warnings}


YAML = """\
vrrp_instances:
  - name: VI_1
    interface: eth0
    virtual_router_id: 51
    priority: 100
    virtual_ipaddress: [192.0.2.10/24]
"""


@pytest.mark.parametrize(
    ("right", "wrong", "line", "hint"),
    [
        ("priority: 100", "priority:100", 5, "Write a colon and a space after the key"),
        ("priority: 100", "priority = 100", 5, "Write a colon and a space after the key"),
        ("priority: 100", "priority: 100#main", 5, "Write a space before the '#'"),
        ("name: VI_1", 'name: "VI_1', 2, "Add the closing quote."),
    ],
)
def test_yaml_names_the_line_of_a_mistake(right: str, wrong: str, line: int, hint: str) -> None:
    (found,) = load("a.yaml", MemoryFiles({"a.yaml": YAML.replace(right, wrong)})).errors
    assert found.span.line == line
    assert hint in found.hint
