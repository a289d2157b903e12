"""Programs of the system in the script host: their input, their output, their limits."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
from support.daemon.own_user import NOBODY, as_nobody
from support.harness.process_state import alive
from support.paths import ROOT
from support.waiting import LIMIT, until

from lvskeeper.daemon.scripts import host_client
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.capabilities import NAMES

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]


@pytest_asyncio.fixture
async def runner() -> AsyncIterator[ScriptRunner]:
    made = ScriptRunner(kill_delay=0.3)
    yield made
    await made.close()


def sh(text: str) -> Script:
    return Script(("/bin/sh", "-c", text))


async def test_input_may_be_longer_than_a_packet(runner: ScriptRunner) -> None:
    data = ('table "x" {\n\té\\\x01' * 60_000).encode()
    status, _, written = await runner.run_program(["/usr/bin/wc", "-c"], data, 30)
    assert (status, int(written)) == (0, len(data))


async def test_a_program_that_fails_hangs_or_is_not_there(runner: ScriptRunner) -> None:
    argv = ["/bin/sh", "-c", "cat >&2; exit 3"]
    assert await runner.run_program(argv, b"refused\n", 30) == (3, b"", "refused")
    with pytest.raises(TimeoutError):
        await runner.run_program(["/bin/sleep", "60"], b"", 0.1)
    with pytest.raises(OperatorError, match="cannot run /no/where: no such file or directory"):
        await runner.run_program(["/no/where"], b"", 30)


@pytest.mark.integration
@pytest.mark.root
async def test_a_script_of_another_user_can_open_its_output(runner: ScriptRunner) -> None:
    script = sh("set -e; cat /dev/stdin; echo out >/dev/stdout; echo error >/dev/stderr")
    result = await runner.run(Script(script.argv, "nobody"), None, text="in ")
    assert (result.code, result.output) == (0, "in out\nerror")


@pytest.mark.integration
@pytest.mark.steady_clock(off=True)
async def test_much_output_is_read_beside_endless_output(runner: ScriptRunner) -> None:
    stop = asyncio.Event()
    endless = asyncio.create_task(runner.run(sh("yes"), None, stop=stop))
    # A read of 64 KiB after each pause would need longer than the limit.
    result = await runner.run(sh("head -c 500M /dev/zero; echo end"), LIMIT)
    stop.set()
    await endless
    assert (result.code, result.output[-3:]) == (0, "end")


async def test_a_script_gets_the_library_path_of_the_daemon(
    runner: ScriptRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("IFS", "LD_LIBRARY_PATH", "LD_PRELOAD", "WEB_PORT"):
        monkeypatch.setenv(name, ":")
    script = Script(("printenv", "IFS", "LD_LIBRARY_PATH", "LD_PRELOAD", "WEB_PORT"))
    assert (await runner.run(script, None)).output.split() == [":"] * 4


async def test_the_host_does_not_load_what_only_tls_needs(runner: ScriptRunner) -> None:
    found = await runner.run(sh("grep -c libssl /proc/$PPID/maps"), 30)
    assert found.output == "0"


async def test_what_a_script_leaves_in_the_background_is_killed_if_it_must_run_alone(
    runner: ScriptRunner,
) -> None:
    result = await runner.run(
        sh("sleep 1000 >/dev/null 2>&1 & echo $!"), 30, options=RunOptions(alone=True)
    )
    await until(lambda: not alive(int(result.output)))


async def test_a_host_that_does_not_answer_is_replaced(
    runner: ScriptRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_client, "ANSWER_TIMEOUT", 0.5)
    first = await runner.run(sh("echo $PPID"), 30)
    os.kill(int(first.output), signal.SIGSTOP)
    second = await runner.run(sh("echo $PPID"), 30)
    assert (second.code, second.error) == (0, "")
    assert second.output != first.output


async def test_a_close_ends_what_runs_and_starts_no_other_host(
    runner: ScriptRunner, tmp_path: Path
) -> None:
    began = tmp_path / "began"
    running = asyncio.create_task(runner.run(sh(f"touch {began}; exec sleep 1000"), None))
    await until(began.exists)
    await runner.close()
    result = await running
    assert (result.code, result.host) == (None, True)
    late = await runner.run(sh("exit 0"), 30)
    assert (late.code, late.host) == (None, True)


PROGRAM = """
import asyncio, json, sys
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script

async def main():
    runner = ScriptRunner()
    for argv, user, options in json.loads(sys.argv[1]):
        end = await runner.run(Script(tuple(argv), user), 60, options=RunOptions(**options))
        print(json.dumps([end.code, end.error, end.output]))
    await runner.close()

asyncio.run(main())
"""
"""Runs each of its scripts, and prints how it ended."""


@pytest.fixture
def folder() -> Iterator[Path]:
    """Return a folder that all users can read."""
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


async def in_service(
    folder: Path, *runs: tuple[list[str], str, dict[str, bool]]
) -> list[list[Any]]:
    """Run scripts of a daemon with the user and capabilities of the packaged service."""
    command = [*as_nobody(folder), sys.executable, "-c", PROGRAM, json.dumps(runs)]
    done = await asyncio.to_thread(
        subprocess.run, command, capture_output=True, text=True, check=False, cwd=ROOT
    )
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def mask(*names: str) -> int:
    return sum(1 << NAMES.index(name) for name in names)


@pytest.mark.integration
@pytest.mark.root
async def test_a_script_has_the_capabilities_that_its_purpose_needs(folder: Path) -> None:
    look = ["/bin/grep", "CapEff", "/proc/self/status"]
    weak = folder / "weak"
    weak.write_text("#!/bin/sh\ngrep CapEff /proc/self/status\n")
    weak.chmod(0o757)
    ends = await in_service(
        folder,
        (look, "", {"trusted": True}), (look, "", {"examines": True}), (look, "", {}),
        ([str(weak)], "", {"examines": True}), (["/bin/sh", str(weak)], "", {"examines": True}),
    )  # fmt: skip
    assert [int(output.split()[1], 16) for _, _, output in ends] == [
        mask("NET_ADMIN", "NET_RAW", "SYS_NICE", "IPC_LOCK", "KILL"), mask("NET_RAW", "KILL"),
        0, 0, 0,
    ]  # fmt: skip


@pytest.mark.integration
@pytest.mark.root
async def test_common_tracking_scripts_see_processes_of_other_users(folder: Path) -> None:
    program = folder / "lvsk-web"
    program.symlink_to("/bin/sleep")
    file = folder / "check.sh"
    web = await asyncio.create_subprocess_exec(program, "600")
    file.write_text(f"#!/bin/sh\nkill -0 {web.pid}\n")
    file.chmod(0o755)
    examines = {"examines": True}
    try:
        ends = await in_service(
            folder,
            (["killall", "-0", "lvsk-web"], "", examines), ([str(file)], "", examines),
            (["pidof", "lvsk-web"], "", examines),
            (["killall", "-0", "lvsk-web"], "root", examines),
            (["killall", "-0", "lvsk-gone"], "root", examines),
        )  # fmt: skip
    finally:
        web.kill()
        await web.wait()
    assert [code for code, _, _ in ends] == [0, 0, 0, 0, 1], ends


@pytest.mark.integration
@pytest.mark.root
async def test_only_root_may_be_replaced_by_the_user_of_the_service(folder: Path) -> None:
    who = ["id", "-u"]
    root, somebody = await in_service(folder, (who, "root", {}), (who, "daemon", {}))
    assert root == [0, "", str(NOBODY)]
    assert somebody == [None, "operation not permitted", ""]
