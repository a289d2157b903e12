"""Real daemons do what the rehearsal of their files has said."""

import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf
from pathlib import Path

import pytest
from support.daemon.commands import output
from support.harness.stories import side_by_side
from support.vrrp.daemon_site import Site, instance, site
from support.vrrp.decisions import view_of
from support.vrrp.lan import OWN, THEIRS
from support.vrrp.two_hosts import DEVICE
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.core.vrrp.states import MASTER_DOWN, Cause

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(300)]

INTERVAL = 0.5
"""Seconds between two adverts, and between two runs of the script."""
FALL = 2
"""Failed runs after which the script counts as failed."""
BFD_INTERVAL = 0.1
"""Seconds between two packets of `fast_failover 100`; the skew is then a share of it."""
HOSTS = {"here": OWN, "there": THEIRS}


@dataclass
class Pair:
    folder: Path
    site: Site
    outcomes: list[dict]
    weight: int

    def compare(self, failure, fail, repair, cause: Cause, noticed: float = 0.0) -> dict:
        """Let *failure* happen on the master "here", and hold the result against the rehearsal.

        If the peer takes over, it does so for *cause*, and its timer starts after *noticed* seconds
        at the latest.
        """
        said = next(
            one for one in self.outcomes if one["failure"] == failure and "here" in one["before"]
        )
        self.expect(said["before"])
        wait_until(self.is_ready, lambda: str(view_of(self.site.peer, "one")), pause=0.1)
        backup = view_of(self.site.peer, "one")
        since = time.monotonic()
        fail()
        if said["outage"] is None:
            self.settle(said["during"])
            assert not self.site.peer.events("vrrp_state_changed", since=since, new="MASTER")
        else:
            taken = self.site.wait("MASTER", who=THEIRS, since=since)
            assert taken.fields["cause"] == cause.value, failure
            # The rehearsal is the worst case: the script and the advert may have come later.
            assert taken.seen - since > said["outage"] - 2 * INTERVAL - 0.1, failure
            skew = backup.master_down - 3 * INTERVAL
            skew *= BFD_INTERVAL / INTERVAL if backup.fast else 1
            wait = backup.master_down if cause in MASTER_DOWN else skew
            assert noticed + wait <= said["outage"] + 0.01, failure
        self.expect(said["during"])
        repair()
        self.settle(said["after"])
        self.expect(said["after"])
        return said

    def is_ready(self) -> bool:
        """Return whether the peer follows a master, with a result of its script and its session."""
        view = view_of(self.site.peer, "one")
        results = all(track.well for track in view.tracks)
        if view.fast:
            # A session begins slowly, and `fast` does not show the first seconds without a session
            bfd = Client(self.site.peer.run_dir).snapshot().bfd
            results &= bfd is not None and any(
                one.state == "UP" and (one.detection or inf) / one.multiplier < 2 * BFD_INTERVAL
                for one in bfd.sessions
            )
        return view.state == "BACKUP" and bool(view.master) and results and view.fast is not False

    def settle(self, nodes) -> None:
        """Wait until *nodes* have the address, and then for longer than any take-over needs."""
        self.expect(nodes)
        if nodes:
            self.site.let_run(8 * INTERVAL)
        else:
            self.site.wait("FAULT")
            time.sleep(8 * INTERVAL)  # without a master there is no later event

    def expect(self, nodes) -> None:
        self.site.wait_for_holders(*(HOSTS[name] for name in nodes))

    def script(self, *nodes) -> dict:
        flags = {name: self.folder / f"{name}.failed" for name in nodes}

        def fail() -> None:
            # The backup first. The scripts do not run in step, and a backup whose script is the
            # later one rightly takes over until that has failed too.
            if "there" in flags:
                since = time.monotonic()
                flags["there"].touch()
                self.site.wait("FAULT", who=THEIRS, since=since)
            since = time.monotonic()
            flags["here"].touch()
            self.site.daemon.wait_for("track_changed", since=since, status="failed")

        return self.compare(
            f"script up fails on {'both' if len(nodes) > 1 else nodes[0]}",
            fail,
            lambda: [flag.unlink() for flag in flags.values()],
            Cause.PREEMPTION if self.weight else Cause.PRIORITY_ZERO,
            (FALL - 1) * INTERVAL if self.weight else FALL * INTERVAL,
        )

    def link(self, cause: Cause = Cause.SILENCE, noticed: float = 0.0) -> dict:
        bridge = self.site.lan.third
        return self.compare(
            f"{DEVICE} of here loses its link",
            lambda: bridge.ip(f"link set {OWN} down"),
            lambda: bridge.ip(f"link set {OWN} up"),
            cause,
            noticed,
        )

    def stop(self) -> dict:
        daemon = self.site.daemon
        return self.compare(
            "lvskeeper is stopped on here", daemon.stop, daemon.start, Cause.PRIORITY_ZERO
        )

    def power(self) -> dict:
        daemon, host = self.site.daemon, self.site.lan.own

        def fail() -> None:
            daemon.kill()
            host.ip(f"address flush dev {DEVICE} to 192.0.2.100")

        return self.compare("here loses power", fail, daemon.start, Cause.SILENCE)


