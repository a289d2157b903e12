"""How reports of nftables become steps and verdicts."""

from typing import Any

from lvskeeper.core.trace.steps import TCP, Endpoint, Flag, Place, RuleDrop, Step
from lvskeeper.kernel.trace.rules import Headers, RuleReader, TraceMessage, read_headers
from lvskeeper.units import parse_address

CLIENT = Endpoint(parse_address("192.0.2.10"), 40000)
SERVICE = Endpoint(parse_address("198.51.100.1"), 80)
SYN = Headers(CLIENT, SERVICE, TCP, Flag.SYN, 60, 0)


def report(table: str, chain: str, headers: Headers | None = None, **more: Any) -> TraceMessage:
    fields: dict[str, Any] = {"rule": 0, "dropped": False, "by_policy": False} | more
    return TraceMessage(1.0, 7, "inet", table, chain, headers=headers, **fields)


def test_own_chains_show_where_a_packet_was() -> None:
    reader = RuleReader("own")
    reports = [
        report("own", "marked", SYN, device_in=1),
        report("own", "replies", SYN, device_in=1),
        report("own", "last", SYN, device_out=1),
    ]
    steps = [one for one in reader.read(reports) if isinstance(one, Step)]
    assert [(one.place, one.device) for one in steps] == [
        (Place.RECEIVED, "lo"), (Place.SENT, "lo"),
    ]  # fmt: skip


def test_a_drop_has_the_chains_that_led_to_it() -> None:
    reader = RuleReader("own")
    reports = [
        report("own", "marked", SYN, device_in=1),
        report("filter", "INPUT", SYN, device_in=1),
        report("filter", "zone"),
        report("filter", "INPUT", dropped=True, by_policy=True),
    ]
    (found,) = [one for one in reader.read(reports) if isinstance(one, RuleDrop)]
    assert (found.table, found.chain, found.rule) == ("filter", "INPUT", "")
    assert found.passed == ("INPUT", "zone", "INPUT")
    assert (found.source, found.target) == (CLIENT, SERVICE)


def test_headers_of_both_families() -> None:
    tcp = bytes.fromhex("9c400050 00000000 00000000 5018ffff 00000000")
    four = bytes.fromhex("45000064 00000000 40060000 c000020a c6336401")
    assert read_headers(four, tcp) == Headers(
        CLIENT, SERVICE, TCP, Flag.PSH | Flag.ACK, length=100, payload=60
    )
    source, target = parse_address("2001:db8::1"), parse_address("2001:db8::2")
    six = bytes.fromhex("60000000 0014 06 40") + source + target
    found = read_headers(six, tcp)
    assert found is not None
    assert (found.source, found.target) == (Endpoint(source, 40000), Endpoint(target, 80))
    assert (found.length, found.payload) == (60, 0)
    assert read_headers(b"", b"") is None
