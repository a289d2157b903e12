"""conf/ansible passes ansible-lint, which comes from PyPI because Debian's is years older."""

import os
import shutil
import subprocess
import sys

import pytest
from support.package.debian_vm import TEST_SECONDS
from support.paths import ROOT

pytestmark = [pytest.mark.package, pytest.mark.first_namespaces, pytest.mark.timeout(TEST_SECONDS)]

LINTER = "ansible-lint==26.11.1"


def test_the_playbooks_pass_ansible_lint(tmp_path):
    programs = tmp_path / "venv/bin"
    subprocess.run([sys.executable, "-m", "venv", programs.parent], check=True)
    subprocess.run([programs / "pip", "install", "--quiet", LINTER], check=True)
    subprocess.run(
        [programs / "ansible-lint", "--offline", "--strict", "--profile=production"],
        cwd=shutil.copytree(ROOT / "conf/ansible", tmp_path / "ansible"),
        env={"PATH": f"{programs}:{os.defpath}", "HOME": str(tmp_path), "LC_ALL": "C.UTF-8"},
        stdin=subprocess.DEVNULL,
        check=True,
    )
