"""When the director looks at its eBPF programs again."""

import asyncio
from types import SimpleNamespace

import pytest
from support.daemon.lone_component import director_for
from support.networks.fullnat_net import empty_namespace

from lvskeeper.daemon.director.programs import attached_programs
from lvskeeper.daemon.director.programs.attached_programs import ROUTES_INTERVAL, AttachedPrograms
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.program_set import ProgramSet

pytestmark = [pytest.mark.integration, pytest.mark.root]


@pytest.mark.parametrize(("slow", "looks"), [("load", 2), ("look", 1)])
def test_only_a_slow_look_delays_the_next_one(slow, looks, tmp_path, monkeypatch):
    clock, steps = SimpleNamespace(now=0.0), []
    monkeypatch.setattr(
        attached_programs,
        "time",
        SimpleNamespace(monotonic=lambda: clock.now, thread_time=lambda: clock.now),
    )

    def step(name):
        steps.append(name)
        clock.now += 2 if name == slow else 0

    class Programs(ProgramSet):
        OBJECT = TOA

        def __init__(self, _run_dir):
            step("load")

    class Feature(AttachedPrograms):
        PROGRAMS = Programs

        def _find_devices(self, _servers):
            step("look")
            return frozenset()

    async def look_twice():
        feature = Feature(director_for(steps.append, tmp_path))
        await feature._attach(lambda _: None, frozenset())
        clock.now += ROUTES_INTERVAL
        await feature.check_devices()

    with empty_namespace():
        asyncio.run(look_twice())
    assert sorted(steps) == ["load"] + ["look"] * looks
