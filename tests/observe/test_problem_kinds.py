"""The kinds of problems, and how they travel between versions."""

import msgspec

from lvskeeper.observe.events.catalogue import catalogue
from lvskeeper.observe.events.event import Level
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


def test_a_problem_keeps_the_documented_fields():
    unusable = msgspec.to_builtins(Problem.headed(Kind.FILE_UNUSABLE, "it fails"))
    assert (unusable["kind"], unusable["of_file"], unusable["role"]) == ("file_unusable", True, "")
    silent = msgspec.to_builtins(Problem.of(Kind.PROCESS_SILENT, "router", "it is stuck"))
    assert (silent["of_file"], silent["role"]) == (False, "router")


def test_a_problem_of_the_release_before_can_be_read():
    old = {"text": "it fails", "hint": "", "part": "", "keyword": "notify", "kind": "notify_failed"}
    assert msgspec.convert(old, Problem).kind is Kind.NOTIFY_FAILED


def test_a_kind_of_a_later_version_reads_as_a_general_one():
    new = b'{"text": "it fails", "kind": "not_invented_yet"}'
    assert msgspec.json.decode(new, type=Problem).kind is Kind.FEATURE_FAILS


def test_no_kind_is_an_alias_of_another():
    assert len(Kind) == len(Kind.__members__)


def test_each_warning_and_error_names_its_problem_or_is_declared_momentary():
    serious = [event for event in catalogue() if event.LEVEL <= Level.WARNING]
    assert [event.NAME for event in serious if not (event.PROBLEMS or event.MOMENTARY)] == []
