"""What directors with `track_virtual_server` report to each other, and what follows from it."""

import pytest
from support.vrrp.machine_shorthand import KEY, START, expire, spec

from lvskeeper.core.election.services import CheckEarly, Decided, ServiceReports
from lvskeeper.core.health.comparison import Decision
from lvskeeper.core.health.evidence import Evidence
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.core.vrrp.tracking.priority import (
    FAILED,
    HEALTHY,
    IMPAIRING,
    Track,
    TrackId,
    TrackKind,
)
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.service_report import Entry, ServiceReport, number_of, report_in

WEB = TrackId(TrackKind.SERVICE, "web", "VI_1")
TRACKING, PLAIN = spec(tracks=(Track(WEB),)), spec(key=InstanceKey("eth1", 4, 52))
NOW = 200.0
SERVED = Evidence(served=True, since=150, checked=195)
LOST = Evidence(served=False, since=190, checked=195)
UNCHECKED = Evidence(served=True, since=198, checked=None)


def director(evidence=None):
    services = ServiceReports(b"self")
    services.track([TRACKING, PLAIN])
    router = Router([TRACKING, PLAIN], statuses=services.statuses)
    router.start(START)
    services.on_states({"web": evidence} if evidence else {})
    return services, router


def report(*, served=True, changed=50, checked=1, name="web", sender=b"peer"):
    return ServiceReport(sender, (Entry(number_of(name), served, changed, checked),))


def entries(messages):
    (sent,) = messages
    return report_in(sent.message).entries


def test_a_virtual_server_fails_when_only_the_peer_serves_it_and_is_logged_once():
    services, router = director(LOST)
    assert services.on_report(KEY, report(), NOW)
    assert services.decide(router, NOW) == [
        Decided(WEB, Decision.PEER_BETTER, FAILED, is_news=True)
    ]
    assert services.decide(router, NOW) == []


def test_a_failure_only_impairs_once_the_better_peer_is_silent():
    services, router = director(LOST)
    services.on_report(KEY, report(), NOW)
    services.decide(router, NOW)
    assert services.decide(router, NOW + 4) == [
        Decided(WEB, Decision.PEER_SILENT, IMPAIRING, is_news=True)
    ]
    router.on_status(WEB, IMPAIRING, NOW + 4)
    tracking = router.instances[KEY].tracking
    assert (tracking.faults, tracking.impairments) == (set(), {Fault(FaultKind.SERVICE, "web")})


def test_a_start_at_which_both_serve_is_no_news():
    services, router = director(SERVED)
    services.on_report(KEY, report(), NOW)
    assert services.decide(router, NOW) == [Decided(WEB, Decision.SERVED, HEALTHY, is_news=False)]


def test_a_recovery_is_news():
    services, router = director(LOST)
    services.on_report(KEY, report(), NOW)
    services.decide(router, NOW)
    services.on_states({"web": SERVED})
    assert services.decide(router, NOW) == [Decided(WEB, Decision.SERVED, HEALTHY, is_news=True)]


def test_a_reload_keeps_the_decision_while_the_virtual_server_is_tracked():
    services, router = director(LOST)
    services.on_report(KEY, report(), NOW)
    services.decide(router, NOW)
    services.track([TRACKING])
    assert (services.statuses, services.decisions.get(WEB)) == ({WEB: FAILED}, Decision.PEER_BETTER)
    services.track([spec()])
    assert (services.statuses, services.decisions.get(WEB)) == ({}, None)


@pytest.mark.parametrize(
    ("theirs", "decision"),
    [
        (report(checked=20), Decision.WAITING),
        (report(checked=None), Decision.NO_DIRECTOR),
        (report(name="mail"), Decision.NO_DIRECTOR),
    ],
)
def test_a_peer_counts_only_with_a_check_of_that_server_after_the_failure_here(theirs, decision):
    services, router = director(LOST)
    services.on_report(KEY, theirs, NOW)
    services.decide(router, NOW)
    assert services.decisions.get(WEB) is decision


def test_it_ignores_its_own_echo_and_reports_for_an_instance_that_tracks_nothing():
    services, _ = director(LOST)
    assert not services.on_report(KEY, report(sender=b"self"), NOW)
    assert not services.on_report(PLAIN.key, report(), NOW)


def test_before_its_first_checks_a_backup_stays_away_but_a_master_keeps_its_role():
    services, router = director(UNCHECKED)
    services.on_report(KEY, report(), NOW)
    services.decide(router, NOW)
    assert services.statuses == {WEB: FAILED}
    expire(router.instances[KEY])
    services.decide(router, NOW)
    assert services.statuses == {WEB: HEALTHY}


@pytest.mark.parametrize(
    ("before", "new", "is_urgent", "sent"),
    [
        pytest.param(None, UNCHECKED, True, (True, 2, None), id="start"),
        pytest.param(UNCHECKED, SERVED, True, (True, 50, 5), id="first check"),
        pytest.param(SERVED, SERVED._replace(checked=199), False, (True, 50, 1), id="next check"),
        pytest.param(SERVED, LOST, True, (False, 10, 5), id="failure"),
        pytest.param(SERVED, UNCHECKED, False, (True, 50, 5), id="a reload keeps the evidence"),
        pytest.param(LOST, UNCHECKED, True, (True, 2, None), id="a reload adds a server"),
    ],
)
def test_peers_get_a_change_at_once_and_a_confirmation_later(before, new, is_urgent, sent):
    services, router = director(before)
    assert services.on_states({"web": new}) is is_urgent
    assert entries(services.reports(router, NOW)) == (Entry(number_of("web"), *sent),)


def test_a_failure_on_the_peer_starts_checks_once_a_second_and_their_result_goes_out_at_once():
    services, router = director(SERVED)
    services.on_report(KEY, report(served=False, changed=1), NOW)
    checks = [CheckEarly(("web",)) in services.decide(router, NOW + age) for age in (0, 0.5, 1.5)]
    assert checks == [True, False, True]
    assert not services.on_states({"web": SERVED})
    assert services.on_states({"web": SERVED._replace(checked=NOW)})


@pytest.mark.parametrize(
    ("event", "offers"),
    [
        (ev.Stopped(), False),
        (ev.Faulted(Fault(FaultKind.INTERFACE_DOWN)), False),
        (ev.Faulted(Fault(FaultKind.SERVICE)), True),
    ],
)
def test_a_director_that_could_not_take_over_offers_no_service(event, offers):
    services, router = director(SERVED)
    router.on(KEY, event, START)
    assert bool(entries(services.reports(router, NOW))) is offers


def test_it_offers_nothing_before_the_ipvs_process_has_reported():
    services, router = director()
    assert entries(services.reports(router, NOW)) == ()


def test_it_offers_nothing_before_the_instance_exists():
    services, _ = director(SERVED)
    services.decide(Router(()), NOW)
    assert entries(services.reports(Router(()), NOW)) == ()


def test_a_director_that_stops_withdraws_its_services_for_good():
    services, router = director(SERVED)
    assert entries(services.leave()) == ()
    assert [*services.reports(router, NOW)] == []
