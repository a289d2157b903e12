"""A setting for the process that the kernel refuses."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.observe.problem_cases import after

from lvskeeper.daemon.router import scheduling
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.system.scheduling import Refused
from lvskeeper.observe.status.notes import note_lines

pytestmark = pytest.mark.integration


def test_a_refused_priority_is_a_note_until_a_reload_succeeds(monkeypatch):
    # The real call would change the priority of pytest.
    answers = iter([(Refused("nice -10", "Permission denied"),), ()])
    monkeypatch.setattr(scheduling, "set_scheduling", lambda **_: next(answers))
    snapshot, events = after(), []

    async def play():
        component = scheduling.Scheduling(Shared(events.append, print, Path("/run")))
        for count in (1, 0):
            await component.prepare(RouterSpec())
            assert not list(component.problems())
            notes = note_lines(replace(snapshot, router=component.describe(snapshot.router)))
            assert sum("without nice -10 (Permission denied)" in it for it in notes) == count

    asyncio.run(play())
    assert [event.NAME for event in events] == ["scheduling_failed"]
