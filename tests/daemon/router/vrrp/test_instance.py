"""What an instance remembers from packet to packet."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance_state import MAX_REPORTED_PEERS
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Cause, State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.wire.auth import Authentication, AuthKind
from lvskeeper.core.vrrp.wire.packet import GROUP4, ChecksumKind, encode, read_message, summed
from lvskeeper.core.vrrp.wire.validate import (
    Accepted,
    Peer,
    Received,
    Reject,
    RejectKind,
    Rules,
    received_ipv4,
)
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.reports.effect_log import EffectLog
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpLowerReceived, VrrpLowerUntold
from lvskeeper.units import NO_ADDRESS, Address, parse_address

VIP = parse_address("192.0.2.100")
HERE = parse_address("192.0.2.1")


def signer(source: str) -> InstanceRuntime:
    spec = InstanceSpec(
        InstanceKey("eth0", 4, 51), "signed", parse_address(source), version=2, addresses=(VIP,)
    )
    return InstanceRuntime(
        InstanceConfig(
            spec,
            Rules(
                version=2, vrid=51, interval=1.0, addresses=(VIP,),
                auth=Authentication(AuthKind.AH, b"s3cret"),
            ),
        )
    )  # fmt: skip


def sent(runtime: InstanceRuntime) -> Received:
    ((destination, packet),) = runtime.encoder.messages(runtime.config.spec.source, 100, 0.0)
    assert destination == GROUP4
    received = received_ipv4(packet)
    assert isinstance(received, Received)
    return received


def test_signed_adverts_that_cross_have_the_same_number_and_count_both() -> None:
    one, other = signer("192.0.2.1"), signer("192.0.2.2")
    for _ in range(3):
        here, there = sent(one), sent(other)
        assert isinstance(one.validate(there, NO_ADDRESS, 0.0), Accepted)
        assert isinstance(other.validate(here, NO_ADDRESS, 0.0), Accepted)
    assert sent(one).auth_header.sequence == sent(other).auth_header.sequence == 4


def test_a_signed_advert_counts_once_and_the_answer_continues_its_sequence() -> None:
    one, other = signer("192.0.2.1"), signer("192.0.2.2")
    packets = [sent(one) for _ in range(5)]
    assert isinstance(other.validate(packets[4], NO_ADDRESS, 0.0), Accepted)
    for packet in packets:
        verdict = other.validate(packet, NO_ADDRESS, 0.0)
        assert isinstance(verdict, Reject)
        assert verdict.kind is RejectKind.REPLAY
    answer = sent(other)
    assert answer.auth_header is not None
    assert answer.auth_header.sequence == 6


@pytest.mark.integration
@pytest.mark.asyncio
async def test_weaker_masters_are_reported_up_to_a_limit_and_so_is_the_limit() -> None:
    runtime = signer("192.0.2.1")
    log = EffectLog(Shared(print, print, Path("/run")))
    forged = [parse_address(f"198.51.100.{last}") for last in range(2 * MAX_REPORTED_PEERS)]

    def report() -> list[Event | None]:
        received = (fx.LowerReceived(runtime.key, source, 50) for source in forged)
        return [log.event_of(runtime, effect, 1.0) for effect in received]

    reported = report()
    kinds = [VrrpLowerReceived] * (MAX_REPORTED_PEERS - 1) + [VrrpLowerUntold]
    assert [*map(type, reported[:MAX_REPORTED_PEERS])] == kinds
    assert reported[MAX_REPORTED_PEERS:] == [None] * MAX_REPORTED_PEERS
    assert len(log._lower_routers[runtime.key]) == MAX_REPORTED_PEERS

    change = fx.StateChanged(runtime.key, State.MASTER, State.BACKUP, Cause.STALLED, 100)
    log.event_of(runtime, change, 1.0)
    assert report() == reported


def judged(runtime: InstanceRuntime, source: str, kind: ChecksumKind, to: Address) -> None:
    """Let *runtime* take an advert with this form of checksum."""
    here = parse_address(source)
    data = encode(Advert(3, 51, 100, 1.0, (VIP,)), here, to, checksum=kind)
    packet = Received(here, to, 255, read_message(data), len(data))
    accepted = runtime.validate(packet, NO_ADDRESS, 0.0)
    assert isinstance(accepted, Accepted)
    runtime.note_peer(accepted, 0.0)


def forms(runtime: InstanceRuntime) -> list[ChecksumKind]:
    """Return the form of checksum that goes to each destination."""
    return [
        kind
        for to, message in runtime.encoder.messages(HERE, 100, 0.0)
        for kind in ChecksumKind
        if summed(read_message(message), HERE, to, kind)
    ]


def versioned(rules: Rules) -> InstanceRuntime:
    spec = InstanceSpec(InstanceKey("eth0", 4, 51), "web", version=3, addresses=(VIP,))
    return InstanceRuntime(InstanceConfig(spec, rules))


def test_adverts_have_the_checksum_that_the_group_uses() -> None:
    rules = Rules(version=3, vrid=51, interval=1.0, addresses=(VIP,))
    runtime = versioned(rules)
    # As the group is the destination, the old form is the standard one
    standard = [ChecksumKind.STANDARD, ChecksumKind.OLD_UNICAST]
    assert forms(runtime) == standard
    judged(runtime, "192.0.2.2", ChecksumKind.AS_V2, GROUP4)
    assert forms(runtime) == [ChecksumKind.AS_V2]
    judged(runtime, "192.0.2.3", ChecksumKind.STANDARD, GROUP4)
    assert forms(runtime) == standard
    configured = versioned(replace(rules, checksum=ChecksumKind.AS_V2))
    assert forms(configured) == [ChecksumKind.AS_V2]
    judged(configured, "192.0.2.2", ChecksumKind.STANDARD, GROUP4)
    assert forms(configured) == standard
    configured.configure(replace(configured.config, rules=rules))
    assert forms(configured) == standard


def test_each_unicast_peer_gets_the_checksum_that_it_uses() -> None:
    peers = tuple(Peer(parse_address(f"192.0.2.{number}")) for number in (2, 3, 4))
    rules = Rules(version=3, vrid=51, interval=1.0, addresses=(VIP,), peers=peers)
    runtime = versioned(rules)
    kinds = [ChecksumKind.AS_V2, ChecksumKind.OLD_UNICAST, ChecksumKind.STANDARD]
    for number, kind in enumerate(kinds, 2):
        judged(runtime, f"192.0.2.{number}", kind, HERE)
    assert forms(runtime) == kinds
