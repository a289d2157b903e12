"""Command lines: each one is accepted or refused as ipvsadm does it, with the same message."""

import json
import lzma
import socket

import pytest
from support.paths import GOLDEN

from lvskeeper.core.ipvsadm.command_line import parse
from lvskeeper.core.ipvsadm.request import TCP, CommandLineError


class Names:
    """Knows the names in the recording without a resolver."""

    def host(self, text):
        try:
            return socket.inet_aton(text)
        except OSError:
            return b"\x7f\0\0\1" if text == "localhost" else None

    def address6(self, text):
        try:
            return socket.inet_pton(socket.AF_INET6, text)
        except OSError:
            return None

    def port(self, name, protocol):
        return 80 if (name, protocol) == ("http", TCP) else None


def answer(argv):
    try:
        parse(argv, Names(), "ipvsadm")
    except CommandLineError as error:
        return error.status, f"{error}\n"
    return 0, ""


def recorded():
    with lzma.open(GOLDEN / "ipvsadm" / "command_lines.jsonl.xz", "rt") as file:
        return [json.loads(line) for line in file]


def test_two_thousand_recorded_command_lines():
    different = []
    for line in recorded():
        argv, expected = line["argv"], (line["status"], line["errors"])
        if (
            "specified address family" in expected[1]
            or "ip_vs_conn" in expected[1]
            or expected[0] < 0
        ):
            expected = 0, ""  # the command line was right, but the stand-in is not quite IPVS
        if argv[0] in {"-a", "-e"} and "-b" in argv:
            continue  # here it means FULLNAT
        if answer(argv) != expected:
            different.append((argv, expected))
    assert different == []


@pytest.mark.parametrize(
    ("words", "values"),
    [
        ("-A -t 1.2.3.4:80", {"scheduler": "wlc", "netmask": b"\xff\xff\xff\xff", "flags": 0}),
        ("-A -t 1.2.3.4:80 -p", {"persistence": 360, "flags": 1}),
        ("-a -t 1.2.3.4:80 -r 5.6.7.8:90", {"forward": 3, "server_port": 80, "weight": 1}),
        ("-a -t 1.2.3.4:80 -r 5.6.7.8:90 -m", {"forward": 0, "server_port": 90}),
        ("-a -f 3 -r 5.6.7.8:90 -g", {"server_port": 90, "protocol": 6}),
        ("-at 1.2.3.4:80 -r 5.6.7.8 -w 100 -b", {"forward": 5, "weight": 100}),
        ("-Pt 1.2.3.4:80 -z 5.6.7.8", {"command": "add-laddr", "local": b"\5\6\7\x08"}),
        ("--start-daemon backup", {"interface": "eth0", "state": "backup"}),
    ],
)
def test_values_and_defaults(words, values):
    request = parse(words.split(), Names(), "ipvsadm")
    assert {name: getattr(request, name) for name in values} == values
