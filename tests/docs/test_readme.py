"""What README claims."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.daemon.console_sessions import differences, is_as_shown, steps_of
from support.paths import ROOT, TESTS

from lvskeeper.cli.main import COMMANDS, build_parser, main
from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.config_files import LocalFiles

README = (ROOT / "README.md").read_text()
COMMAND_PAGE = (ROOT / "docs/reference/commands.md").read_text()


def test_the_first_configuration_is_right(tmp_path: Path) -> None:
    """tests/e2e/manual/test_first_configuration.py serves a client with it."""
    (block,) = re.findall(r"^```\n(vrrp_instance.*?)^```", README, re.DOTALL | re.MULTILINE)
    file = tmp_path / "readme.conf"
    file.write_text(block)
    loaded = load(str(file), LocalFiles())
    assert loaded.config is not None
    assert loaded.diagnostics == ()
    assert (ROOT / "conf/first.conf").read_text().endswith(f"\n\n{block}")
    assert block in (ROOT / "docs/start/director.md").read_text()


def test_the_commands_exist() -> None:
    named = set(re.findall(r"^    (?:sudo )?lvskeeper (\w+)", README, re.MULTILINE))
    assert {"check", "status"} <= named
    assert named < set(COMMANDS)


def test_the_figures_match_the_page_on_performance() -> None:
    page = (ROOT / "docs/reference/performance.md").read_text()

    def row(section: str, name: str) -> list[str]:
        text = page.partition(f"\n## {section}\n")[2]
        return re.search(rf"^\| {name} \| (.*) \|$", text, re.MULTILINE)[1].split(" | ")

    requests, keepalived, _, _, lvskeeper = row("A real server fails", r"loses power \| NAT")
    failed, _, hung, _ = keepalived.split(", ")
    own_failed, _, own_hung, _ = lvskeeper.split(", ")
    silent = row("A silent link", "from the master to the real servers")
    handover, stop = row("Planned work", "the daemon is stopped")
    own, theirs = row("State sync", "lost connections of 520")
    for shown in (
        f"| {failed} of {requests} new connections fail, and {hung} of 6 open ones hang | ",
        f"| {own_failed} fail, and {own_hung} hang ",
        f"| no service {silent[1]} | service is back in {silent[0]} ",
        f"| no answer for {stop} | {handover} ",
        f"| {theirs} are lost, with conntrackd | {own} are lost ",
    ):
        assert shown in README

    price = " ".join(README.partition("**The price:**")[2].partition("\n\n")[0].split())
    for name in (
        "memory with the file for HAProxy; keepalived runs `curl`",
        "memory with 10,000 real servers",
    ):
        assert all(cell in price for cell in row("CPU time and memory", name)[:2])
    assert all(cell in price for cell in row("Checks", "`HTTP_GET`")[:2])
    for build in (
        r"Debian \d+'s keepalived \S+",
        r"keepalived \S+ built from source takes only \d+ MB",
    ):
        assert re.search(build, price)[0] in page


def test_the_error_of_check_is_as_shown(tmp_path, monkeypatch, capsys) -> None:
    """tests/e2e/manual/test_first_configuration.py compares the other output."""
    (block,) = re.findall(r"^```\n(vrrp_instance.*?)^```", README, re.DOTALL | re.MULTILINE)
    (tmp_path / "lvskeeper.conf").write_text(block.replace("delay_loop 2", "delay_loop 2s"))
    monkeypatch.chdir(tmp_path)
    (step,) = [step for step in steps_of(README) if " check " in step.command]
    assert main([*step.command.split()[1:], "--elsewhere"]) == ExitStatus.CONFIG
    printed = "".join(capsys.readouterr()).splitlines()
    assert is_as_shown(step.shown, printed), differences(step, printed)


def test_each_claim_has_a_test_in_make_test() -> None:
    section = README.partition("\n## Why switch from keepalived\n")[2].partition("\n## ")[0]
    links = set(re.findall(r"\]\((docs/\S+?\.md\S*?)\)", section)) - {
        "docs/reference/performance.md"
    }
    tests = "".join(file.read_text() for file in TESTS.rglob("test_*.py"))
    assert len(links) > 10
    assert links <= set(re.findall(r'^@pytest.mark.claim\("(.*)"\)$', tests, re.MULTILINE))


def test_it_is_short() -> None:
    assert len(README.splitlines()) <= 170


def test_the_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for target in sorted(
        set(re.findall(r"make (demo|test|integration|lint|bench|boots)\b", README))
    ):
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


@pytest.mark.parametrize("status", [200, 301, 403, 404, 500, 503])
def test_the_first_configuration_passes_each_status_below_500(status: int) -> None:
    config = load(str(ROOT / "conf/first.conf"), LocalFiles()).config
    (virtual,) = compile_director(config).virtual_servers
    for server in virtual.real_servers:
        ((url,),) = (check.urls for check in server.checks)
        assert any(low <= status <= high for low, high in url.statuses) is (status < 500)
