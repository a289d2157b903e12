"""The kinds of problems, and how they travel between versions."""

import msgspec
import pytest

from lvskeeper.observe.events.catalogue import catalogue
from lvskeeper.observe.events.event import Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.views.director import ProblemView

RELEASED = [
    (Kind.KERNEL_REFUSES, {}),
    (Kind.FILE_UNUSABLE, {"of_file": True}),
    (Kind.SILENT_LINK, {"keyword": "silent link"}),
    (Kind.ADVERTS_MISSING, {"keyword": "adverts"}),
    (Kind.NOTIFY_FAILED, {"keyword": "notify"}),
    (Kind.LIPS_REFUSED, {"keyword": "LIPs"}),
    (Kind.ADVERTS_REJECTED, {"keyword": "rejected adverts"}),
    (Kind.ADVERTS_BLOCKED, {"keyword": "blocked adverts"}),
]


@pytest.mark.parametrize(("kind", "fields"), RELEASED)
def test_a_view_keeps_its_released_fields(kind, fields):
    usual = {"text": "it fails", "hint": "", "part": "", "of_file": False, "keyword": ""}
    sent = usual | fields | {"kind": kind.label}
    assert msgspec.to_builtins(ProblemView.of(kind, "it fails")) == sent
    assert msgspec.convert(sent, ProblemView).known_kind is kind


def test_a_kind_of_a_later_version_reads_as_the_nearest_one():
    new = {"text": "it fails", "keyword": "toa", "kind": "not_invented_yet"}
    assert msgspec.convert(new, ProblemView).known_kind is Kind.FEATURE_FAILS


def test_no_kind_is_an_alias_of_another():
    assert len(Kind) == len(Kind.__members__)


def test_each_warning_and_error_names_its_problem_or_is_declared_momentary():
    serious = [event for event in catalogue() if event.LEVEL <= Level.WARNING]
    assert [event.NAME for event in serious if not (event.PROBLEMS or event.MOMENTARY)] == []
