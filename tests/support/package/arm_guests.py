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
    purposes: tuple[str, ...] = root_image.PURPOSES
    """Which packages of packaging/apt.txt it has."""


GUESTS: Final = {
    "arm64": Guest(Debian("bookworm", "arm64"), "bookworm", "arm64"),
    # Pages of 16 KiB, as on a Raspberry Pi 5
    "arm64-16k": Guest(Debian("bookworm", "arm64"), "trixie", "arm64-16k"),
    # 32-bit programs on a 64-bit kernel, as the 32-bit Raspberry Pi OS on a Pi 4
    "armhf": Guest(Debian("sid", "armhf"), "bookworm", "arm64"),
    "armhf-builder": Guest(Debian("sid", "armhf"), "bookworm", "arm64", ("build", "all")),
}


def run(guest: Guest, command: Sequence[str]) -> int:
    """Run *command* in the checkout, as root; return its exit status."""
    kernel = Debian(guest.kernel_release, "arm64").kernel(guest.kernel_flavour)
    with tempfile.TemporaryDirectory(prefix="lvskeeper-arm-", dir="/var/tmp") as folder:
        system = _system(guest)
        subprocess.run([sys.executable, "-m", "compileall", "-q", ROOT / "lvskeeper"], check=True)
        root_image.write_with_system(image := Path(folder, "root.img"), system, kernel)
        machine = ("--kernel", kernel, "--root-image", image, "--timeout", str(TIMEOUT))
        lab = [sys.executable, "-m", "lvskeeper.lab", "run", *machine, "--", *command]
        return subprocess.run(lab, cwd=ROOT, check=False).returncode


def _system(guest: Guest) -> Path:
    """Return a folder with the guest's programs. It is made again when its recipe changes."""
    debian, packages = guest.programs, root_image.packages_for(guest.purposes)
    name = f"system-{debian}-{guest.purposes[0]}"
    if debian.architecture == "armhf":
        packages += arm_python.ARMHF_PACKAGES
    files = arm_debian.__file__, arm_python.__file__, arm_python.CONSTRAINTS
    recipe = (
        packages,
        arm_python.requirements(),
        sys.prefix,
        *map(Path.read_text, map(Path, files)),
    )
    system = CACHE / f"{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    with locked(name):
        if not system.exists():
            for old in CACHE.glob(f"{name}-*"):
                shutil.rmtree(old)
            draft = CACHE / f"{name}-new"
            debian.unpack_system(packages, draft)
            arm_python.make_environment(debian, draft)
            # The guest cannot keep its bytecode, and would take minutes to make it
            standard = arm_python.prefix_of(debian) / "lib" / arm_python.NAME
            folders = (f"{draft}{folder}" for folder in (standard, sys.prefix))
            words = ("-m", "compileall", "-q", "-s", draft, "-p", "/", *folders)
            subprocess.run([sys.executable, *words], check=True)
            draft.rename(system)
    return system


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in GUESTS:
        sys.exit(f"{__doc__}\nThe guests are {', '.join(GUESTS)}.")
    sys.exit(run(GUESTS[sys.argv[1]], sys.argv[2:]))
