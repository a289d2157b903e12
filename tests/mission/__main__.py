"""Judges the README's file on a director with 1 GB and the kernel's own defaults.

    PYTHONPATH=tests python -m mission [--cookies] [COMMIT]

It boots its own VM, with the kernel that LVSKEEPER_KERNEL names. With COMMIT, it judges that
release with its own README. It prints a line for each kind of client; one fault exits with 1.
With --cookies, the file gets `syn_proxy`, a second director and floods.
"""

import argparse
import compileall
import sys
import tempfile
from pathlib import Path

from mission import clients, cookies
from support.paths import ROOT, TESTS
from support.versions import unpack
from tools import root_image

from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is


def boot(commit, options):
    (ROOT / ".cache").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / ".cache") as folder:
        tree, image = ROOT, Path(folder, "root.img")
        if commit:
            (tree := Path(folder, "release")).mkdir()
            unpack(commit, tree, "lvskeeper", "README.md")
        for sources in (tree / "lvskeeper", ROOT / "lvskeeper", TESTS / "mission"):
            compileall.compile_dir(sources, quiet=1)
        root_image.write(image, ("all", "test"), also=[tree] if commit else [])
        words = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-u", "-m", "mission"]
        machine = Machine(memory_mib=1024, root_image=image, timeout=1500)
        return run_where_ipvs_is([*words, *options, f"--inside={tree}"], machine)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("commit", nargs="?")
    parser.add_argument("--cookies", action="store_true")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.inside:
        sys.exit((cookies if given.cookies else clients).judge(given.inside))
    sys.exit(boot(given.commit, ["--cookies"] * given.cookies))
