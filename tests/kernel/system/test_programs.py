"""Programs started by the C library: their files, their signals and their ends."""

import asyncio
import os
import signal
from pathlib import Path

import pytest
from support.waiting import until

from lvskeeper.kernel.system.programs import run_program, start_program

ENVIRONMENT = {"PATH": "/usr/bin:/bin", "GREETING": "hello"}


async def sh(text: str, data: bytes = b"", patience: float = 30) -> tuple[int, bytes, bytes]:
    return await run_program(["/bin/sh", "-c", text], ENVIRONMENT, data, patience)


@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_input_output_and_errors_of_any_length() -> None:
    data = os.urandom(3 << 20)
    assert await sh("cat; echo $GREETING >&2; exit 3", data) == (3, data, b"hello\n")


@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_a_program_has_no_ignored_signals_and_no_other_files(tmp_path: Path) -> None:
    with (tmp_path / "open").open("wb"):
        _, output, _ = await sh("grep SigIgn /proc/self/status; exec ls -l /proc/self/fd")
    ignored, *files = output.splitlines()
    assert not int(ignored.split()[1], 16) & (1 << signal.SIGPIPE - 1 | 1 << signal.SIGXFSZ - 1)
    assert not [file for file in files if str(tmp_path).encode() in file]


@pytest.mark.asyncio
@pytest.mark.steady_clock
async def test_what_is_not_there_or_killed_says_so() -> None:
    with pytest.raises(FileNotFoundError):
        await run_program(["/no/where"], {}, b"", 5)
    assert (await sh("kill -USR1 $$"))[0] == -signal.SIGUSR1


@pytest.mark.asyncio
@pytest.mark.steady_clock
@pytest.mark.parametrize("cancelled", [True, False])
async def test_a_program_that_is_no_longer_awaited_is_killed(
    tmp_path: Path, *, cancelled: bool
) -> None:
    own = tmp_path / "pid"
    task = asyncio.create_task(
        sh(
            f"echo $$ > {own}.new; mv {own}.new {own}; exec sleep 1000",
            patience=60 if cancelled else 2,
        )
    )
    await until(own.exists)
    if cancelled:
        task.cancel()
    with pytest.raises(asyncio.CancelledError if cancelled else TimeoutError):
        await task
    with pytest.raises(ProcessLookupError):
        os.kill(int(own.read_text()), 0)


def test_a_session_of_its_own() -> None:
    reader, writer = os.pipe()
    with Path(os.devnull).open("rb") as nothing:
        files = (nothing.fileno(), writer, writer)
        argv = ["/bin/sh", "-c", "cut -d' ' -f1,6 /proc/$$/stat"]
        process = start_program(argv, ENVIRONMENT, files, session=True)
    os.close(writer)
    assert os.waitpid(process, 0)[1] == 0
    with os.fdopen(reader, "rb") as output:
        assert output.read().split() == [b"%d" % process] * 2
