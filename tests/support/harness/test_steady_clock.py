"""The clock of timed tests: what moves it, and what does not."""

import asyncio
import subprocess
import sys
import time

import pytest
from support.harness.steady_clock import loop_delays, real_time
from support.waiting import LIMIT

from lvskeeper.kernel.system.older_kernels import time_since_boot
from lvskeeper.probes import engine

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

SPAN = 0.3
"""Seconds of each wait in these tests."""


@pytest.mark.integration
async def test_a_wait_is_skipped_also_for_modules_that_import_the_clock_by_name(monkeypatch):
    monkeypatch.setattr("support.harness.steady_clock.LEAP", LIMIT)
    began, real_began = engine.monotonic(), real_time()
    await asyncio.sleep(LIMIT)
    assert engine.monotonic() - began == pytest.approx(LIMIT, abs=SPAN)
    assert real_time() - real_began < LIMIT


@pytest.mark.integration
@pytest.mark.steady_clock(skip=False)
async def test_a_wait_can_take_its_real_time():
    began = real_time()
    await asyncio.sleep(SPAN)
    assert real_time() - began > 0.9 * SPAN


@pytest.mark.integration
async def test_a_stall_does_not_move_it_but_shows_as_a_delay_of_the_loop():
    began = time.monotonic()
    async with loop_delays() as delays:
        subprocess.run(["sleep", str(SPAN)], check=True)  # noqa: ASYNC221 - this is the stall
    assert time.monotonic() - began < SPAN / 2 < delays[-1]


async def test_no_limit_passes_while_a_child_or_a_thread_sleeps_for_less():
    async with asyncio.timeout(3 * SPAN):
        await asyncio.to_thread(time.sleep, SPAN)
        child = await asyncio.create_subprocess_exec("sleep", str(SPAN))
        await child.wait()


async def test_a_limit_passes_while_a_child_computes():
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", "while True: pass")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(child.wait(), SPAN)
    child.kill()
    await child.wait()


async def test_a_stall_does_not_look_like_a_suspended_machine():
    suspended = time_since_boot() - time.monotonic()
    subprocess.run(["sleep", str(SPAN)], check=True)  # noqa: ASYNC221 - this is the stall
    assert time_since_boot() - time.monotonic() == pytest.approx(suspended, abs=SPAN / 10)
