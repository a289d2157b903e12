"""keepalived's command line is read as getopt_long reads it."""

import re
import shutil
import subprocess

import pytest

from lvskeeper.cli.as_keepalived.options import OPTIONS, STRAY, parse, usage
from lvskeeper.cli.main import build_parser, main
from lvskeeper.errors import OperatorError


@pytest.mark.parametrize(
    ("line", "given"),
    [
        ("-nlf a", {"dont-fork": "", "log-console": "", "use-file": "a"}),
        ("-fa=b -p -n", {"use-file": "a=b", "pid": "-n"}),
        ("--use=a --use-file b --", {"use-file": "b"}),
        ("-tlog --log-file=x", {"config-test": "log", "log-file": "x"}),
        ("-t -f a", {"config-test": "", "use-file": "a"}),
        ("-t log - -n", {"config-test": "", "dont-fork": "", STRAY: "log -"}),
        ("a -- -n", {STRAY: "a -n"}),
        ("--all --vrrp --check", {"all": "", "vrrp": "", "check": ""}),
    ],
)
def test_reads(line, given):
    assert parse(line.split()) == given


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("-nz", "unknown option -z"),
        ("--dont", "ambiguous option --dont"),
        ("--vrrp=1", "--vrrp takes no value"),
        ("-n -f", "-f needs a value"),
    ],
)
def test_refuses(line, message):
    with pytest.raises(OperatorError, match=message):
        parse(line.split())


@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("keepalived"), reason="keepalived is not installed")
def test_has_each_option_of_keepalived():
    def options(text):
        return set(re.findall(r"^  (?:-\w,|   ) --[\w-]+", text, re.MULTILINE))

    theirs = subprocess.run(["keepalived", "-h"], capture_output=True, text=True, check=False)
    assert len(options(theirs.stderr)) > 20
    assert options(theirs.stderr) <= options(usage())


def test_run_has_the_options_that_it_is_passed():
    words = [f"--{name}{'=x' * bool(one.value)}" for name, one in OPTIONS.items() if one.passed]
    for word in words:
        assert not build_parser("run").parse_known_args(["run", word])[1]


def test_all_does_not_allow_an_empty_file(capsys):
    assert not build_parser("run").parse_args(["run", "--all"]).allow_empty
    with pytest.raises(SystemExit):
        main(["reload", "--all"])
    assert "unknown arguments: --all" in capsys.readouterr().err
