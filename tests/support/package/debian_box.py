"""A small Debian of its own, from debootstrap, that systemd boots in namespaces of its own."""

import contextlib
import platform
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Final, Self

from support.package.build_lock import locked
from support.package.clean_debian import bootstrap, enter
from support.package.container import Container
from support.paths import ROOT

PACKAGES: Final = (
    "ca-certificates", "dbus", "iputils-ping", "logrotate", "psmisc", "systemd", "systemd-sysv",
)  # fmt: skip


def host_release() -> str:
    """Return the release that packages built here are for; Debian 12 where this is no Debian."""
    system = platform.freedesktop_os_release()
    return system["VERSION_CODENAME"] if system["ID"] == "debian" else "bookworm"


def base(release: str) -> Path:
    """Return a tar file of the smallest Debian, similar to the image debian:RELEASE-slim."""
    file = ROOT / f".cache/base-{release}.tar"
    with locked(file.name):
        if not file.exists():
            with tempfile.TemporaryDirectory(prefix="lvskeeper-base-") as folder:
                made = Path(folder) / "made"
                bootstrap(release, made)
                _pack(made, file)
    return file


def _pack(root: Path, file: Path) -> None:
    file.parent.mkdir(exist_ok=True)
    draft = file.with_suffix(".new")
    subprocess.run(["tar", "-cpf", draft, "-C", root, "."], check=True)
    draft.replace(file)


class Machine(Container):
    """A context manager that leaves nothing behind; :meth:`boot` boots it."""

    def __init__(self, release: str = "") -> None:
        """Choose the release, by default that of :func:`host_release`."""
        self._release = release or host_release()
        self._folder = Path(tempfile.mkdtemp(prefix="lvskeeper-debian-", dir="/var/tmp"))
        super().__init__(self._folder / "root", self._folder.name)

    def __enter__(self) -> Self:
        self.root.mkdir()
        cache = ROOT / f".cache/chroot-{self._release}.tar"
        with locked(cache.name):
            if not cache.exists():
                self._unpack(base(self._release))
                self.install(*PACKAGES)
                self.chroot("apt-get", "clean")
                _pack(self.root, cache)
                return self
        self._unpack(cache)
        return self

    def _unpack(self, file: Path) -> None:
        subprocess.run(["tar", "-xpf", file, "-C", self.root], check=True)
        shutil.copy("/etc/resolv.conf", self.root / "etc/resolv.conf")
        # Nothing is started before systemd runs
        guard = self.root / "usr/sbin/policy-rc.d"
        guard.write_text("#!/bin/sh\nexit 101\n")
        guard.chmod(0o755)

    def __exit__(self, *_: object) -> None:
        self.halt()
        shutil.rmtree(self._folder)

    @contextlib.contextmanager
    def copy(self) -> Iterator[Machine]:
        """Yield a machine that begins with the present files of this one."""
        other = Machine(self._release)
        subprocess.run(["cp", "-a", self.root, other.root], check=True)
        with contextlib.ExitStack() as stack:
            stack.push(other)
            yield other

    def chroot(
        self, *argv: str, check: bool = True, **environment: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in it without booting it."""
        return self._run(["chroot", str(self.root), *argv], check, environment)

    def install(self, *packages: str) -> None:
        """Install Debian packages, or files of some, with what they depend on and nothing more."""
        self.chroot("apt-get", "update", "-qq")
        self.chroot(
            "apt-get", "install", "-y", "-qq", "--no-install-recommends", *packages,
            DEBIAN_FRONTEND="noninteractive",
        )  # fmt: skip

    def enter(self, *argv: str, log: IO[str]) -> int:
        """Run a command with the host's devices, processes and network; return its exit status."""
        return enter(self.root, *argv, log=log)
