"""Files that hold secrets, and folders that cannot be read."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from support.daemon.own_user import as_nobody
from support.paths import ROOT

from lvskeeper.kernel.system.config_files import LocalFiles


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize(
    ("mode", "group", "exposed"),
    [
        (0o600, 1000, False),
        (0o640, 1000, True),
        (0o640, 998, False),  # as the package has it: root and the service
        (0o640, 100, True),
        (0o660, 998, True),
        (0o644, 0, True),
    ],
)
def test_who_may_read_a_secret(tmp_path: Path, mode: int, group: int, *, exposed: bool) -> None:
    path = tmp_path / "a.conf"
    path.touch()
    os.chown(path, 0, group)
    path.chmod(mode)
    assert LocalFiles().exposed(str(path)) is exposed
    assert not LocalFiles(copies=True).exposed(str(path))


SEARCH = """
import json, sys
from lvskeeper.kernel.system.config_files import LocalFiles
for pattern in sys.argv[1:]:
    try:
        print(json.dumps(LocalFiles().glob(pattern)))
    except OSError as error:
        print(json.dumps(error.strerror))
"""
"""Prints for each pattern the files that it matches, or why these are not known."""


@pytest.mark.integration
@pytest.mark.root
def test_a_folder_that_cannot_be_read_is_an_error() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for mode in (0o755, 0o700, 0o744, 0o711):  # the service is among the others
            inner = folder / f"{mode:o}/inner"
            inner.mkdir(parents=True)
            (inner / "a.conf").touch()
            (inner.parent / "b.conf").touch()
            inner.parent.chmod(mode)
        patterns = ["755/*", "755/none*", "none/*", "700/*", "700/inner/*", "744/*", "711/*",
                    "711/inner/*", "{755,700}/*.conf"]  # fmt: skip
        command = [*as_nobody(folder), sys.executable, "-c", SEARCH]
        done = subprocess.run(
            [*command, *(f"{folder}/{one}" for one in patterns)],
            check=True, capture_output=True, text=True, cwd=ROOT,
        )  # fmt: skip
    found = [json.loads(line) for line in done.stdout.replace(f"{folder}/", "").splitlines()]
    refused = "no permission to read {}/"
    assert found == [
        ["755/b.conf"], [], [], refused.format(700), refused.format(700), refused.format(744),
        refused.format(711), ["711/inner/a.conf"], refused.format(700),
    ]  # fmt: skip


def test_a_link_to_a_missing_file_is_not_passed_over(tmp_path: Path) -> None:
    (tmp_path / "a.conf").symlink_to("missing")
    (tmp_path / "b").mkdir()
    assert LocalFiles().glob(f"{tmp_path}/*") == [f"{tmp_path}/a.conf"]
