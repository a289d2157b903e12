"""Scripts find under the name keepalived what they find under keepalived.

LVSKEEPER_COMMANDS sets the number of commands, and LVSKEEPER_SEED the first file.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.keepalived.program import keepalived_version
from support.paths import ROOT

from lvskeeper.config.keywords.table import COMMANDS
from lvskeeper.daemon.scripts.child import with_system_folders
from versus_keepalived.script_commands.files import File

KEEPALIVED = shutil.which("keepalived")
LVSKEEPER = Path(sys.executable).with_name("lvskeeper")
SIZE = 50
COUNT = int(os.environ.get("LVSKEEPER_COMMANDS", "0"))
FIRST_SEED = int(os.environ.get("LVSKEEPER_SEED", "0"))
STATUS = ("Umask", "Uid", "Gid", "SigBlk", "SigIgn", "CapEff", "CapAmb", "NoNewPrivs")

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.cold,
    pytest.mark.skipif(KEEPALIVED is None, reason="keepalived is not installed"),
    # 2.3 splits commands by other rules, and itself refuses many of these
    pytest.mark.skipif(keepalived_version() > (2, 2, 7), reason="needs keepalived 2.2.7"),
]


def findings(program, *words):
    alone = ["unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
    done = subprocess.run(
        [*alone, sys.executable, "-m", "versus_keepalived.script_commands", program,
         *map(str, words)],
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT / "tests")},
        capture_output=True, text=True, check=False, cwd="/",
    )  # fmt: skip
    assert done.returncode == 0, f"{program}: {done.stderr}"
    return {name: readable(facts) for name, facts in json.loads(done.stdout).items()}


def readable(facts):
    status = dict(re.findall(r"^(\w+):[ \t]*(.*)$", facts.pop("status"), re.MULTILINE))
    variables = facts.pop("environ").split("\0")[:-1]
    return facts | {name: status[name] for name in STATUS} | {
        "arguments": facts["arguments"].split("\0")[:-1],
        "descriptors": re.sub(r"pipe:\[\d+\]", "pipe", facts["descriptors"]),
        "groups": {*status["Groups"].split(), status["Gid"].split()[0]},
        # glibc's posix_spawn ignores signals 32 and 33, which only glibc itself can use
        "SigIgn": int(status["SigIgn"], 16) & ~(3 << 31),
        "environment": dict(variable.split("=", 1) for variable in variables),
    }  # fmt: skip


def with_differences(facts, own, keyword):
    """Return keepalived's *facts* with each difference, and the rows of the manual for them."""
    facts, environment = dict(facts), dict(facts["environment"])
    environment["PATH"] = with_system_folders(environment["PATH"])
    del environment["INVOCATION_ID"]
    described = {k: v for k, v in own["environment"].items() if k.startswith("LVSKEEPER_")}
    changes = {
        "the environment": {"environment": environment | described},
        "standard output and error": {"descriptors": "0=/dev/null 1=pipe 2=pipe"},
        "the session": {"own session": "1"},
        "the nice value, and a negative OOM score": {"nice": "0"},
    }
    if keyword.endswith("fifo_script"):
        changes["the reader of a FIFO ends"] = {"its child lives on and writes": False}
    for change in changes.values():
        facts |= change
    return facts, changes.keys()


def seeds(first, count):
    return range(first, first + count)


def compare(seed, size, kind):
    file = File(seed, size, lvs=kind == "lvs")
    with ThreadPoolExecutor() as pool:
        runs = [pool.submit(findings, one, seed, size, kind) for one in (KEEPALIVED, LVSKEEPER)]
    theirs, own = (run.result() for run in runs)
    manual = (ROOT / "docs/reference/keepalived.md").read_text()
    for name, line in file.lines.items():
        expected, rows = with_differences(theirs[name], own[name], line.split()[0])
        assert theirs[name]["arguments"][0] == name
        assert own[name] == expected, line
        assert [row for row in rows if f"\n| {row} |" not in manual] == []


def test_the_files_have_each_keyword_of_keepalived():
    files = File(0, 0, lvs=False), File(0, 0, lvs=True)
    used = {line.split()[0] for file in files for line in file.lines.values()}
    assert used == {name for name, keyword in COMMANDS.items() if "K" in keyword.origin}


@pytest.mark.parametrize("seed", seeds(FIRST_SEED, max(3, COUNT * 7 // 10 // SIZE)))
def test_scripts_of_vrrp(seed):
    compare(seed, SIZE, "vrrp")


@pytest.mark.ipvs
@pytest.mark.parametrize("seed", seeds(FIRST_SEED + 100, max(1, COUNT * 3 // 10 // SIZE)))
def test_scripts_of_virtual_servers(seed):
    compare(seed, SIZE if COUNT else 0, "lvs")
