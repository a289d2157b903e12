"""An address moves to another instance, and the directors are reloaded one after the other."""

import contextlib
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.daemon.commands import output
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, PROMPT, THEIRS, wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

MOVING, THIRD = "192.0.2.106", "192.0.2.107"
INTERVAL: Final = 0.3
TAKE_OVER: Final = 6 * INTERVAL
"""Seconds in which a backup would have taken over."""


def one(*vips: str, priority: int = 100, vrid: int = 5) -> str:
    return instance(
        f"i{vrid}", "nopreempt", vips=vips, priority=priority, vrid=vrid, interval=INTERVAL
    )


def reload(daemon: Daemon, text: str) -> None:
    daemon.file.write_text(PROMPT + text)
    daemon.wait_for("reload_applied", since=daemon.reload())


def holders(it: Site) -> list[str]:
    it.let_run(TAKE_OVER)
    return it.lan.holders(parse_address(MOVING))


@contextlib.contextmanager
def running(folder: Path, here: str, there: str) -> Iterator[Site]:
    with site(folder, here, there) as it:
        it.daemon.start()
        it.wait("MASTER", name="i5")
        it.peer.start()
        it.peer.wait_for("vrrp_master_learned", instance="i5")
        yield it


def to_a_new_instance(folder: Path, *, backup_first: bool = True) -> None:
    """The address never leaves the master, although the backup has the higher address."""
    before, after = one(VIP, MOVING), one(VIP) + one(MOVING, vrid=6)
    with running(folder, before, before) as it:
        (folder / "new.conf").write_text(PROMPT + after)
        plan = output(it.daemon, "plan", "--against", it.daemon.file, folder / "new.conf")
        assert f"address {MOVING}/32 dev eth0 moves from i5 to i6" in plan
        assert "interrupts" not in plan
        watch = it.lan.own.popen(["ip", "monitor", "address"], stdout=subprocess.PIPE)
        for daemon in (it.peer, it.daemon) if backup_first else (it.daemon, it.peer):
            reload(daemon, after)
            assert holders(it) == [OWN]
        it.wait("MASTER", name="i6")
        watch.terminate()
        assert "Deleted" not in watch.communicate()[0]
        assert it.peer.events("vips_held") == []


def to_a_new_instance_master_first(folder: Path) -> None:
    to_a_new_instance(folder, backup_first=False)


def to_another_vrid(folder: Path) -> None:
    """The backup waits for an instance that it no longer has, until that one's master is gone."""
    with running(folder, one(MOVING), one(MOVING)) as it:
        reload(it.peer, one(MOVING, vrid=6))
        assert holders(it) == [OWN]
        explained = output(it.peer, "explain", "instance", "i6")
        assert f"it waits for {MOVING}" in explained
        assert it.daemon.stop() == 0
        it.wait_for_holders(THEIRS, vip=MOVING)


def to_an_instance_of_the_peer(folder: Path, *, peer_first: bool = True) -> None:
    """It moves once, at the second reload, and never is on both directors or on none."""
    after = one(VIP) + one(THIRD, MOVING, vrid=6)
    before = one(VIP, MOVING) + one(THIRD, vrid=6)
    with running(folder, one(VIP, MOVING), before) as it:
        it.wait("MASTER", name="i6", who=THEIRS)
        reload(it.daemon, before)
        it.daemon.wait_for("vrrp_master_learned", instance="i6")
        first, second = (it.peer, it.daemon) if peer_first else (it.daemon, it.peer)
        reload(first, after)
        assert holders(it) == [OWN]
        first.wait_for("vip_moving")
        now = time.time()
        reload(second, after)
        it.wait_for_holders(THEIRS, vip=MOVING)
        wait_until(lambda: bool(it.announcements(since=now, vip=MOVING, host=THEIRS)), "silent")


def to_an_instance_of_the_peer_master_first(folder: Path) -> None:
    to_an_instance_of_the_peer(folder, peer_first=False)


STORIES: Final[tuple[Story, ...]] = (
    to_a_new_instance, to_a_new_instance_master_first, to_another_vrid, to_an_instance_of_the_peer,
    to_an_instance_of_the_peer_master_first,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
