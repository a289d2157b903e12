"""Folders of the repository that tests read."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
TESTS = ROOT / "tests"
GOLDEN = TESTS / "golden"
PUBLIC_FILES = ROOT.parent / "shared/cases"
"""Some tests read these if they exist."""
