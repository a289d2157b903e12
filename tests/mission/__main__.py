"""Judges the README's file on a director with 1 GB and the kernel's own defaults.

    PYTHONPATH=tests python -m mission [COMMIT]

It boots its own VM, with the kernel that LVSKEEPER_KERNEL names. With COMMIT, it judges that
release with its own README. It prints a line for each kind of client; one fault exits with 1.
"""

import compileall
import sys
import tempfile
from pathlib import Path

from mission.clients import judge
from support.paths import ROOT, TESTS
from support.versions import unpack
from tools import root_image

from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

INSIDE = "--inside"


def boot(commit):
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
        return run_where_ipvs_is([*words, INSIDE, str(tree)], machine)


if __name__ == "__main__":
    if sys.argv[1:2] == [INSIDE]:
        sys.exit(judge(Path(sys.argv[2])))
    sys.exit(boot(sys.argv[1] if sys.argv[1:] else ""))
