"""``make releases``: the README's commands from a fresh clone in clean Debian machines.

``python -m releases trixie test`` runs one of them in one release. It clones the current commit.
"""

import sys
import time
from typing import Final

from support.debian_box import Machine
from support.debian_builds import clone_into
from support.paths import ROOT

RELEASES: Final = ("bookworm", "trixie")
TARGETS: Final = ("test", "demo", "package-test", "bench")
LOGS: Final = ROOT / ".cache/releases"


def run(machine: Machine, release: str, target: str) -> bool:
    """Run a target of make, report how it ended, and return whether it passed."""
    file, started = LOGS / f"{release}-{target}.log", time.monotonic()
    with file.open("w") as log:
        status = machine.enter("env", "-C", "/root/lvskeeper", "make", target, log=log)
    last = (file.read_text().splitlines() or [""])[-1]
    print(f"{release} {target}: {'FAILED' if status else 'ok'}, "
          f"{(time.monotonic() - started) / 60:.0f} min, {file.relative_to(ROOT)}: {last}",
          flush=True)  # fmt: skip
    return status == 0


def main() -> int:
    """Run all targets in each release; return the exit status."""
    words = set(sys.argv[1:])
    if unknown := words.difference(RELEASES, TARGETS):
        print(f"releases: not in {RELEASES} or {TARGETS}: {unknown}", file=sys.stderr)
        return 2
    LOGS.mkdir(parents=True, exist_ok=True)
    passed = []
    for release in [one for one in RELEASES if one in words] or RELEASES:
        with Machine(release) as machine:
            clone_into(machine)
            targets = [one for one in TARGETS if one in words] or TARGETS
            passed += [run(machine, release, target) for target in targets]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
