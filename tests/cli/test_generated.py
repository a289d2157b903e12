"""Manual pages, completion and schema: as the program would make them now, and at work."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.paths import ROOT

from lvskeeper.cli import toa
from lvskeeper.cli.generate.arguments import command_of
from lvskeeper.cli.generate.manual import EXAMPLES, TOA_EXAMPLES
from lvskeeper.cli.generated import FILES
from lvskeeper.cli.main import COMMANDS, build_parser
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.errors import ExitStatus

PAGES = [name for name in FILES if "/man/" in name]
BASH, ZSH, FISH = (f"packaging/completion/{name}" for name in
                   ("lvskeeper.bash", "_lvskeeper", "lvskeeper.fish"))  # fmt: skip


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"needs {program}")


@pytest.mark.parametrize("name", FILES)
def test_the_file_is_what_the_program_makes(name: str) -> None:
    path, made = ROOT / name, FILES[name]()
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        path.write_text(made)
    assert path.read_text() == made


def run(*command: str, text: str | None = None) -> str:
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, check=False, cwd=ROOT, timeout=100
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.mark.integration
@needs("mandoc")
@pytest.mark.parametrize("name", PAGES)
def test_mandoc_has_nothing_to_say_of_a_page(name: str) -> None:
    assert run("mandoc", "-T", "lint", "-W", "style", name) == ""


@pytest.mark.integration
@needs("mandoc")
def test_the_page_of_the_file_has_every_keyword_and_that_of_the_program_every_option() -> None:
    plain = run("mandoc", "-T", "utf8", "-O", "width=500", PAGES[1]).replace("\b", "")
    page = run("mandoc", "-T", "html", PAGES[1])
    assert plain.startswith("LVSKEEPER.CONF(5)")
    for name in {name for table in BLOCKS.values() for name in table}:
        assert f"<b>{name}</b>" in page, name
    commands = run("mandoc", "-T", "html", PAGES[0])
    for command in command_of(build_parser()).walk():
        for flag in (flag for option in command.options for flag in option.flags):
            assert f"<b>{flag}</b>" in commands, flag


@pytest.mark.integration
@needs("man")
@pytest.mark.parametrize("name", PAGES)
def test_groff_has_nothing_to_say_of_a_page(name: str) -> None:
    done = subprocess.run(
        ["man", "--warnings", "-l", name], capture_output=True, text=True, check=False, cwd=ROOT,
        env={**os.environ, "MANROFFSEQ": "", "MANWIDTH": "80", "LC_ALL": "C.UTF-8"},
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")
    assert "SEE ALSO" in done.stdout


@pytest.mark.parametrize(
    ("examples", "parser"), [(EXAMPLES, build_parser), (TOA_EXAMPLES, toa.build_parser)]
)
def test_the_examples_of_the_pages_are_valid_commands(examples, parser) -> None:
    for line in (line for _, text in examples for line in text.splitlines()):
        assert parser().parse_args(line.split()[1:])


def in_bash(*words: str) -> list[str]:
    quoted = " ".join(f"'{word}'" for word in words)
    script = (
        f"source {BASH}; COMP_WORDS=(lvskeeper {quoted}); COMP_CWORD={len(words)}; "
        'compopt() { :; }; _lvskeeper; printf "%s\\n" "${COMPREPLY[@]}"'
    )
    return run("bash", "-u", "-c", script).splitlines()


def in_fish(line: str) -> list[str]:
    script = f"source {FISH}; complete -C '{line}'"
    return [one.partition("\t")[0] for one in run("fish", "-N", "-c", script).splitlines()]


def test_bash_offers_commands_options_values_codes_and_files() -> None:
    assert set(in_bash("")) == set(COMMANDS)
    assert in_bash("conv") == ["convert"]
    assert in_bash("check", "--fo") == ["--format"]
    assert in_bash("check", "--format", "") == ["text", "json", "github"]
    assert in_bash("check", "--format", "=", "j") == ["json"]
    assert in_bash("check", "--format", "=") == ["text", "json", "github"]
    assert in_bash("check", "--off", "LK010") == [
        code.number for code in Code if code.number.startswith("LK010")
    ]
    assert in_bash("check", "conf/first") == ["conf/first.conf"]
    assert in_bash("run", "-f", "conf/pa") == ["conf/pair"]
    assert in_bash("schema", "") == [""]
    assert in_bash("explain", "") == ["vs", "rs", "instance", "bfd"]
    assert in_bash("explain", "LK0101") == ["LK0101"]


def test_bash_offers_files_whose_names_have_blanks(tmp_path: Path) -> None:
    (tmp_path / "my site.conf").touch()
    for typed in (f"{tmp_path}/my", f"{tmp_path}/my\\ s", f'"{tmp_path}/my s'):
        assert in_bash("check", typed) == [f"{tmp_path}/my site.conf"]


@pytest.fixture
def daemon_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put a program on the path that names a server of each kind, as `status --names` does."""
    program = tmp_path / "lvskeeper"
    program.write_text(
        '#!/bin/sh\ncase "$*" in\n"status --names rs") echo 10.0.0.1:80; echo "[fd00::1]:80" ;;\n'
        '"status --names vs") echo 192.0.2.1:443 ;;\n"status --names instance") echo web ;;\nesac\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")


@pytest.mark.usefixtures("daemon_names")
@pytest.mark.parametrize(
    ("line", "words", "offered"),
    [
        ("drain ", ["drain", ""], "10.0.0.1:80 [fd00::1]:80"),
        ("drain 10.0.0.1:8", ["drain", "10.0.0.1", ":", "8"], "80"),
        ("drain --vs 192.0.2.1:", ["drain", "--vs", "192.0.2.1", ":"], "443"),
        ("status --is-master w", ["status", "--is-master", "w"], "web"),
        ("explain vs 1", ["explain", "vs", "1"], "192.0.2.1:443"),
    ],
)
def test_bash_offers_the_names_of_the_running_daemon(
    line: str, words: list[str], offered: str
) -> None:
    quoted = " ".join(f"'{word}'" for word in words)
    script = (
        f"source {BASH}; COMP_WORDS=(lvskeeper {quoted}); COMP_CWORD={len(words)}; "
        f"COMP_LINE='lvskeeper {line}'; COMP_POINT=${{#COMP_LINE}}; "
        'compopt() { :; }; _lvskeeper; echo "${COMPREPLY[*]}"'
    )
    assert run("bash", "-u", "-c", script) == f"{offered}\n"


@pytest.mark.integration
@needs("fish")
@pytest.mark.usefixtures("daemon_names")
def test_fish_offers_the_names_of_the_running_daemon() -> None:
    assert in_fish("lvskeeper drain 10.") == ["10.0.0.1:80"]
    assert in_fish("lvskeeper status --is-master w") == ["web"]


@pytest.mark.integration
@needs("zsh")
@pytest.mark.usefixtures("daemon_names")
def test_zsh_offers_the_names_of_the_running_daemon() -> None:
    run("zsh", "-f", "-c", ZSH_SESSION, "zsh", "drain 10.", "0.0.1")


@pytest.mark.integration
@needs("fish")
def test_fish_offers_the_same() -> None:
    assert set(in_fish("lvskeeper ")) == set(COMMANDS)
    assert in_fish("lvskeeper check --fo") == ["--format"]
    assert set(in_fish("lvskeeper check --format ")) == {"text", "json", "github"}
    assert in_fish("lvskeeper check --off LK011")[0] == "LK0110"
    assert in_fish("lvskeeper check conf/first") == ["conf/first.conf"]
    assert in_fish("lvskeeper convert --to y") == ["yaml"]


ZSH_SESSION = """
zmodload zsh/zpty
zpty shell zsh -f -i
zpty -w shell "PS1=; fpath=($PWD/packaging/completion \\$fpath); autoload -Uz compinit; \\
compinit -u -D; bindkey '^I' complete-word; print REA''DY"
zpty -r shell said '*READY*'
zpty -w -n shell "lvskeeper $1"$'\\t'
zpty -r shell said "*$2*"
print -r -- "$said"
zpty -d shell
"""


@pytest.mark.integration
@needs("zsh")
@pytest.mark.parametrize(
    ("typed", "offered"),
    [("", "convert"), ("check --format=", "github"), ("check --off LK01", "LK0116"),
     ("check conf/fir", "conf/first.conf"), ("convert --", "--force")],
)  # fmt: skip
def test_zsh_offers_the_same(typed: str, offered: str) -> None:
    # It waits until the shell has shown what is offered.
    run("zsh", "-f", "-c", ZSH_SESSION, "zsh", typed, offered)


@pytest.mark.parametrize(
    "command",
    [["schema"], ["convert", "first.conf"], ["check", "--elsewhere", "first.conf"]],
)
def test_a_full_disk_is_no_bug(command: list[str], tmp_path: Path) -> None:
    # Under sudo the checkout is not root's, and its group may write
    shutil.copyfile(ROOT / "conf/first.conf", tmp_path / "first.conf")
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [sys.executable, "-m", "lvskeeper", *command],
            stdout=full, stderr=subprocess.PIPE, text=True, check=False, cwd=tmp_path,
        )  # fmt: skip
    assert done.returncode == ExitStatus.KERNEL
    assert done.stderr == f"lvskeeper {command[0]}: No space left on device\n"
