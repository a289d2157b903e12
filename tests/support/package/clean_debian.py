"""The smallest Debian in a folder, with only what the README names.

It uses only the standard library, because CI runs it before anything else is installed.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import IO, Final

from support.paths import ROOT

MIRROR: Final = "http://deb.debian.org/debian"
PATH: Final = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PYTHON: Final = Path(sys.executable).resolve()
PYTHON_HOME: Final = PYTHON.parents[1]
CLONE: Final = "root/lvskeeper"
CERTIFICATES: Final = "usr/local/share/ca-certificates"
"""Of a proxy, through which the machine may get its packages."""
AUTHORITIES: Final = "/etc/ssl/certs/ca-certificates.crt"
PROXIES: Final = ("http_proxy", "https_proxy", "no_proxy")
ENTER: Final = """
set -e
root=$1
shift
mount --make-rprivate /
mount --bind "$root" "$root"
for one in dev proc sys; do mount --rbind "/$one" "$root/$one"; done
mount -t tmpfs tmpfs "$root/run"
cd "$root"
pivot_root . .
umount -l .
exec "$@"
"""


def bootstrap(release: str, root: Path) -> None:
    """Install the smallest Debian in *root*, similar to the image debian:RELEASE-slim."""
    # Without this option, dpkg waits for the disk after each package
    options = root / "etc/dpkg/dpkg.cfg.d/unsafe-io"
    options.parent.mkdir(parents=True)
    options.write_text("force-unsafe-io\n")
    command = ["debootstrap", "--variant=minbase", release, root, MIRROR]
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
    assert done.returncode == 0, f"debootstrap failed:\n{done.stdout[-2000:]}"
    # Debian's installer and container engines write this file; no package has it.
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n::1 localhost\n")


def enter(root: Path, *argv: str, log: IO[str] | None = None) -> int:
    """Run a command with the host's devices, processes and network; return its exit status."""
    command = ["unshare", "--mount", "sh", "-c", ENTER, "enter", root, *argv]
    environment = {"PATH": PATH, "HOME": "/root", "LANG": "C.UTF-8", "PIP_CERT": AUTHORITIES}
    environment |= {name: os.environ[name] for name in PROXIES if name in os.environ}
    return subprocess.run(
        command, check=False, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment
    ).returncode


def give_python(root: Path) -> None:
    """Put this machine's Python on the PATH of *root*, as a user who has installed it there."""
    assert Path("/usr") != PYTHON_HOME, (
        "Debian 12 and 13 cannot run this system's Python: name one of uv or conda-forge in PYTHON"
    )
    copy = root / PYTHON_HOME.relative_to("/")
    shutil.copytree(PYTHON_HOME, copy, symlinks=True, dirs_exist_ok=True)
    if not (link := root / "usr/local/bin" / PYTHON.name).exists():
        link.symlink_to(PYTHON)


def clone_into(root: Path) -> Path:
    """Install git and make, and clone the current commit; return the clone."""
    if (own := Path("/", CERTIFICATES)).is_dir():
        shutil.copytree(own, root / CERTIFICATES, dirs_exist_ok=True)
    script = """
        ! command -v update-ca-certificates || update-ca-certificates
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends git make
    """
    status = enter(root, "sh", "-ec", f"({script}) >/dev/null")
    assert status == 0, "git and make could not be installed"
    subprocess.run(["git", "clone", "--quiet", "--no-local", ROOT, root / CLONE], check=True)
    return root / CLONE
