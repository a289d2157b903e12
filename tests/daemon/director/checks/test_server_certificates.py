"""What is logged about expiring certificates, and how often."""

import time

import pytest

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.spec import CheckKind, CheckSpec, QuorumSpec, Tls
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.checks.server_certificates import (
    DAY,
    MAX_CERTIFICATES,
    ServerCertificates,
)
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.health import CertificateExpires
from lvskeeper.units import parse_address

ADDRESS = parse_address("192.0.2.1")
KEY = DestKey(ADDRESS, 443)
SPEC = CheckSpec(CheckKind.SSL, ADDRESS, 443, tls=Tls(expiry=30))
NOW = 1_800_000_000.0


def test_each_expiring_certificate_is_reported_once_a_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    events: list[Event] = []
    watch = ServerCertificates(events.append)
    pools = {"web": Pool([Server(KEY, 1, (SPEC,))], QuorumSpec(), 0.0)}
    ((_, checker),) = pools["web"].checkers
    first = NOW + 29.5 * DAY
    for hours, expires in (
        (0, NOW + 30 * DAY + 1), (0, first), (1, first), (11, first), (13, first), (14, first),
        (14, first + DAY), (14, NOW + 400 * DAY), (15, first), (24 * 31, first), (24 * 40, first),
    ):  # fmt: skip
        monkeypatch.setattr(time, "time", lambda hours=hours: NOW + hours * 3600)
        watch.note("web", KEY, checker, expires)
        watch.follow(pools)
    days = [event.days for event in events if isinstance(event, CertificateExpires)]
    # Two days of the first, the other one, and on two days that the first is over.
    assert days == [29, 28, 29, -1, -1]
    assert isinstance(events[0], CertificateExpires)
    assert events[0].expires == "2027-02-13T20:00:00Z"
    watch.follow({})
    watch.note("web", KEY, checker, first)
    assert len(events) == 6


def test_a_certificate_may_expire_after_2038(monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[Event] = []
    ((_, checker),) = Pool([Server(KEY, 1, (SPEC,))], QuorumSpec(), 0.0).checkers
    monkeypatch.setattr(time, "time", lambda: 2**31 - DAY)
    ServerCertificates(events.append).note("web", KEY, checker, 2.0**31)
    assert isinstance(events[0], CertificateExpires)
    assert events[0].expires == "2038-01-19T03:14:08Z"


def test_two_certificates_that_a_server_shows_in_turn_are_each_reported_once_a_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(time, "time", lambda: NOW)
    events: list[Event] = []
    watch = ServerCertificates(events.append)
    checker = Checker(SPEC, 0.0)
    for _ in range(10):
        for days in (5, 9, 400):
            watch.note("web", KEY, checker, NOW + days * DAY)
    assert [event.days for event in events if isinstance(event, CertificateExpires)] == [5, 9]
    for days in range(1, 2000):
        watch.note("web", KEY, checker, NOW + days)
    assert len(watch._reported[("web", KEY, checker)]) == MAX_CERTIFICATES


def test_it_is_a_problem_until_the_server_no_longer_shows_it_or_the_check_is_gone() -> None:
    watch, checker = ServerCertificates(lambda _event: None), Checker(SPEC, 0.0)
    watch.note("web", KEY, checker, time.time() + DAY)
    for _ in range(MAX_CERTIFICATES):  # it may use several in turn
        assert [problem.subject for problem in watch.problems()] == [str(KEY)]
        watch.note("web", KEY, checker, time.time() + 400 * DAY)
    assert not [*watch.problems()]
    watch.note("web", KEY, checker, time.time() - DAY)
    assert "has expired" in next(watch.problems()).text
    watch.follow({})
    assert not [*watch.problems()]
