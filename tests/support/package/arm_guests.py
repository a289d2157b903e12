"""``python -m support.package.arm_guests GUEST COMMAND...`` runs a command on an emulated ARM.

The guest is the laboratory's VM with a root image: a Debian of that processor, and the checkout.
"""

import hashlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from support.package import arm_debian, arm_python
from support.package.arm_debian import CACHE, Debian
from support.package.build_lock import locked
from support.paths import ROOT
from tools import root_image

TIMEOUT: Final = 3600


@dataclass(frozen=True)
class Guest:
    programs: Debian
    kernel_release: str
    kernel_flavour: str


GUESTS: Final = {
    "arm64": Guest(Debian("bookworm", "arm64"), "bookworm", "arm64"),
    # Pages of 16 KiB, as on a Raspberry Pi 5
    "arm64-16k": Guest(Debian("bookworm", "arm64"), "trixie", "arm64-16k"),
    # 32-bit programs on a 64-bit kernel, as the 32-bit Raspberry Pi OS on a Pi 4
    "armhf": Guest(Debian("trixie", "armhf"), "bookworm", "arm64"),
}


def run(guest: Guest, command: Sequence[str]) -> int:
    """Run *command* in the checkout, as root; return its exit status."""
    kernel = Debian(guest.kernel_release, "arm64").kernel(guest.kernel_flavour)
    with tempfile.TemporaryDirectory(prefix="lvskeeper-arm-", dir="/var/tmp") as folder:
        with arm_python.native_python(guest.programs.python) as python:
            system = _system(guest.programs, python)
            subprocess.run([python, "-m", "compileall", "-q", ROOT / "lvskeeper"], check=True)
        root_image.write_with_system(image := Path(folder, "root.img"), system, kernel)
        machine = ("--kernel", kernel, "--root-image", image, "--timeout", str(TIMEOUT))
        lab = [sys.executable, "-m", "lvskeeper.lab", "run", *machine, "--", *command]
        return subprocess.run(lab, cwd=ROOT, check=False).returncode


def _system(debian: Debian, python: Path) -> Path:
    """Return a folder with the guest's programs. It is made again when its recipe changes."""
    packages = root_image.packages_for(root_image.PURPOSES)
    if debian.architecture == "armhf":
        packages += arm_python.COMPILER_NEEDS
    files = arm_debian.__file__, arm_python.__file__, arm_python.CONSTRAINTS
    recipe = (
        packages,
        arm_python.requirements(),
        sys.prefix,
        *map(Path.read_text, map(Path, files)),
    )
    system = CACHE / f"system-{debian}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    with locked(f"system-{debian}"):
        if not system.exists():
            for old in CACHE.glob(f"system-{debian}-*"):
                shutil.rmtree(old)
            draft = CACHE / f"system-{debian}-new"
            debian.unpack_system(packages, draft)
            arm_python.make_environment(debian, draft)
            # The guest cannot keep its bytecode, and would take minutes to make it
            folders = draft / f"usr/lib/python{debian.python}", draft / sys.prefix.lstrip("/")
            words = ("-m", "compileall", "-q", "-s", draft, "-p", "/", *folders)
            subprocess.run([python, *words], check=True)
            draft.rename(system)
    return system


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in GUESTS:
        sys.exit(f"{__doc__}\nThe guests are {', '.join(GUESTS)}.")
    sys.exit(run(GUESTS[sys.argv[1]], sys.argv[2:]))
