"""A master dies: its peer receives a resignation before the addresses go, and need not wait."""

import os
import signal
import time
from pathlib import Path
from typing import Final

import pytest
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, Site, instance, site
from support.vrrp.lan import OWN, THEIRS
from support.waiting import LIMIT, wait_until

from lvskeeper.core.vrrp.wire.packet import ChecksumKind, summed
from lvskeeper.core.vrrp.wire.validate import Received

pytestmark = [pytest.mark.integration, pytest.mark.root]

INTERVAL: Final = 2.0
"""Seconds; long enough to distinguish silence from a resignation on a busy machine."""
HMAC: Final = ("auth_hmac {", f"  key 1 hex:{'a' * 64}", "}")


def _both(*more: str, **values: int) -> tuple[str, str]:
    return (
        instance("one", *more, priority=200, interval=INTERVAL, **values),
        instance("one", *more, priority=100, interval=INTERVAL, **values),
    )


def _start_both(it: Site) -> None:
    it.daemon.start()
    it.peer.start()
    it.wait("MASTER")
    it.peer.wait_for("vrrp_master_learned", master="192.0.2.1")
    it.wait_for_holders(OWN)


def _see_resignation(it: Site, since: float, now: float) -> None:
    """See that the peer takes over for a resignation that was sent before the VIP went."""
    it.peer.wait_for("vrrp_peer_resigned", since=since, peer="192.0.2.1", obeyed=True)
    took = it.wait("MASTER", who=THEIRS, since=since)
    assert took.fields["cause"] == "the master resigned"
    it.wait_for_holders(THEIRS)
    (resigned,) = (
        frame.at
        for frame in it.lan.wire.settled()
        if frame.host == OWN and frame.at >= now and _priority(frame.what) == 0
    )
    gone = [one.at for one in it.daemon.events("vips_released", since=since)]
    assert all(resigned < at for at in gone)


def _priority(what: object) -> int | None:
    message = getattr(what, "message", None)
    return message.priority if message else None


def _router_killed(folder: Path, *more: str) -> None:
    with site(folder, *_both(*more)) as it:
        _start_both(it)
        since, now = time.monotonic(), time.time()
        os.kill(it.daemon.role("router"), signal.SIGKILL)
        it.daemon.wait_for("vips_released", since=since, instance="earlier run")
        _see_resignation(it, since, now)


def router_killed(folder: Path) -> None:
    """The next router resigns for it."""
    _router_killed(folder)


def router_with_keys_killed(folder: Path) -> None:
    """The resignation is signed as the adverts were, and no other user can read the keys."""
    _router_killed(folder, *HMAC)


def router_with_a_vmac_killed(folder: Path) -> None:
    """The resignation leaves by the virtual device."""
    _router_killed(folder, "use_vmac")


def router_with_a_peer_of_another_rfc_killed(folder: Path) -> None:
    """The peer sums no pseudo header: our adverts and the resignation do not either."""
    own, theirs = _both()
    with site(folder, own, theirs.replace("{", "{\n v3_checksum_as_v2", 1)) as it:
        it.peer.start()
        it.wait("MASTER", who=THEIRS)
        it.daemon.start()
        it.wait("MASTER")
        it.wait_for_holders(OWN)
        saved = it.daemon.run_dir / "adverts.json"
        wait_until(lambda: f'"{ChecksumKind.AS_V2.value}"' in saved.read_text(), saved.read_text)
        since, now = time.monotonic(), time.time()
        os.kill(it.daemon.role("router"), signal.SIGKILL)
        _see_resignation(it, since, now)
        adverts = [f.what for f in it.lan.wire.settled() if isinstance(f.what, Received)]
        assert len({advert.source for advert in adverts}) == 2
        for advert in adverts:
            sources = advert.source, advert.destination
            assert summed(advert.message, *sources, ChecksumKind.AS_V2)


def daemon_killed_and_cleaned_up(folder: Path) -> None:
    """What ExecStopPost of the unit does after a crash."""
    with site(folder, *_both()) as it:
        _start_both(it)
        saved = it.daemon.run_dir / "adverts.json"
        assert saved.stat().st_mode & 0o777 == 0o600
        it.daemon.kill()
        since, now = time.monotonic(), time.time()
        command = ["cleanup", "--vips", "--run-dir", str(it.daemon.run_dir)]
        done = it.lan.own.python("-m", "lvskeeper", *command)
        _see_resignation(it, since, now)
        assert done.wait(LIMIT) == 0
        assert not saved.exists()


def backup_killed(folder: Path) -> None:
    """A backup has nothing to resign from."""
    with site(folder, *_both()) as it:
        _start_both(it)
        since, now = time.monotonic(), time.time()
        os.kill(it.peer.role("router"), signal.SIGKILL)
        it.peer.wait_for("role_revived", since=since)
        it.wait("BACKUP", who=THEIRS, since=since)
        assert it.priorities(since=now, host=THEIRS) == []
        assert VIP in it.addresses()


STORIES: Final[tuple[Story, ...]] = (
    router_killed, router_with_keys_killed, router_with_a_vmac_killed,
    router_with_a_peer_of_another_rfc_killed, daemon_killed_and_cleaned_up, backup_killed,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
