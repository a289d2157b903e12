"""docs/design/architecture.md: its files exist, and its diagram is the one of the program."""

import os
import re

import pytest
from support.paths import ROOT

from lvskeeper.core.vrrp.machine.instance import TRANSITIONS

PAGE = ROOT / "docs/design/architecture.md"
PICTURE = ROOT / "docs/pictures/vrrp-states.svg"
PACKAGE = ROOT / "lvskeeper"


def changes() -> dict[tuple[str, str], list[str]]:
    """Return the events that can lead from one state to another, for each such pair."""
    arrows: dict[tuple[str, str], list[str]] = {}
    for (state, event), transition in TRANSITIONS.items():
        for target in transition.to - {state}:
            words = re.sub(r"(?<!^)(?=[A-Z])", " ", event.__name__).lower()
            arrows.setdefault((state.value, target.value), []).append(words)
    return arrows


def test_the_picture_has_an_arrow_for_each_change_of_state():
    drawn = re.findall(r'<path id="(\w+)-(\w+)"', PICTURE.read_text())
    assert sorted(drawn) == sorted(changes()), f"draw <path id='FROM-TO'> in {PICTURE}"
    assert f"(../pictures/{PICTURE.name})" in PAGE.read_text()


def test_the_events_follow_from_the_transition_table():
    head = "| from | to | events |\n|---|---|---|\n"
    rows = [f"| {a} | {b} | {', '.join(how)} |\n" for (a, b), how in sorted(changes().items())]
    made = re.sub(rf"{re.escape(head)}(\|.*\n)*", head + "".join(rows), PAGE.read_text())
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        PAGE.write_text(made)
    assert "| BACKUP | MASTER |" in made
    assert PAGE.read_text() == made


@pytest.mark.parametrize(
    "path", sorted(set(re.findall(r"`([a-z_/]+(?:\.py|/))`", PAGE.read_text())))
)
def test_the_files_that_it_names_exist(path):
    if "/" in path.rstrip("/"):
        found = [(ROOT if path.startswith("tests/") else PACKAGE) / path]
    else:
        found = list(PACKAGE.rglob(path.rstrip("/")))
    assert any(one.exists() for one in found)


def test_every_package_is_on_the_map():
    text = PAGE.read_text()
    packages = [one.parent for one in PACKAGE.glob("*/__init__.py")]
    packages += [one.parent for one in PACKAGE.glob("daemon/*/__init__.py")]
    assert packages
    assert [one.name for one in packages if f"`{one.name}/`" not in text] == []
