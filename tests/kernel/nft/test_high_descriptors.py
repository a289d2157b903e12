"""libnftables aborts the process if its socket gets a descriptor above 1023."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.integration, pytest.mark.root]

PROGRAM = """
import os, resource, socket
from lvskeeper.errors import OperatorError
from lvskeeper.core.health.spec import ANYWHERE
from lvskeeper.kernel.nft.libnftables import Context
from lvskeeper.probes.sockets import open_socket

resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 2000))
probes = [open_socket(bytes(4), ANYWHERE, socket.SOCK_STREAM) for _ in range(1500)]
assert not any(probe.getblocking() for probe in probes)
assert Context().run("add table inet t") == ""
others = [os.dup(0) for _ in range(200)]
try:
    Context().run("add table inet t")
except OperatorError:
    print("refused")
"""


def test_a_thousand_waiting_probes_do_not_end_the_director():
    command = ["unshare", "--net", sys.executable, "-c", PROGRAM]
    assert subprocess.check_output(command, stdin=subprocess.DEVNULL) == b"refused\n"
