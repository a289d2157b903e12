"""What a real server lacks, from three results."""

from errno import ECONNREFUSED

import pytest
from msgspec.structs import replace

from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    ForwardingPath,
    Phase,
    ProbeResult,
    Tunnel,
)
from lvskeeper.core.health.vip_findings import comparisons, find_cause, is_about_vip
from lvskeeper.units import parse_address

VIP, SERVER = parse_address("192.0.2.10"), parse_address("192.0.2.21")
DR = CheckSpec(CheckKind.TCP, SERVER, 80, way=ForwardingPath(VIP))
TUN = replace(DR, way=ForwardingPath(VIP, Tunnel.GRE))
GOOD = ProbeResult(Phase.DONE)
LATE = ProbeResult(Phase.TIMEOUT, "timed out after 1 s while connecting")
REFUSED = ProbeResult(Phase.CONNECT, "no words of a refusal", errno=ECONNREFUSED)
NO_PING = ProbeResult(Phase.INTERNAL, "net.ipv4.ping_group_range excludes lvskeeper's group")


@pytest.mark.parametrize(
    ("check", "failure", "ping", "refused", "text", "command"),
    [
        (DR, REFUSED, GOOD, False, "does not listen on 192.0.2.10", "(let the program listen"),
        (DR, LATE, GOOD, False, "drops packets to 192.0.2.10 port 80", "(allow 192.0.2.10 port"),
        (DR, LATE, LATE, False, "does not have the virtual address", "arp_announce=2 && ip addr"),
        (DR, LATE, NO_PING, False, "or its firewall drops", "192.0.2.10/32 dev lo"),
        (TUN, LATE, LATE, False, "or rp_filter of its tunnel", "conf.gre0.rp_filter=0"),
        (TUN, LATE, LATE, True, "no device for packets of the GRE", "ip link set gre0 up"),
    ],
)
def test_causes(  # noqa: PLR0917 - the columns of the table
    check: CheckSpec,
    failure: ProbeResult,
    ping: ProbeResult,
    refused: bool,
    text: str,
    command: str,
) -> None:
    found = find_cause(check, failure, GOOD, ping, refused=refused)
    assert found is not None
    assert text in found.text
    assert command in found.command


def test_a_server_that_fails_at_its_own_address_has_no_special_cause() -> None:
    assert find_cause(DR, LATE, LATE, LATE, refused=False) is None


def test_an_error_of_the_director_has_no_cause_on_the_server() -> None:
    own = ProbeResult(Phase.INTERNAL, "a firewall of this machine refuses it")
    assert find_cause(DR, own, GOOD, LATE, refused=False) is None


def test_only_a_missing_connection_is_examined() -> None:
    assert is_about_vip(DR, LATE)
    assert not is_about_vip(DR, ProbeResult(Phase.STATUS, "status 503"))
    assert not is_about_vip(replace(DR, way=None), LATE)


def test_the_comparisons_have_the_same_source_and_little_time() -> None:
    usual, ping = comparisons(replace(DR, connect_timeout=5.0))
    assert (usual.way, usual.connect_timeout, usual.port) == (None, 1.0, 80)
    assert (ping.kind, ping.way, ping.connect_timeout) == (CheckKind.PING, DR.way, 1.0)
