"""Reports on services: what a peer reads, and which ones it ignores."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lvskeeper.core.vrrp.wire.auth import Authentication, AuthKind
from lvskeeper.core.vrrp.wire.auth_hmac import HmacAuth, HmacKey
from lvskeeper.core.vrrp.wire.packet import GROUP6, ChecksumKind, summed, with_checksum
from lvskeeper.core.vrrp.wire.peer_message import QUESTION, PeerMessage, seal, unseal
from lvskeeper.core.vrrp.wire.service_report import (
    MAX_ENTRIES,
    Entry,
    ServiceReport,
    message_of,
    report_in,
)
from lvskeeper.core.vrrp.wire.validate import Peer, Received, Rules, received_ipv6
from lvskeeper.units import parse_address

SOURCE, WALL = parse_address("fe80::1"), 1_800_000_000.0
PLAIN = Rules(3, 51, 1.0)
PASSWORD = replace(PLAIN, auth=Authentication(AuthKind.PASS, b"secret"))
KEYED = replace(PLAIN, hmac=HmacAuth((HmacKey(1, bytes(range(32))),), 1, 5.0))
REPORT = ServiceReport(b"director", (Entry(7, True, 12.5, 0.25), Entry(8, False, 0.0, None)))


def encode(report: ServiceReport, rules: Rules, wall: float) -> bytes:
    return seal(message_of(report), rules, wall)


def decode(packet: Received, rules: Rules, wall: float) -> ServiceReport | None:
    message = unseal(packet, rules, wall)
    return message and report_in(message)


def received(data: bytes, ttl: int = 255) -> Received:
    found = received_ipv6(data, SOURCE, GROUP6, ttl)
    assert isinstance(found, Received)
    return found


@pytest.mark.parametrize("rules", [PLAIN, PASSWORD, KEYED])
def test_only_a_peer_with_the_same_secret_reads_it(rules: Rules) -> None:
    packet = received(encode(REPORT, rules, WALL))
    assert packet.vrid == 0
    for other in (PLAIN, PASSWORD, KEYED):
        assert decode(packet, other, WALL) == (REPORT if other is rules else None)


def test_it_must_come_as_an_advert_of_the_instance_would() -> None:
    data = encode(REPORT, KEYED, WALL)
    assert decode(received(data, ttl=254), KEYED, WALL) is None
    assert decode(received(data), replace(KEYED, vrid=52), WALL) is None
    assert decode(received(data), replace(KEYED, peers=(Peer(SOURCE),)), WALL) is None
    assert decode(received(data), KEYED, WALL + 6) is None


def test_the_longest_one_fits_into_any_ipv6_packet() -> None:
    report = ServiceReport(b"director", (Entry(1, True, 1e9, -1.0),) * MAX_ENTRIES)
    assert 40 + len(encode(report, PLAIN, WALL)) <= 1280


@given(st.integers(0, 61), st.binary(max_size=20), st.integers(0, 20))
def test_a_changed_one_is_ignored(at: int, new: bytes, cut: int) -> None:
    data = encode(REPORT, PLAIN, WALL)
    changed = data[:at] + new + data[at + cut :]
    is_same = changed[:4] + changed[8:] == data[:4] + data[8:]  # the checksum is not signed
    assert decode(received(changed), PLAIN, WALL) == (REPORT if is_same else None)


def test_the_frame_of_release_1_0_0_is_read():
    data = bytes.fromhex(
        "320033026b49d2006469726563746f720000000701000030d4000000fa000000080000000000ffffffff"
        "ee77427d91ce74bd735b089ac1776d46"
    )
    assert decode(received(data), PASSWORD, WALL) == REPORT


@pytest.mark.parametrize("rules", [PLAIN, PASSWORD, KEYED])
@pytest.mark.parametrize("content", [b"odd", b"even"])
def test_a_question_has_a_right_checksum(rules: Rules, content: bytes) -> None:
    question, kind = PeerMessage(QUESTION, b"director", content), ChecksumKind.STANDARD
    packet = received(with_checksum(seal(question, rules, WALL), SOURCE, GROUP6, kind))
    assert summed(packet.message, SOURCE, GROUP6, kind)
    assert unseal(packet, rules, WALL) == question
