"""The commits of the releases that tests run. A new release changes only ``LAST_RELEASE``."""

import subprocess
from typing import Final

from support.paths import ROOT

LAST_RELEASE: Final = "6a7ab1d3"
"""Upgrades begin with it, mixed pairs have it as the peer, and the benchmark's limits use it."""
BEFORE_KEPT_LIBRARIES: Final = "28ba09f5"
"""Its daemon imports from files that an upgrade replaces, and its package tests no file."""
BEFORE_BPF_UNIT: Final = "1cb8859e"
"""It has no unit that loads eBPF programs, and stores no orders in the state directory."""


def unpack(commit, folder, *paths):
    """Write the *paths* of *commit* into *folder*."""
    packed = subprocess.check_output(["git", "-C", ROOT, "archive", commit, *paths])
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
