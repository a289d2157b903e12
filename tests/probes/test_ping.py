"""PING_CHECK in a network namespace of its own, where who may ping can be said."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.harness.replace_fields import replace
from support.kernel import old_kernel
from support.networks.fullnat_net import empty_namespace, run
from support.paths import TESTS
from support.traffic.single_probes import probed

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, Source
from lvskeeper.daemon.director.base.ping_range import allow_ping
from lvskeeper.kernel.system.sysctls import State
from lvskeeper.observe.events import catalogue as events
from lvskeeper.probes.ping import PingQuestion
from lvskeeper.units import parse_address

RANGE = Path("/proc/sys/net/ipv4/ping_group_range")

root = pytest.mark.root


@pytest.fixture
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link set lo up; ip route add unreachable 192.0.2.0/24")
        yield


def ping(host: str, *, limit: float = 5.0) -> CheckSpec:
    return CheckSpec(CheckKind.PING, parse_address(host), 0, connect_timeout=limit)


@pytest.mark.integration
@root
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
@pytest.mark.usefixtures("namespace")
async def test_who_answers_is_well_and_who_does_not_is_not() -> None:
    assert allow_ping(set_allowed=True).state is State.SET
    for host in ("127.0.0.1", "::1"):
        result = await probed(ping(host))
        assert (result.phase, result.detail) == (Phase.DONE, "")
    source = Source(parse_address("127.0.0.9"), interface="lo", mark=3)
    assert (await probed(replace(ping("127.0.0.1"), source=source))).ok
    result = await probed(ping("192.0.2.1"))
    assert (result.phase, result.detail) == (Phase.CONNECT, "no route to host")
    run("echo 1 > /proc/sys/net/ipv4/icmp_echo_ignore_all")
    result = await probed(ping("127.0.0.1", limit=0.2))
    assert (result.phase, result.detail) == (
        Phase.TIMEOUT, "timed out after 200 ms while waiting for the answer",
    )  # fmt: skip


@pytest.mark.integration
@root
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
@pytest.mark.usefixtures("namespace")
async def test_without_the_right_to_ping_nothing_is_said_of_the_server() -> None:
    run(f"echo 5 9 > {RANGE}")
    for host in ("127.0.0.1", "::1"):
        result = await probed(ping(host))
        assert (result.phase, result.detail) == (
            Phase.INTERNAL, "net.ipv4.ping_group_range excludes lvskeeper's group",
        )  # fmt: skip


OLD = """
import asyncio, os
from support.traffic.single_probes import probed
from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.units import parse_address

for user in (0, 65534):
    os.seteuid(user)
    for host in ("127.0.0.1", "::1", "192.0.2.1"):
        spec = CheckSpec(CheckKind.PING, parse_address(host), 0, connect_timeout=5)
        result = asyncio.run(probed(spec))
        print(host, result.phase.value, result.detail)
"""


@pytest.mark.integration
@root
@pytest.mark.skipif(not old_kernel.SUPPORTED, reason="the filter knows x86_64 only")
@pytest.mark.usefixtures("namespace")
def test_old_kernels_ping_through_raw_sockets() -> None:
    done = subprocess.run(
        [sys.executable, old_kernel.__file__, "-c", OLD],
        capture_output=True, text=True, check=False, timeout=60,
        env=os.environ | {"PYTHONPATH": str(TESTS)},
    )  # fmt: skip
    refused = "internal a ping on this kernel needs CAP_NET_RAW"
    assert (done.stdout.splitlines(), done.stderr) == (
        ["127.0.0.1 done ", "::1 done ", "192.0.2.1 connect no route to host"]
        + [f"{host} {refused}" for host in ("127.0.0.1", "::1", "192.0.2.1")],
        "",
    )


@pytest.mark.integration
@root
@pytest.mark.usefixtures("namespace")
def test_our_group_is_put_into_the_range_where_that_is_allowed() -> None:
    RANGE.write_text("5 9\n")
    found = allow_ping(set_allowed=False)
    assert found.state is State.WRONG
    assert isinstance(found.event, events.SysctlWrong)
    assert (found.event.value, found.event.wanted) == ("5 9", "0 9")
    found = allow_ping(set_allowed=True)
    assert isinstance(found.event, events.SysctlSet)
    assert RANGE.read_text().split() == ["0", "9"]
    assert allow_ping(set_allowed=True).event is None
    RANGE.write_text("1 0\n")
    allow_ping(set_allowed=True)
    assert RANGE.read_text().split() == ["0", "0"]


def test_a_range_that_cannot_be_read_or_written_is_a_finding(tmp_path: Path) -> None:
    assert allow_ping(set_allowed=True, root=tmp_path).state is State.MISSING


def test_only_the_echo_is_the_answer() -> None:
    for ipv6, reply in ((False, 0), (True, 129)):
        question = PingQuestion(b"token", ipv6=ipv6)
        asked = question.query()
        good = bytes((reply,)) + asked[1:]
        assert question.answer(good)
        for other in (asked, good[:-1], good + b"x", b"", bytes((3,)) + asked[1:]):
            assert not question.answer(other)
