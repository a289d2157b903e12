"""Links between the pages of the repository: the file exists, and so does the heading."""

import re

import pytest
from support.paths import ROOT

PAGES = [*ROOT.glob("*.md"), ROOT / "tests/README.md", *ROOT.glob("docs/**/*.md")]


def anchors(text: str) -> set[str]:
    """Return the anchors of a page, as GitHub and GitLab make them of its headings."""
    text = re.sub(r"^```.*?^```", "", text, flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", one.lower()).replace(" ", "-") for one in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links(page):
    text = re.sub(r"`[^`\n]*`", "", page.read_text())
    for target in re.findall(r"\]\(([^)\s]+)\)", text):
        if re.match(r"[a-z]+:", target):
            continue
        file, _, anchor = target.partition("#")
        linked = page.parent / file if file else page
        assert linked.exists(), target
        assert not anchor or anchor in anchors(linked.read_text()), target


def test_the_pages_that_the_program_and_its_files_name_exist():
    files = [
        *ROOT.glob("lvskeeper/**/*.py"),
        *ROOT.glob("conf/**/*.*"),
        *ROOT.glob("packaging/*.sh"),
        *ROOT.glob("tests/tools/*.sh"),
    ]
    named = {name for file in files for name in re.findall(r"docs/[\w/-]+\.md", file.read_text())}
    assert "docs/guides/install.md" in named
    assert [name for name in named if not (ROOT / name).exists()] == []
