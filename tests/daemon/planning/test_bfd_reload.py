"""What a reload would change in the bfd role."""

from msgspec.structs import replace

from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.planning.bfd_reload import compare_bfd
from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.daemon.specs.common import ProcessClass
from lvskeeper.units import parse_address

ONE = SessionSpec("one", parse_address("192.0.2.1"))
TWO = SessionSpec("two", parse_address("192.0.2.2"))


def changes(old: BfdSpec | None, new: BfdSpec | None) -> list[tuple[str, str]]:
    return [(change.what, change.impact.value) for change in compare_bfd(old, new)]


def test_each_session_that_differs_is_listed() -> None:
    before = BfdSpec((ONE, TWO))
    after = BfdSpec((replace(ONE, min_tx=0.05), replace(TWO, name="three")))
    assert changes(before, after) == [
        ("BFD session one changes", "in place"),
        ("BFD session three starts", "nothing"),
        ("BFD session two ends", "nothing"),
    ]
    assert changes(None, BfdSpec((ONE,))) == [("BFD session one starts", "nothing")]
    assert changes(BfdSpec((ONE,)), None) == [("BFD session one ends", "nothing")]


def test_settings_of_the_process_are_a_change_too() -> None:
    (change,) = changes(BfdSpec(), BfdSpec(scheduling=ProcessClass(rr_priority=1)))
    assert change == ("the priority, memory lock or CPUs of the BFD process change", "nothing")
    assert changes(BfdSpec(), BfdSpec()) == []
