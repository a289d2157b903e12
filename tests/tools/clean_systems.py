"""Runs targets of make as a newcomer does: in a clean Debian, from a clone of the current commit.

``python3.15 -m tools.clean_systems trixie test`` runs one target in one release, as root. Without a
release it takes each, and without a target it runs all. Only this machine's kernel and this
Python get in.
"""

import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from support.package.clean_debian import CLONE, bootstrap, clone_into, enter, give_python
from support.paths import PUBLIC_FILES, ROOT

RELEASES: Final = ("bookworm", "trixie")
IN_A_VM: Final = ".venv/bin/python -m lvskeeper.lab run --memory 8000 -- env PYTHONPATH=tests"
COMMANDS: Final = {
    "demo": "make demo",
    "test": "make test",
    "claims": "make ready-test && tests/tools/test.sh claims",
    "integration": "make integration",
    "packages": "make release PART=packages,upgrades,installed,pair,examples",
    "bench": "make bench",
    # Most users have a kernel with ip_vs. After its installations, `make test` does the same there
    # as here, and would take hours in emulation.
    "with-ipvs": f"make ready-test && {IN_A_VM} .venv/bin/python -m support.kernel.users_machine"
    " make demo ready-test",
}
ALL: Final = [target for target in COMMANDS if target != "claims"]
"""The target `test` includes `claims`."""
OF_THE_README: Final = ("demo", "test", "claims")
"""They run without the public files."""


def run(release: str, targets: Sequence[str]) -> Iterator[tuple[bool, str]]:
    """Run *targets* in one new machine; yield whether each has passed, and a line about it."""
    with tempfile.TemporaryDirectory(prefix="lvskeeper-debian-", dir="/var/tmp") as folder:
        root = Path(folder, "root")
        print(f"== installing a clean Debian {release}", flush=True)
        bootstrap(release, root)
        give_python(root)
        public = clone_into(root).parent / PUBLIC_FILES.relative_to(ROOT.parent)
        for target in targets:
            if target not in OF_THE_README and PUBLIC_FILES.is_dir() and not public.exists():
                shutil.copytree(PUBLIC_FILES, public)
            print(f"\n== {release}: {target}", flush=True)
            began = time.monotonic()
            status = enter(root, "env", "-C", f"/{CLONE}", "CI=true", "sh", "-c", COMMANDS[target])
            minutes, seconds = divmod(round(time.monotonic() - began), 60)
            result = "FAILED" if status else "ok"
            yield status == 0, f"{release} {target}: {result} after {minutes} min {seconds} s"


def main() -> int:
    """Run the targets in each release; return the exit status."""
    words = set(sys.argv[1:])
    if unknown := words.difference(RELEASES, COMMANDS):
        known = ", ".join((*RELEASES, *COMMANDS))
        print(f"clean_systems: {', '.join(sorted(unknown))}: use {known}", file=sys.stderr)
        return 2
    releases = [release for release in RELEASES if release in words] or RELEASES
    targets = [target for target in COMMANDS if target in words] or ALL
    results = [result for release in releases for result in run(release, targets)]
    print("\n== in clean machines", *(line for _, line in results), sep="\n")
    return 0 if all(passed for passed, _ in results) else 1


if __name__ == "__main__":
    sys.exit(main())
