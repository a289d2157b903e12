"""Sections of docs/reference/keepalived.md that the tests write from their own tables."""

import os
import re

from support.paths import ROOT

PAGE = ROOT / "docs/reference/keepalived.md"


def assert_section(text: str) -> None:
    """Compare *text* with the section of its first line; LVSKEEPER_GOLDEN=write stores it."""
    heading = re.escape(text.partition("\n")[0])
    page = PAGE.read_text()
    made, found = re.subn(rf"(?ms)^{heading}\n.*?(?=\n## |\Z)", lambda _: text, page)
    assert found == 1
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        PAGE.write_text(made)
    assert PAGE.read_text() == made
