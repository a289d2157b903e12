"""Who may write to the runtime directory and its pid file."""

import asyncio
import os
from pathlib import Path

import pytest

from lvskeeper.daemon.runtime.runtime_dir import take_run_dir, write_pid_file
from lvskeeper.errors import ExitStatus, OperatorError

pytestmark = pytest.mark.integration


def mode(path: Path) -> int:
    return path.stat().st_mode & 0o777


def test_no_other_user_may_write_what_it_makes(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        asyncio.run(take_run_dir(tmp_path / "a" / "run")).close()
        write_pid_file(tmp_path / "own.pid")
    finally:
        os.umask(before)
    assert mode(tmp_path / "a") == mode(tmp_path / "a" / "run") == 0o755
    assert mode(tmp_path / "a" / "run" / "lvskeeper.pid") == mode(tmp_path / "own.pid") == 0o644


@pytest.mark.root
def test_a_directory_of_another_user_that_all_may_write_is_refused(tmp_path: Path) -> None:
    run_dir = tmp_path / "run"
    run_dir.mkdir()
    os.chown(run_dir, 12345, 12345)
    run_dir.chmod(0o777)
    with pytest.raises(OperatorError, match="belongs to uid 12345") as refused:
        asyncio.run(take_run_dir(run_dir))
    assert refused.value.status is ExitStatus.PERMISSION
    assert list(run_dir.iterdir()) == []
    run_dir.chmod(0o755)
    asyncio.run(take_run_dir(run_dir)).close()
