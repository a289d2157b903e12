"""docs/design/architecture.md: its files exist, and its diagram is the one of the program."""

import os
import re

import pytest
from support.paths import ROOT

from lvskeeper.core.vrrp.machine.instance import TRANSITIONS

PAGE = ROOT / "docs/design/architecture.md"
PACKAGE = ROOT / "lvskeeper"


def diagram() -> str:
    """Return the state diagram in Mermaid's language: an arrow for each pair of states."""
    arrows: dict[tuple[str, str], list[str]] = {}
    for (state, event), transition in TRANSITIONS.items():
        for target in transition.to - {state}:
            words = re.sub(r"(?<!^)(?=[A-Z])", " ", event.__name__).lower()
            arrows.setdefault((state.value, target.value), []).append(words)
    lines = [f"  {a} --> {b}: {', '.join(events)}" for (a, b), events in sorted(arrows.items())]
    return "\n".join(["stateDiagram-v2", "  [*] --> INIT", *lines]) + "\n"


def test_the_diagram_follows_from_the_transition_table():
    text = PAGE.read_text()
    made = re.sub(
        r"(?<=^```mermaid\n).*?(?=^```)", lambda _: diagram(), text, flags=re.DOTALL | re.MULTILINE
    )
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        PAGE.write_text(made)
    assert "BACKUP --> MASTER" in made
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
