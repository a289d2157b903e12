"""Reloads of a daemon that is master: what changed changes in place, and the rest does not move."""

import time
from functools import partial
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.decisions import recording
from support.vrrp.lan import OWN, PROMPT, wait_until
from support.vrrp.two_hosts import DEVICE

from lvskeeper.core.vrrp.states import Cause

pytestmark = [pytest.mark.integration, pytest.mark.root]

OTHER: Final = "192.0.2.106"


def _start(it: Site) -> None:
    it.daemon.start()
    it.wait("MASTER")
    it.wait_for_holders(OWN)


def broken_file(folder: Path) -> None:
    """It changes nothing; the report has the place, and the router goes on."""
    with site(folder, instance()) as it:

        def received(since: float) -> bool:
            return len(it.priorities(since=since)) > 5

        _start(it)
        for text in (instance().replace("priority 100", "priority"), "vrrp_instance one {\n"):
            it.daemon.file.write_text(PROMPT + text)
            now, since = time.time(), it.daemon.reload()
            refused = it.daemon.wait_for("reload_refused", since=since)
            assert refused.fields["first"], refused
            wait_until(partial(received, now), "no adverts")
            assert set(it.priorities(since=now)) == {100}
            assert VIP in it.addresses()
            assert not it.daemon.events("vrrp_state_changed", "vips_held", since=since)
        assert f"{it.daemon.file}:" in str(it.daemon.events("configuration_error"))


def values_change_in_place(folder: Path) -> None:
    """Priority, VIPs, routes and name are others, without a transition or a pause."""
    with site(folder, instance()) as it:
        _start(it)
        now = time.time()
        since = it.reload(instance("uno", priority=150, vips=(VIP, OTHER)))
        it.wait_for_holders(OWN, vip=OTHER)
        wait_until(lambda: 150 in it.priorities(since=now), "the priority stays")
        wait_until(lambda: bool(it.announcements(since=now, vip=OTHER)), "not announced")
        assert VIP in it.addresses()
        since_second = it.reload(instance("uno", priority=150, vips=(OTHER,)))
        it.wait_for_holders(vip=VIP)
        assert OTHER in it.addresses()
        assert it.daemon.events("vrrp_state_changed", "vip_lost", since=since) == []
        it.daemon.wait_for("vips_held", since=since_second)
        (held,) = it.daemon.events("vips_held", since=since_second)
        assert held.fields["instance"] == "uno"
        assert 0 not in it.priorities(since=now)
        it.let_run(0, OWN)
        # After each reload the next advert is due at once
        first, second = recording(it.daemon)
        for segment in (first, second):
            (state,) = segment.start.instances
            assert state.spec.name == "uno"
            assert state.deadline <= segment.start.at


def instances_come_and_go(folder: Path) -> None:
    """A removed instance resigns and runs its notify_deleted; the other one does not notice."""
    trace = folder / "deleted"
    two = instance(
        "two", f'notify_deleted "/bin/touch {trace}"', 'notify_stop "/bin/false"',
        vrid=6, vips=(OTHER,),
    )  # fmt: skip
    with site(folder, instance() + two) as it:
        _start(it)
        it.wait("MASTER", name="two")
        it.wait_for_holders(OWN, vip=OTHER)
        now = time.time()
        since = it.reload(instance())
        it.wait("INIT", name="two", since=since)
        it.wait_for_holders(vip=OTHER)
        wait_until(trace.exists, "notify_deleted did not run")
        assert it.priorities(since=now, vrid=6)[-1] == 0
        assert it.daemon.events("vrrp_state_changed", since=since, instance="one") == []
        since = it.reload(instance() + two)
        it.wait("MASTER", name="two", since=since)
        it.wait_for_holders(OWN, vip=OTHER)
        assert it.daemon.events("vrrp_state_changed", since=since, instance="one") == []
        assert set(it.addresses()) >= {VIP, OTHER}, DEVICE


def addresses_move_to_a_new_instance(folder: Path) -> None:
    """It does not wait for the silence of other masters: clients would wait, too."""
    with site(folder, instance()) as it:
        _start(it)
        for text in (
            instance(vrid=6, interval=2.0),
            instance("two", vrid=7, interval=2.0, vips=(OTHER,)) + instance(interval=2.0),
        ):
            since = it.reload(text)
            assert it.wait("MASTER", since=since).fields["cause"] == Cause.START.value
            it.wait_for_holders(OWN)
            for name in ("vips_released", "vips_held"):
                it.daemon.wait_for(name, since=since)
            # The recording after the reload begins with a take-over that is already due
            start = recording(it.daemon)[-1].start
            (state,) = [one for one in start.instances if one.spec.name == "one"]
            assert state.deadline <= start.at


STORIES: Final[tuple[Story, ...]] = (
    broken_file, values_change_in_place, instances_come_and_go, addresses_move_to_a_new_instance,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
