"""When the director looks at its eBPF programs again."""

import asyncio
from types import SimpleNamespace

import pytest
from support.fullnat_net import empty_namespace

from lvskeeper.daemon.director.programs import attached_programs
from lvskeeper.daemon.director.programs.attached_programs import ROUTES_INTERVAL, AttachedPrograms
from lvskeeper.kernel.bpf.fast_path import HOOK
from lvskeeper.observe.events.programs import FastPathUnavailable

pytestmark = pytest.mark.root


@pytest.mark.parametrize(("slow", "looks"), [("load", 2), ("look", 1)])
def test_only_a_slow_look_delays_the_next_one(slow, looks, tmp_path, monkeypatch):
    clock, steps = SimpleNamespace(now=0.0), []
    monkeypatch.setattr(attached_programs, "time", SimpleNamespace(monotonic=lambda: clock.now))

    def step(name):
        steps.append(name)
        clock.now += 2 if name == slow else 0

    def load():
        step("load")
        return SimpleNamespace(filters=tuple)

    async def find_devices(_servers):
        step("look")
        return frozenset()

    async def look_twice():
        programs = AttachedPrograms(
            HOOK, tmp_path / "marker", load, steps.append, FastPathUnavailable,
            find_devices=find_devices,
        )  # fmt: skip
        await programs.want(lambda _: None, frozenset())
        clock.now += ROUTES_INTERVAL
        await programs.look()

    with empty_namespace():
        asyncio.run(look_twice())
    assert steps == ["load"] + ["look"] * looks
