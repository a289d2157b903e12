"""Public programs that call ipvsadm: their command lines, and the fields that they read."""

import io
import re

import pytest
from support.ipvs.fake_ipvs import FakeIpvs

from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.cli.ipvsadm.tool import Tool
from lvskeeper.core.ipvs.types import ServiceFlag


@pytest.fixture
def kernel():
    return FakeIpvs()


@pytest.fixture
def run(kernel):
    def call(line, *, lines=""):
        output = io.StringIO()  # most of them read both streams
        tool = Tool("ipvsadm", Kernel(kernel.socket), output, output, "/none")
        assert tool.run(line.split(), io.StringIO(lines)) == 0, output.getvalue()
        return output.getvalue()

    return call


def test_ldirectord(run, kernel):
    """It compares the list with its configuration, and edits what differs."""
    run("-A -t 192.0.2.1:80 -s wrr -p 600 -M 255.255.255.0 ")
    run("-A -f 5 -6 -s rr ")
    run("-a -t 192.0.2.1:80 -x 100 -y 50 -r 198.51.100.1:80 -g -w 3")
    run("-a -f 5 -6 -x 0 -y 0 -r [2001:db8::1]:0 -m -w 1")
    run("-e -t 192.0.2.1:80 -r 198.51.100.1:80 -g -w 0")
    _, _, _, web, server, mark, second = run("-L -n").splitlines()
    assert web.split()[:3] == ["TCP", "192.0.2.1:80", "wrr"]
    assert web.split()[3:] == ["persistent", "600", "mask", "255.255.255.0"]
    assert server.startswith("  -> ")
    assert server.split()[1:4] == ["198.51.100.1:80", "Route", "0"]
    assert mark.split() == ["FWM", "5", "IPv6", "rr"]
    assert second.split()[1:4] == ["[2001:db8::1]:0", "Masq", "1"]
    _, _, _, web, server, *_ = run("-L -n --thresholds").splitlines()
    assert (web.split()[1], server.split()[1:4]) == ("192.0.2.1:80", ["198.51.100.1:80", "0", "0"])
    run("-E -t 192.0.2.1:80 -s sh -b sh-port ")
    run("-d -t 192.0.2.1:80 -r 198.51.100.1:80")
    run("-D -t 192.0.2.1:80")
    assert len(kernel.table) == 1


def test_pybal(run, kernel):
    """It writes its changes to the standard input of one process."""
    run("-R", lines="-C\n-A -t 192.0.2.1:80 -s wrr\n-A -u 192.0.2.1:53 -s mh -o\n")
    run("-R", lines="-a -t 192.0.2.1:80 -r 198.51.100.1 -w 10\n")
    run("-R", lines="-e -t 192.0.2.1:80 -r 198.51.100.1 -w 5\n")
    web, dns = sorted(kernel.table.values(), key=lambda entry: entry.service.key)
    (server,) = web.destinations.values()
    assert (server.key.port, server.weight) == (80, 5)
    assert dns.service.flags is ServiceFlag.ONE_PACKET
    run("-R", lines="-d -t 192.0.2.1:80 -r 198.51.100.1\n-D -t 192.0.2.1:80\n")
    assert len(kernel.table) == 1


def test_exporters_of_rates(run):
    """Exporters on a modified prometheus/procfs read rates of servers, by position."""
    run("-A -t 192.0.2.1:80 -s rr")
    run("-a -t 192.0.2.1:80 -r 198.51.100.1:80 -m")
    head, columns, below, service, server = run("-ln --rate").splitlines()
    assert [line.split()[0] for line in (head, columns)] == ["IP", "Prot"]
    assert below.split()[1] == "RemoteAddress:Port"
    assert service.split()[:2] == ["TCP", "192.0.2.1:80"]
    arrow, where, *rates = server.split()
    assert (arrow, where, [*map(int, rates)]) == ("->", "198.51.100.1:80", [0] * 5)


def test_ipvs_utils(run):
    """It looks for an address, a word and three numbers."""
    run("-A -t 192.0.2.1:80 -s rr")
    run("-a -t 192.0.2.1:80 -r 198.51.100.1:80 -m -w 4")
    found = re.findall(r"([\d.]+):\d+\s+\w+\s+(\d+)\s+(\d+)\s+(\d+)", run("-L -n"))
    assert found == [("198.51.100.1", "4", "7", "8")]
