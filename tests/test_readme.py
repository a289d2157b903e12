"""What README claims."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.paths import ROOT

from lvskeeper.cli.main import COMMANDS, build_parser
from lvskeeper.config.load import load
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.config_files import LocalFiles

README = (ROOT / "README.md").read_text()
COMMAND_PAGE = (ROOT / "docs" / "commands.md").read_text()


def test_the_first_configuration_is_right(tmp_path: Path) -> None:
    """tests/e2e/test_first_configuration.py serves a client with it."""
    (block,) = re.findall(r"^```\n(vrrp_instance.*?)^```", README, re.DOTALL | re.MULTILINE)
    file = tmp_path / "readme.conf"
    file.write_text(block)
    loaded = load(str(file), LocalFiles())
    assert loaded.config is not None
    assert loaded.diagnostics == ()
    assert (ROOT / "conf/first.conf").read_text().endswith(f"\n\n{block}")


def test_the_commands_exist() -> None:
    named = set(re.findall(r"^    (?:sudo )?lvskeeper (\w+)", README, re.MULTILINE))
    assert {"check", "status"} <= named
    assert named < set(COMMANDS)


def test_every_page_is_listed() -> None:
    pages = {page.name for page in (ROOT / "docs").glob("*.md")} - {"README.md"}
    index = (ROOT / "docs" / "README.md").read_text()
    assert pages == set(re.findall(r"\]\((\w[^)/#]+\.md)", index))


def test_the_figures_match_the_page_on_performance() -> None:
    page = (ROOT / "docs/performance.md").read_text()

    def row(section: str, name: str) -> list[str]:
        text = page.partition(f"\n## {section}\n")[2]
        return re.search(rf"^\| {name} \| (.*) \|$", text, re.MULTILINE)[1].split(" | ")

    def rounded(cells: list[str], digits: int) -> str:
        return r".*\| ".join(rf"{float(cell):.{digits}f} s" for cell in cells)

    for shown in (
        rounded(row("Fail-over", "`kill -9` of the VRRP process"), 1),
        rounded(row("Fail-over", "its links are cut"), 1),
        rounded(row("Fast fail-over", "its link is cut"), 2),
        r",.*\| ".join(row("State sync", "lost connections of 520")),
    ):
        assert re.search(rf"\| {shown}", README), shown


def test_the_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for target in sorted(set(re.findall(r"make (demo|test|lint|bench|boots)\b", README))):
        assert re.search(rf"^{target}:", makefile, re.MULTILINE), target


def test_the_exit_statuses_match_the_program() -> None:
    rows = re.findall(r"^\| (\d+) \| (.*) \|$", COMMAND_PAGE, re.MULTILINE)
    assert [int(number) for number, _ in rows] == [status.value for status in ExitStatus]
    help_text = build_parser().format_help()
    for number, meaning in rows:
        plain = meaning.replace("`", "")
        assert re.search(rf"^  {number} +{re.escape(plain)}$", help_text, re.MULTILINE), plain


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_a_help(command: str) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "lvskeeper", command, "--help"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.startswith(f"usage: lvskeeper {command}")
