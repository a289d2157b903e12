"""Programs that Debian lacks, from conda-forge."""

import contextlib
import shutil
import subprocess


@contextlib.contextmanager
def installed(prefix, *packages):
    """Yield the folder with the programs of *packages*."""
    subprocess.run(
        ["micromamba", "create", "-qy", "--prefix", prefix, "--override-channels",
         "--channel", "conda-forge", *packages],
        check=True,
    )  # fmt: skip
    try:
        yield prefix / "bin"
    finally:
        shutil.rmtree(prefix)
