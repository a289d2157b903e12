"""Whether a fail-over now would keep connections."""

from typing import Final

import pytest
from msgspec.structs import replace

from lvskeeper.core.sync.transfer.conntrackd import Figures
from lvskeeper.core.sync.transfer.readiness import (
    BACKLOG,
    FAILURE_TIMEOUT,
    WINDOW,
    Facts,
    Outlook,
    Risk,
)

CALM: Final = Figures(own=7, received=10, sent=10)
FINE: Final = Facts(running=True, peer=True, figures=CALM)


def risks(*looks: Facts) -> tuple[Risk, ...] | None:
    """Return what is doubted after looks that follow each other within a second."""
    outlook = Outlook()
    for now, facts in enumerate(looks):
        outlook.on_poll(facts, now / 10)
    return outlook.risks


def test_nothing_is_reported_before_the_peer_is_known() -> None:
    outlook = Outlook()
    assert not outlook.on_poll(replace(FINE, peer=None), 0.0)
    assert outlook.risks is None


def test_a_master_that_withholds_reports_its_risks_but_no_recovery() -> None:
    outlook, withholding = Outlook(), replace(FINE, withholds=True)
    assert outlook.on_poll(replace(withholding, peer=False), 0.0)
    assert not outlook.on_poll(withholding, 1.0)
    assert (outlook.risks, outlook.is_filled) == (None, True)
    assert outlook.on_poll(FINE, 2.0)
    assert outlook.risks == ()


def test_deleted_copies_count_for_a_while_but_leave_a_backup_ready() -> None:
    outlook = Outlook()
    outlook.on_deleted_copies(0.0)
    outlook.on_poll(FINE, 1.0)
    assert (outlook.risks, outlook.is_filled) == ((Risk.DELETED,), True)
    outlook.on_poll(FINE, FAILURE_TIMEOUT)
    assert outlook.risks == ()


def test_every_change_is_reported_once() -> None:
    outlook = Outlook()
    assert outlook.on_poll(FINE, 0.0)
    assert not outlook.on_poll(FINE, 1.0)
    assert outlook.on_poll(replace(FINE, peer=False), 2.0)
    assert not outlook.on_poll(replace(FINE, peer=False), 3.0)
    assert outlook.on_poll(replace(FINE, peer=False, unsynced=True), 4.0)
    assert outlook.on_poll(FINE, 5.0)
    assert outlook.risks == ()


@pytest.mark.parametrize(
    ("facts", "risk"),
    [
        (replace(FINE, running=False, peer=None), Risk.ABSENT),
        (replace(FINE, running=False), Risk.ABSENT),
        (replace(FINE, peer=False), Risk.SILENT),
        (replace(FINE, unsynced=True), Risk.UNSYNCED),
        (replace(FINE, delayed=True), Risk.DELAYED),
        (replace(FINE, untracked=True), Risk.UNTRACKED),
        (replace(FINE, figures=replace(CALM, unconfirmed=BACKLOG + 1)), Risk.BEHIND),
        (replace(FINE, figures=replace(CALM, overruns=1)), Risk.OVERRUN),
        (replace(FINE, figures=replace(CALM, errors=1)), Risk.FAILED),
        (replace(FINE, figures=replace(CALM, failed=1)), Risk.REFUSED),
    ],
)
def test_each_reason_is_seen(facts: Facts, risk: Risk) -> None:
    assert risks(FINE, facts) == (risk,)


def test_what_was_counted_before_the_first_look_is_past() -> None:
    old = replace(FINE, figures=replace(CALM, overruns=5, errors=5, failed=5))
    assert risks(old, old) == ()


def test_a_conntrackd_whose_counters_restart_has_not_failed() -> None:
    assert risks(replace(FINE, figures=replace(CALM, errors=5)), FINE) == ()


def test_a_failure_is_forgotten_after_a_while() -> None:
    outlook = Outlook()
    failed = replace(FINE, figures=replace(CALM, overruns=1))
    outlook.on_poll(FINE, 0.0)
    outlook.on_poll(failed, 1.0)
    assert not outlook.on_poll(failed, FAILURE_TIMEOUT)
    assert outlook.on_poll(failed, FAILURE_TIMEOUT + 1.0)
    assert outlook.risks == ()


def after_seconds(seconds: int, *, sent: int, received: int) -> tuple[Risk, ...] | None:
    """Return the risks when nothing is confirmed, with so many packets each second."""
    outlook = Outlook()
    for now in range(seconds):
        figures = Figures(sent=sent * now, unconfirmed=sent * now, received=received * now)
        outlook.on_poll(replace(FINE, figures=figures), now)
    return outlook.risks


def test_a_peer_that_only_sends_signs_of_life_must_confirm() -> None:
    assert after_seconds(5, sent=1, received=1) == ()
    assert after_seconds(10, sent=1, received=1) == (Risk.UNCONFIRMED,)


def test_a_busy_peer_confirms_only_after_a_whole_window() -> None:
    assert after_seconds(WINDOW, sent=1, received=20) == ()
    assert after_seconds(3 * WINDOW, sent=1, received=20) == (Risk.UNCONFIRMED,)


def test_a_refresh_is_no_backlog_while_it_is_under_way() -> None:
    outlook = Outlook()
    sending = replace(FINE, figures=replace(CALM, unconfirmed=100_000))
    outlook.on_refresh(100_000, 0.0)
    outlook.on_poll(sending, 1.0)
    assert outlook.risks == ()
    outlook.on_poll(sending, 60.0)
    assert outlook.risks == (Risk.BEHIND,)


def test_after_a_flush_the_answer_is_no_until_the_table_has_stopped_to_grow() -> None:
    outlook = Outlook()
    outlook.expect_transfer(0.0, flushed=True)
    for now, entries in enumerate((0, 30_000, 60_000)):
        outlook.on_poll(replace(FINE, entries=entries), now)
        assert outlook.risks == (Risk.FLUSHED,)
    outlook.on_poll(replace(FINE, entries=60_200), 3.0)
    assert outlook.risks == ()


def test_direct_routing_needs_the_peers_ipvs_and_no_conntrackd() -> None:
    direct = replace(FINE, tracks=False, peer=False)
    assert risks(replace(direct, direct=None)) is None
    assert risks(replace(direct, direct=False)) == (Risk.UNREACHED,)
    assert risks(direct) == ()
