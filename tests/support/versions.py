"""The commits of the releases that tests run. A new release changes only ``LAST_RELEASE``."""

import subprocess
from typing import Final

from support.paths import ROOT

LAST_RELEASE: Final = "6a7ab1d3"
"""Upgrades begin with it, mixed pairs have it as the peer, and the benchmark's limits use it."""


def unpack(commit, folder, *paths):
    """Write the *paths* of *commit* into *folder*."""
    packed = subprocess.check_output(["git", "-C", ROOT, "archive", commit, *paths])
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)


def released_first_configuration():
    """Return the first file of the last release, which its users have when they upgrade."""
    shown = ["git", "-C", ROOT, "show", f"{LAST_RELEASE}:conf/first.conf"]
    return subprocess.check_output(shown, text=True)
