"""Which counters mean that clients get no reply: as the kernel writes them every two seconds."""

from collections.abc import Iterable

import pytest

from lvskeeper.core.ipvs.silence import VERDICT_TIMEOUT, SilenceDetector, Symptom, Traffic

SYN, ACK, REQUEST, RESPONSE = 60, 52, 200, 1400
NOTHING = Traffic()


def judged(
    steps: Iterable[tuple[int, list[int], list[int]]],
    *,
    streams: bool = True,
    active: int = 0,
    several: bool = True,
    before: Traffic = NOTHING,
    wait: float = 4.0,
) -> Symptom | None:
    """Return the trouble after *steps*: new connections, sizes of packets in and out, every 2 s."""
    judge: SilenceDetector[str] = SilenceDetector()
    total, now = before, 100.0
    for connections, came, left in steps:
        after = Traffic(
            total.connections + connections,
            total.packets_in + len(came),
            total.packets_out + len(left),
            total.bytes_in + sum(came),
            total.bytes_out + sum(left),
        )
        if after != total:
            judge.on_change("rs", total, after, now, active=active, streams=streams)
        total = after
        now += 2.0
    now += wait
    for doubt, _ in list(judge.candidates(now)):
        judge.on_clients(doubt, several=several)
    found = judge.poll(now).get("rs")
    return found.symptom if found else None


GOOD = (1, [SYN, ACK, REQUEST, ACK, ACK], [SYN, ACK, RESPONSE, ACK])


def test_one_scanner_whose_packets_the_server_ignores_makes_it_not_silent() -> None:
    scan = [(5, [SYN] * 5, [])] * 4
    assert judged(scan, several=False) is None
    assert judged(scan, several=True) is Symptom.SILENT


def test_a_client_whose_packets_stay_without_reply_is_noticed_within_ten_seconds() -> None:
    # It repeats its SYN after 1, 3 and 7 s.
    assert judged([(1, [SYN, SYN], []), (0, [SYN], [])], wait=0) is Symptom.SILENT
    assert judged([GOOD, (1, [SYN, SYN], []), (0, [SYN], [])]) is Symptom.SILENT


def test_requests_that_are_not_acknowledged_after_the_handshake() -> None:
    repeated = [(0, [REQUEST], [])] * 2
    assert judged([(1, [SYN, ACK, REQUEST], [SYN]), *repeated], active=1) is Symptom.SILENT


def test_replies_that_are_lost_behind_ipvs() -> None:
    repeated = (2, [SYN, SYN], [SYN, SYN]), (0, [SYN] * 2, [SYN] * 3), (0, [SYN] * 2, [SYN] * 2)
    assert judged(repeated) is Symptom.UNFINISHED
    assert judged(repeated, several=False) is None, "a single client that ignores all replies"


@pytest.mark.parametrize(
    "steps",
    [
        [GOOD] * 5,
        [GOOD, (0, [], [])] * 3,
        [(3, [SYN, ACK, ACK] * 3, [SYN] * 3)] * 5,
        [(500, [SYN] * 500, [SYN] * 900)] * 5,
        [(2, [SYN] * 2, [ACK] * 2)] * 5,
        [GOOD, (0, [ACK] * 9, []), (0, [ACK] * 9, []), (0, [ACK] * 9, [])],
        [(0, [], [])] * 5,
        [GOOD, (1, [SYN], []), (0, [ACK, REQUEST], [SYN, RESPONSE])],
    ],
    ids=[
        "clients that are served", "few clients", "clients that only test the port",
        "a SYN flood", "refused connections", "connections that clients reset",
        "no client, or counters that stand still", "counters read between a packet and its reply",
    ],
)  # fmt: skip
def test_no_false_alarm(steps: list[tuple[int, list[int], list[int]]]) -> None:
    assert judged(steps) is None


def test_udp_needs_no_reply_unless_the_server_has_sent_some() -> None:
    lines = [(1, [REQUEST] * 9, [])] * 6
    syslog, dns = Traffic(9, 90_000, 40, 9, 9), Traffic(9, 90_000, 89_000, 9, 9)
    assert judged(lines, streams=False) is None
    assert judged(lines, streams=False, before=syslog) is None
    assert judged(lines, streams=False, before=dns) is Symptom.SILENT
    assert judged(lines, streams=False, before=dns, several=False) is None


def test_zeroed_counters_and_silence_without_clients_end_it() -> None:
    silent = [(1, [SYN, SYN], []), (0, [SYN], [])]
    assert judged(silent, wait=VERDICT_TIMEOUT + 1) is None
    judge: SilenceDetector[str] = SilenceDetector()
    judge.on_change("rs", Traffic(9, 9), Traffic(10, 11), 0.0, active=0, streams=True)
    judge.on_change("rs", Traffic(10, 11), Traffic(10, 12), 2.0, active=0, streams=True)
    assert judge.poll(4.0)
    judge.on_change("rs", Traffic(10, 12), Traffic(), 5.0, active=0, streams=True)
    assert not judge.poll(6.0)
