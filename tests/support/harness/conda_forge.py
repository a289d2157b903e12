"""Programs that Debian lacks, from conda-forge."""

import contextlib
import shutil
import subprocess


def install(prefix, *words):
    """Install into the folder *prefix*; *words* are packages, and options of micromamba."""
    subprocess.run(
        ["micromamba", "create", "-qy", "--prefix", prefix, "--override-channels",
         "--channel", "conda-forge", *words],
        check=True,
    )  # fmt: skip


@contextlib.contextmanager
def installed(prefix, *packages):
    """Yield the folder with the programs of *packages*."""
    install(prefix, *packages)
    try:
        yield prefix / "bin"
    finally:
        shutil.rmtree(prefix)
