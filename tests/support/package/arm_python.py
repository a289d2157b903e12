"""The checkout's virtual environment for another processor, made without running its Python."""

import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
from pathlib import Path
from typing import Final

from support.harness import conda_forge
from support.package.arm_debian import Debian
from support.paths import ROOT

VERSION: Final = sysconfig.get_python_version()
NAME: Final = f"python{VERSION}"
CONSTRAINTS: Final = ROOT / "packaging/constraints.txt"
TEST_TOOLS: Final = (
    "h11", "hypothesis", "pytest", "pytest-asyncio", "pytest-timeout", "scapy",
)  # fmt: skip
MACHINES: Final = {"arm64": "aarch64", "armhf": "armv7l"}
NEWEST_C_LIBRARY: Final = {"bookworm": 36, "trixie": 41, "sid": 43}
"""The minor version of glibc, which limits the wheels."""
WITHOUT_ARMHF_WHEEL: Final = ("msgspec", "pyyaml")
ARMHF_PACKAGES: Final = (NAME, "libc6-dev", f"lib{NAME}-dev", "util-linux-extra")
"""conda-forge has no Python for armhf, but Debian unstable has.

The headers are for msgspec. The last package has pivot_root there.
"""


def pip(*words: str | Path) -> None:
    subprocess.run([sys.executable, "-m", "pip", "--quiet", *words], check=True)


def install_wheels(debian: Debian, target: Path, *words: str | Path) -> None:
    """Run `pip install` for the Python of *debian*, with the pinned versions."""
    machine = MACHINES[debian.architecture]
    tags = ["2014", *(f"_2_{minor}" for minor in range(17, NEWEST_C_LIBRARY[debian.release] + 1))]
    pip(
        "install", "--no-compile", "--only-binary=:all:", "--python-version", VERSION,
        *(f"--platform=manylinux{tag}_{machine}" for tag in tags),
        "--root-user-action=ignore", "--constraint", CONSTRAINTS, "--target", target, *words,
    )  # fmt: skip


def requirements() -> list[str]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    return [*project["dependencies"], *TEST_TOOLS]


def prefix_of(debian: Debian) -> Path:
    """Return where the guest has its Python."""
    return Path("/usr" if debian.architecture == "armhf" else "/opt/python")


def make_environment(debian: Debian, system: Path) -> None:
    """Give *system* a Python, and a virtual environment at the same path as the running one."""
    prefix = prefix_of(debian)
    home = system / sys.prefix.lstrip("/")
    packages = home / f"lib/{NAME}/site-packages"
    if debian.architecture == "armhf":
        others = [name for name in requirements() if not name.startswith(WITHOUT_ARMHF_WHEEL)]
        install_wheels(debian, packages, *others)
        # Only their Python files are of use, and PyYAML works with these alone
        install_wheels(Debian(debian.release, "arm64"), packages, *WITHOUT_ARMHF_WHEEL)
        for library in packages.rglob("*aarch64*.so"):
            library.unlink()
        _compile_msgspec(system, packages / "msgspec/_core.so")
    else:
        options = ("--platform", "linux-aarch64", "--relocate-prefix", prefix, "--no-pyc")
        conda_forge.install(system / prefix.relative_to("/"), *options, f"python={VERSION}")
        install_wheels(debian, packages, *requirements())
    own = Path(sysconfig.get_path("purelib"))
    subprocess.run(["cp", "-r", *own.glob("*lvskeeper*"), packages], check=True)
    (home / "bin").mkdir()
    for name in ("python", "python3", NAME):
        (home / "bin" / name).symlink_to(prefix / "bin" / NAME)
    shutil.copy(Path(sys.prefix, "bin/lvskeeper"), home / "bin")
    (home / "pyvenv.cfg").write_text(f"home = {prefix}/bin\ninclude-system-site-packages = false\n")


def _compile_msgspec(system: Path, target: Path) -> None:
    libraries = system / "usr/lib/arm-linux-gnueabihf"
    with tempfile.TemporaryDirectory() as folder:
        pip(
            "download",
            "--no-deps",
            "--no-binary=msgspec",
            "-c",
            CONSTRAINTS,
            "-d",
            folder,
            "msgspec",
        )
        (archive,) = Path(folder).iterdir()
        subprocess.run(["tar", "-xf", archive, "-C", folder], check=True)
        command = [
            "clang", "--target=armv7-linux-gnueabihf", f"--sysroot={system}", "-fuse-ld=lld",
            f"-I{system}/usr/include/{NAME}", "-O1", "-w", "-fPIC", "-shared",
            "-nostdlib", *Path(folder).rglob("_core.c"), "-o", target,
            *(libraries / name for name in ("libgcc_s.so.1", "libc.so.6", "libm.so.6")),
        ]  # fmt: skip
        subprocess.run(command, check=True)
