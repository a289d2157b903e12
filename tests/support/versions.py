"""The commits of the releases that tests run. A new release changes only ``LAST_RELEASE``."""

import subprocess
from typing import Final

from support.paths import ROOT

LAST_RELEASE: Final = "ab71d668"
"""Upgrades begin with it, mixed pairs have it as the peer, and the benchmark's limits use it."""
BEFORE_INTRODUCTIONS: Final = "ab71d668"
"""It guesses the health of a new master, and forgets a failed service if its peer falls silent."""
BEFORE_DOUBTS: Final = "ab71d668"
"""Its backup accepts the offer of an impaired master although its own check is about to fail."""
BEFORE_RESOURCE_TURNS: Final = "7a7f0a41"
"""Its directors take no turns with failing resources, and their answers have fewer fields."""
BEFORE_ONE_ORDER: Final = "87cca85e"
"""It has its own rules for who is master, and faults that the simulators must find."""
BEFORE_KEPT_LIBRARIES: Final = "28ba09f5"
"""Its daemon imports from files that an upgrade replaces, and its package tests no file."""
BEFORE_BPF_UNIT: Final = "1cb8859e"
"""It has no unit that loads eBPF programs, and stores no orders in the state directory."""


def unpack(commit, folder, *paths):
    """Write the *paths* of *commit* into *folder*."""
    packed = subprocess.check_output(["git", "-C", ROOT, "archive", commit, *paths])
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
