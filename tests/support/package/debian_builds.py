"""Debian packages of lvskeeper, of any commit and for any release, built once."""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from support.package.build_lock import CHECKOUT, locked
from support.package.clean_debian import clone_into, give_python
from support.package.debian_box import Machine, host_release
from support.paths import ROOT

CACHE: Final = ROOT / ".cache/service"


def package_of_checkout() -> Path:
    """Return what packaging/deb.sh builds from the present files, also uncommitted ones."""
    names = _git("-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    state = hashlib.sha256(_git("-C", ROOT, "rev-parse", "HEAD").encode())
    for name in names.split("\0"):
        if (ROOT / name).is_file():
            state.update(f"{name} {(ROOT / name).stat().st_mtime_ns}".encode())
    folder = CACHE / f"checkout-{state.hexdigest()[:12]}"
    with locked(CHECKOUT):
        if not folder.exists():
            subprocess.run([ROOT / "packaging/deb.sh"], check=True)
            # A copy, because the next build removes the packages in dist/
            (draft := folder.with_suffix(".new")).mkdir(parents=True, exist_ok=True)
            for file in ROOT.glob("dist/lvskeeper*.deb"):
                shutil.copy(file, draft)
            draft.rename(folder)
    (package,) = folder.glob("lvskeeper_*.deb")
    return package


def package_of(commit: str, release: str) -> Path:
    """Return what ``make package`` builds from *commit* in *release*."""
    commit = _git("-C", ROOT, "rev-parse", "--short=12", f"{commit}^{{commit}}")
    file = CACHE / f"lvskeeper-{release}-{commit}.deb"
    with locked(file.name):
        return file if file.exists() else _build(commit, release, file)


def _build(commit: str, release: str, file: Path) -> Path:
    CACHE.mkdir(parents=True, exist_ok=True)
    log = file.with_suffix(".log")
    with log.open("w") as output:
        if release == host_release() and platform.freedesktop_os_release()["ID"] == "debian":
            with tempfile.TemporaryDirectory(prefix="lvskeeper-build-") as clone:
                _git("clone", "--quiet", ROOT, clone)
                _git("-C", clone, "checkout", "--quiet", commit)
                command = ["make", "-C", clone, "package"]
                # Each commit chooses its Python as it does for users: 1.0.0 takes the system's.
                plain = {name: value for name, value in os.environ.items() if name != "PYTHON"}
                plain["PATH"] = f"{Path(sys.executable).parent}:{plain['PATH']}"
                subprocess.run(command, check=False, stdout=output, stderr=output, env=plain)
                return _keep(Path(clone), file, log)
        with Machine(release) as machine:
            inner = clone_into(machine.root)
            give_python(machine.root)
            _git("-C", inner, "checkout", "--quiet", commit)
            machine.enter("make", "-C", "/root/lvskeeper", "package", log=output)
            return _keep(inner, file, log)


def drop_in_of(package: Path) -> Path:
    """Return the package lvskeeper-keepalived that was built together with *package*."""
    if package.parent == CACHE:
        return package.with_name(f"keepalived-{package.name}")
    (found,) = package.parent.glob("lvskeeper-keepalived_*.deb")
    return found


def _keep(clone: Path, file: Path, log: Path) -> Path:
    built = list(clone.glob("dist/lvskeeper_*.deb"))
    assert built, f"`make package` failed: see {log}"
    for drop_in in clone.glob("dist/lvskeeper-keepalived_*.deb"):
        shutil.copy(drop_in, drop_in_of(file))
    return Path(shutil.copy(built[0], file.with_suffix(".new"))).replace(file)


def _git(*words: str | Path) -> str:
    done = subprocess.run(["git", *words], check=True, stdout=subprocess.PIPE, text=True)
    return done.stdout.strip()


def upgraded(package: Path, folder: Path) -> Path:
    """Return the same package with a higher version, in *folder*."""
    tree, made = folder / package.stem, folder / package.name
    subprocess.run(["dpkg-deb", "-R", package, tree], check=True)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^(Version: .*)$", r"\1+next", control.read_text()))
    for file in tree.glob("usr/lib/lvskeeper/python/lvskeeper/VERSION"):
        file.write_text(f"{file.read_text()}+next")
    subprocess.run(["dpkg-deb", "--root-owner-group", "-Znone", "-b", tree, made], check=True)
    return made
