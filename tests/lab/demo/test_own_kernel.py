"""Where the running kernel has ip_vs, the demonstration runs on it, and must leave it as it was."""

import sys

import pytest
from support.kernel import users_machine

from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.first_namespaces,
    pytest.mark.skipif(not inside_vm(), reason="it changes the whole machine: only in a VM"),
]


def test_the_demonstration_holds_and_changes_nothing(capfd):
    status, changes = users_machine.run([sys.executable, "-m", "lvskeeper", "demo"])
    printed = capfd.readouterr().out
    assert status == 0, printed
    assert not changes, "\n".join(changes)
    assert printed.startswith("lvskeeper demo on Linux")


def test_changes_are_found():
    script = "ipvsadm -C; echo 7 >/proc/sys/net/ipv4/tcp_retries1; touch /etc/left; exit 3"
    status, changes = users_machine.run(["sh", "-c", script])
    users_machine.run(["sh", "-c", "echo 3 >/proc/sys/net/ipv4/tcp_retries1; rm /etc/left"])
    assert status == 3
    assert {"- -A -t 192.0.2.10:80 -s rr", "/proc/sys/net/ipv4/tcp_retries1 is 7", "/etc/left"} < {
        *changes
    }
