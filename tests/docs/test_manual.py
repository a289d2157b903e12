"""The form of the manual: its index, short guides, numbered limits, pictures and the site."""

import re
import subprocess
import sys

import pytest
from support.manual import DOCS, page, written_pages
from support.paths import ROOT

MAX_GUIDE_WORDS = 1500
CLIENT = "203.0.113.7"
LIMITS = written_pages("limits") | {"exceptions": page("design/election-exceptions")}
PICTURES = [
    (name, picture)
    for name, text in written_pages().items()
    for picture in re.findall(r"!\[.*?\]\(\.\./(pictures/\S+\.svg)\)", text)
    if picture != "pictures/vrrp-states.svg"
]


def test_the_index_lists_each_page_once():
    pages = sorted(str(file.relative_to(DOCS)) for file in DOCS.rglob("*.md"))
    listed = re.findall(r"(?m)^- \[.*?\]\((\S+\.md)\)", page("README"))
    assert sorted(["README.md", *listed]) == pages


@pytest.mark.parametrize("name", written_pages("start", "guides"))
def test_a_guide_is_short(name):
    assert len(page(name).split()) <= MAX_GUIDE_WORDS


def test_each_limit_has_its_own_number_and_says_whether_status_shows_it():
    rows = [
        row.split(" | ")
        for text in LIMITS.values()
        for row in re.findall(r"(?m)^\| [A-Z]\d.*", text)
    ]
    assert len({row[0] for row in rows}) == len(rows) > len(LIMITS)
    assert [row[0] for row in rows if " | ".join(row).count("|") != 6 or row[-1] == "|"] == []


def addresses(text):
    """Return the IPv4 addresses of *text*; a range of `${_NODE}` stands for two nodes."""
    text = text.replace("${_NODE}", "1") + text.replace("${_NODE}", "2")
    found = re.findall(r"(\d+\.\d+\.\d+\.)(\d+)(?:-(\d+))?", text)
    return {network + last for network, *ends in found for last in ends if last}


@pytest.mark.parametrize(("name", "picture"), PICTURES)
def test_a_picture_has_the_addresses_of_its_file(name, picture):
    text = re.sub(r"!\[.*", "", page(name))
    linked = re.findall(r"\]\((\S+\.conf|\S*director\.md)\)", text)
    text += "".join(((DOCS / name).parent / file).read_text() for file in linked)
    shown = addresses((DOCS / picture).read_text())
    assert shown
    assert shown - {CLIENT} <= addresses(text)


@pytest.mark.integration
def test_the_site_has_no_broken_link_and_needs_no_network(tmp_path):
    subprocess.run([sys.executable, ROOT / "tests/tools/manual_site.py", tmp_path], check=True)
    assert "rehearse" in (tmp_path / "searchindex.js").read_text()
    keywords = (tmp_path / "docs/reference/configuration.html").read_text()
    assert 'id="virtual_server.lb_algo"' in keywords
    assert '<td data-column="Default">' in keywords
    pages = list(tmp_path.rglob("*.html"))
    assert len(pages) > len(written_pages())
    for file in pages:
        for tag, target in re.findall(r'<(\w+)[^>]* (?:src|href)="([^"#?]+)', file.read_text()):
            is_external_link = tag == "a" and target.startswith("https://")
            assert is_external_link or (file.parent / target).exists(), (file, target)
