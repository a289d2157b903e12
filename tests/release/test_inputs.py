"""Which edits discard the result of a test."""

import subprocess
from pathlib import Path

import pytest
from release.inputs import Inputs

TEST = """
'''A docstring may name other/unused.py and guides/other.'''
from support import used
from support.manual import page
from other.test_shared import case
TEXT = page("guides/own")
COMMAND = ["python", "-m", "tool"], "python -m other.started"
PROGRAM = "from support import inner; print(1)"
FILE = ROOT / "tests/other/script.py", "table.csv"
MESSAGE = "do not sleep (tests/README.md, Rules for tests)"
"""
PAGE = """\
# Title

Prose with `code`.

    indented

```
fenced
```

| a | row |
"""
FILES = {
    "tests/conftest.py": 'pytest_plugins = ["plugin"]',
    "tests/own/test_own.py": TEST,
    "tests/own/test_neighbour.py": "import other.unused, support.unused",
    "tests/support/used.py": "import support.indirect",
    "tests/support/manual.py": 'ALL = DOCS.rglob("*.md")',
    "docs/guides/own.md": PAGE,
    "docs/guides/other.md": PAGE,
}
INPUTS = (
    "lvskeeper/daemon.py", "packaging/apt.txt", "conf/first.conf", "unknown.file",
    "tests/own/test_own.py", "tests/own/conftest.py", "tests/own/data.conf", "tests/conftest.py",
    "tests/plugin.py", "tests/support/used.py", "tests/support/indirect.py",
    "tests/support/inner.py", "tests/other/test_shared.py", "tests/other/started.py",
    "tests/other/script.py", "tests/tool/__main__.py", "tests/far/table.csv",
    "tests/golden/any.json", "tests/other/named_by_none.py",
)  # fmt: skip
OTHERS = (
    "tests/own/test_neighbour.py", "tests/other/unused.py", "tests/support/unused.py",
    "tests/far/conftest.py", "tests/far/data.conf", "docs/guides/other.md", "docs/pictures/a.svg",
    "tests/release/failed_seeds.txt", "tests/README.md",
)  # fmt: skip


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    subprocess.run(["git", "init", "-q"], check=True)
    for name in (*INPUTS, *OTHERS, *FILES):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(FILES.get(name, ""))


def digest():
    return Inputs().digest(("tests/own/test_own.py",))


@pytest.mark.parametrize("name", [*INPUTS, *OTHERS])
def test_an_edit_counts_if_the_test_may_use_the_file(name):
    before = digest()
    Path(name).write_text(Path(name).read_text() + "\n# edited\n")
    assert (digest() != before) is (name in INPUTS)


@pytest.mark.parametrize(
    ("word", "counts"),
    [("Prose", False), ("code", False), ("Title", True), ("indented", True), ("fenced", True),
     ("row", True)],
)  # fmt: skip
def test_of_a_page_only_the_prose_does_not_count(word, counts):
    before = digest()
    Path("docs/guides/own.md").write_text(PAGE.replace(word, "other\nwords"))
    assert (digest() != before) is counts


@pytest.mark.parametrize(
    "line", ['page(f"guides/{name}")', "from support.manual import written_pages", 'glob("*.md")']
)
def test_a_page_counts_if_the_test_may_compute_its_name(line):
    Path("tests/own/test_own.py").write_text(line)
    assert "docs/guides/other.md" in Inputs().of(["tests/own/test_own.py"])


@pytest.mark.parametrize("change", [Path.unlink, lambda file: file.chmod(0o755)])
def test_the_removal_and_the_mode_of_an_input_count(change):
    before = digest()
    change(Path("tests/support/indirect.py"))
    assert digest() != before