@contextmanager
def pair(folder: Path, weight: int, *more: str, priority=150, vrid=5) -> Iterator[Pair]:
    texts = [
        "global_defs {\nscript_user root\n}\n"
        f'vrrp_script up {{\nscript "/usr/bin/test ! -e {folder}/{name}.failed"\n'
        f"interval {INTERVAL}\ntimeout 5\nfall {FALL}\nweight {weight}\n}}\n"
        + instance("one", "track_script {\nup\n}", *more, interval=INTERVAL, **own)
        for name, own in (("here", {"priority": priority}), ("there", {"vrid": vrid}))
    ]
    with site(folder, *texts) as it:
        words = [sys.executable, "-m", "lvskeeper", "rehearse", "-o", "json"]
        said = it.lan.own.run([*words, it.daemon.file, it.peer.file]).stdout
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.wait("BACKUP", who=THEIRS)
        yield Pair(folder, it, json.loads(said)["outcomes"], weight)


def doctor_on_the_backup(it: Pair) -> str:
    peer = it.site.peer
    return output(peer, "doctor", "--listen", "0", "-f", peer.file)


def a_good_pair(folder: Path) -> None:
    with pair(folder, -60) as it:
        for played in (it.script("here"), it.link(), it.stop(), it.power()):
            assert (played["during"], played["after"]) == (["there"], ["here"])
        assert "each weight would move the addresses" in doctor_on_the_backup(it)


def a_weight_that_is_too_small(folder: Path) -> None:
    with pair(folder, -50) as it:
        assert it.script("here")["during"] == ["here"]
        assert "it has priority 100 then, this backup 100" in doctor_on_the_backup(it)


def nopreempt(folder: Path) -> None:
    with pair(folder, -60, "nopreempt") as it:
        assert it.script("here")["during"] == ["here"]
        assert "this backup has nopreempt" in doctor_on_the_backup(it)
        assert it.stop()["after"] == ["there"]


def the_priority_255(folder: Path) -> None:
    with pair(folder, -200, priority=255) as it:
        assert it.script("here")["during"] == ["here"]
        assert "weights do not change its priority 255" in doctor_on_the_backup(it)


def a_fault_on_one_and_on_both(folder: Path) -> None:
    with pair(folder, 0) as it:
        assert it.script("here")["during"] == ["there"]
        assert it.script("here", "there")["during"] == []


def fast_failover_and_a_lost_link(folder: Path) -> None:
    with pair(folder, 0, "fast_failover 100") as it:
        assert it.link(Cause.NO_BFD, 3 * BFD_INTERVAL)["outage"] < 2 * INTERVAL


def fast_failover_and_a_crash(folder: Path) -> None:
    # BFD falls silent when the router dies. With three packets, its time-out would race with the
    # resignation that the next router sends, and either may rightly win.
    with pair(folder, 0, "fast_failover 100 30") as it:
        daemon = it.site.daemon
        crash = "the VRRP process of here dies"
        it.compare(
            crash, lambda: daemon.end(daemon.role("router")), lambda: None, Cause.PRIORITY_ZERO
        )


def different_vrids(folder: Path) -> None:
    with pair(folder, 0, vrid=6) as it:
        assert it.outcomes[0]["before"] == ["here", "there"]
        it.expect(it.outcomes[0]["before"])


ends, test_story = side_by_side([
    a_good_pair, a_weight_that_is_too_small, nopreempt, the_priority_255,
    a_fault_on_one_and_on_both, fast_failover_and_a_lost_link, fast_failover_and_a_crash,
    different_vrids,
])  # fmt: skip
