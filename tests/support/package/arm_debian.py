"""Debian's packages for another processor, unpacked without running any of their programs.

apt gets package lists of its own, so this machine's dpkg knows nothing of them.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from support.package.build_lock import locked
from support.package.clean_debian import MIRROR
from support.paths import ROOT

CACHE: Final = ROOT / ".cache/arm"
KEYRING: Final = "/usr/share/keyrings/debian-archive-keyring.gpg"
MERGED: Final = ("bin", "sbin", "lib")
FILES: Final = {
    "etc/hosts": "127.0.0.1 localhost\n::1 localhost\n",
    "etc/machine-id": "0123456789abcdef0123456789abcdef\n",
}
COPIES: Final = {
    "etc/passwd": "usr/share/base-passwd/passwd.master",
    "etc/group": "usr/share/base-passwd/group.master",
    "etc/nsswitch.conf": "usr/share/libc-bin/nsswitch.conf",
}
LINKS: Final = {"usr/bin/awk": "mawk", "var/run": "/run"}
"""The scripts of the packages would make these files, copies and links."""


@dataclass(frozen=True)
class Debian:
    release: str
    architecture: str

    def __str__(self) -> str:
        return f"{self.release}-{self.architecture}"

    def apt(self, program: str, *words: str) -> str:
        """Return the output of apt-get or apt-cache for this system."""
        folder = CACHE / f"apt-{self}"
        options = {
            "APT::Architecture": self.architecture, "APT::Architectures::": self.architecture,
            "APT::Sandbox::User": "root", "APT::Update::Error-Mode": "any",
            "Acquire::Languages": "none", "Acquire::Retries": "2",
            "Dir::Cache": folder, "Dir::State": folder, "Dir::State::status": os.devnull,
            "Dir::Etc::SourceList": folder / "sources.list", "Dir::Etc::SourceParts": os.devnull,
            "Dir::Etc::PreferencesParts": os.devnull,
        }  # fmt: skip
        with locked(folder.name):
            for name in ("lists", "archives"):
                (folder / name / "partial").mkdir(parents=True, exist_ok=True)
            source = f"deb [signed-by={KEYRING}] {MIRROR} {self.release} main\n"
            (folder / "sources.list").write_text(source)
            settings = (f"-o{name}={value}" for name, value in options.items())
            return subprocess.check_output([program, "-qq", *settings, *words], text=True)

    def install(self, option: str, packages: Iterable[str]) -> None:
        """Run `apt-get install` with an *option* that keeps it from installing."""
        self.apt("apt-get", "update")
        self.apt("apt-get", "install", option, "--yes", "--no-install-recommends", *packages)

    def unpack_system(self, packages: Iterable[str], root: Path) -> None:
        """Make *root* a system that has *packages*, and can run their programs."""
        archives = CACHE / f"apt-{self}/archives"
        with locked(f"archives-{self}"):
            self.install("--download-only", ["?essential", "mawk", *packages])
            _extract(list(archives.glob("*.deb")), root)
        for name, text in FILES.items():
            (root / name).write_text(text)
        for name, source in COPIES.items():
            shutil.copy(root / source, root / name)
        for name, target in LINKS.items():
            if (root / name).is_dir() and not (root / name).is_symlink():
                shutil.rmtree(root / name)
            (root / name).unlink(missing_ok=True)
            (root / name).symlink_to(target)
        (root / "mnt").mkdir(exist_ok=True)

    def kernel(self, flavour: str) -> Path:
        """Return the image of the kernel linux-image-*flavour*, beside its modules and busybox."""
        root = CACHE / f"kernel-{self.release}-{flavour}"
        with locked(root.name):
            if not root.exists():
                self._fetch_kernel(flavour, draft := root.with_name(f"{root.name}.new"))
                draft.rename(root)
        (image,) = root.glob("boot/vmlinuz-*")
        return image

    def _fetch_kernel(self, flavour: str, root: Path) -> None:
        shutil.rmtree(root, ignore_errors=True)
        root.mkdir(parents=True)
        self.apt("apt-get", "update")
        needs = self.apt("apt-cache", "depends", f"linux-image-{flavour}").split()
        name = next(word for word in needs[1:] if word.startswith("linux-image-"))
        # Without its dependencies, which only build an initramfs
        with contextlib.chdir(root):
            self.apt("apt-get", "download", name, "busybox-static")
        _extract(list(root.glob("*.deb")), root)
        subprocess.run(["/sbin/depmod", "-b", root, name.removeprefix("linux-image-")], check=True)


def _extract(packages: Sequence[Path], root: Path) -> None:
    """Unpack the files *packages* into *root*, and remove them."""
    for name in MERGED:
        (root / "usr" / name).mkdir(parents=True, exist_ok=True)
        (root / name).symlink_to(f"usr/{name}")
    script = 'for file; do dpkg-deb --fsys-tarfile "$file" | tar -x --keep-directory-symlink; done'
    subprocess.run(["bash", "-eo", "pipefail", "-c", script, "-", *packages], cwd=root, check=True)
    for package in packages:
        package.unlink()
