"""The reject filter on this kernel, each test in a network namespace of its own."""

import socket
import subprocess
import sys

import pytest
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import LIMIT

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft import reject_filter as reject_filter_module
from lvskeeper.kernel.nft.reject_filter import TABLE, RejectFilter

pytestmark = [pytest.mark.integration, pytest.mark.root]

LOCAL = pytest.mark.parametrize("address", ["127.0.0.1", "::1"])


def is_refused(address: str) -> bool:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as client:
        client.settimeout(0.2)
        client.connect((address, 9))
        client.send(b"?")
        try:
            client.recv(1)
        except ConnectionRefusedError:
            return True
        except TimeoutError:
            return False
    raise AssertionError("somebody answered")


@LOCAL
def test_no_client_is_refused_under_the_filter_and_afterwards_all_are(address: str) -> None:
    with empty_namespace():
        reject_filter = RejectFilter()
        for _ in range(2):
            assert is_refused(address)
            with reject_filter:
                assert not is_refused(address)
                run("nft flush ruleset")
                assert not is_refused(address)
        assert is_refused(address)
        assert run("nft list tables") == ""


def test_the_filter_goes_when_its_process_is_killed() -> None:
    code = (
        "import os\n"
        "from lvskeeper.kernel.nft.generation import Generation\n"
        "from lvskeeper.kernel.nft.reject_filter import TABLE, RejectFilter\n"
        "reject_filter = RejectFilter()\n"
        "reject_filter.__enter__()\n"
        "print(Generation().has_table(TABLE), flush=True)\n"
        "os.kill(os.getpid(), 9)"
    )
    with empty_namespace():
        done = subprocess.run(
            [sys.executable, "-c", code], check=False, timeout=LIMIT, capture_output=True, text=True
        )
        assert (done.returncode, done.stdout) == (-9, "True\n"), done.stderr
        with RejectFilter():
            assert run("nft list tables") == f"table inet {TABLE}\n"


def test_the_filter_goes_even_if_packets_cannot_be_waited_for(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(_library: str) -> None:
        raise OperatorError("no netlink socket", status=ExitStatus.KERNEL)

    with empty_namespace():
        with RejectFilter():
            monkeypatch.setattr(reject_filter_module, "Context", refuse)
        assert is_refused("127.0.0.1")


def test_where_it_cannot_be_had_there_is_none() -> None:
    with empty_namespace():
        with RejectFilter("libnftables.so.none"):
            assert is_refused("127.0.0.1")
        with RejectFilter(), RejectFilter():  # as of another director: the table has an owner
            assert not is_refused("127.0.0.1")
        assert is_refused("127.0.0.1")
