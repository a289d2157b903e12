"""The last part of the demonstration: which connections survive their director.

One run is without ``state_sync``, one with it.
"""

import re
import time
from collections.abc import Mapping
from typing import Final, final

from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.demo.stage import Stage
from lvskeeper.lab.pair import START_TIMEOUT, VIP4
from lvskeeper.lab.synced import COOKIES, OpenConnections, SyncedPair

EACH: Final = 5
USES: Final = ("chatty", "idle", "download", "upload")
KINDS: Final = tuple(use + cookies for cookies in ("", COOKIES) for use in USES)
LOST_TIMEOUT: Final = 15.0
"""Seconds after which a connection without new data counts as lost."""


@final
class Survivors:
    """The steps with a pair whose active director is destroyed twice."""

    def __init__(self, site: SyncedPair, stage: Stage) -> None:
        self.site = site
        self.stage = stage

    def run(self) -> bool:
        """Run both steps; return whether every connection survived with state sync."""
        without = self._without()
        survivors = self._with()
        self._summary(without, survivors)
        return all(count == EACH for count in survivors.values())

    def _without(self) -> Mapping[str, int]:
        self.stage.open(
            "a pair without state sync, and its active director dies",
            "VIPs and LIPs move; IPVS sends its peer the connections, but not their translations",
        )
        active = self._reconfigure()
        other = 3 - active
        with self.site.open_connections(KINDS, EACH, fresh_ports=True) as connections:
            self._die(active, connections)
            # The restart takes some time; meanwhile the surviving connections are counted.
            self._write(synced=True)
            mark = time.monotonic()
            self.site.clear(active)
            self.site.mend(active)
            self.site.pair.daemons[active].start(wait=False)
            survivors = self._count(connections)
            # Otherwise, closing a lost connection waits for the time limit of its last request.
            self.site.pair.lab.client.run(["ss", "--kill", "--tcp", "dst", VIP4], check=False)
        self.stage.close(held=not any(survivors[use + COOKIES] for use in USES))
        mark_other = self.site.pair.daemons[other].reload()
        self.site.pair.daemons[other].wait_for("reload_applied", since=mark_other, timeout=TIMEOUT)
        self.site.pair.ready(active, mark)
        self.site.pair.wait_until_backup(active, mark)
        return survivors

    def _reconfigure(self) -> int:
        """Reload both directors, and connect the cut-off director; return the active one."""
        pair, active = self.site.pair, self.site.active
        self._write(synced=False)
        marks = {daemon: daemon.reload() for daemon in pair.daemons.values()}
        for daemon, mark in marks.items():
            daemon.wait_for("reload_applied", since=mark, timeout=START_TIMEOUT)
        self.site.served_by(active)
        mark = time.monotonic()
        self.site.mend(3 - active)
        pair.wait_until_backup(3 - active, mark)
        return active

    def _write(self, *, synced: bool) -> None:
        """Write both files, with cookies for all: slowly opened connections would get none."""
        self.site.write(synced=synced)
        for daemon in self.site.pair.daemons.values():
            daemon.file.write_text(
                re.sub(r"syn_proxy .*", "syn_proxy always", daemon.file.read_text())
            )

    def _with(self) -> Mapping[str, int]:
        self.stage.open(
            "the same with state_sync, five lines more in the file",
            "conntrackd copies every connection and its translation to the peer's kernel",
        )
        active = self.site.active
        for daemon in self.site.pair.daemons.values():
            daemon.wait_for("state_sync_peer_found", timeout=TIMEOUT)
        with self.site.open_connections(KINDS, EACH, fresh_ports=True) as connections:
            self.site.knows(3 - active, connections)
            mark = time.monotonic()
            self._die(active, connections)
            survivors = self._count(connections)
            event = self.site.pair.daemons[3 - active].wait_for(
                "state_sync_took_over", since=mark, timeout=TIMEOUT
            )
            self.stage.quote(event, "known", "own", "ipvs", "hold")
        self.stage.close(held=all(count == EACH for count in survivors.values()))
        return survivors

    def _die(self, active: int, connections: OpenConnections) -> None:
        self.stage.say(f"   {len(connections)} connections are open, through director{active}")
        self.stage.say("   all of its processes are killed, and its links go down")
        mark = time.monotonic()
        self.site.destroy(active)
        self.site.served_by(3 - active)
        took = time.monotonic() - mark
        self.stage.say(f"   {took:.2f} s later {VIP4} and all LIPs are on director{3 - active}")

    def _count(self, connections: OpenConnections) -> Mapping[str, int]:
        survivors = connections.survivors(LOST_TIMEOUT)
        self.stage.say(f"   {sum(survivors.values())} of {len(connections)} connections go on")
        return survivors

    def _summary(self, without: Mapping[str, int], survivors: Mapping[str, int]) -> None:
        print(
            f"\n{'connections that go on, of ' + str(EACH) + ' each':36} {'without':>8} {'with':>6}"
        )
        for kind in KINDS:
            print(f"{kind:36} {without[kind]:8} {survivors[kind]:6}")
        total, kept = sum(without.values()), sum(survivors.values())
        print(f"{'all':36} {total:8} {kept:6}", flush=True)


def what_survives(site: SyncedPair, stage: Stage) -> bool:
    """Show state sync; return whether it kept all connections.

    Both daemons of *site* run, and one director is cut off.
    """
    print(
        "\n\nThe second part continues: which open connections survive, through FULLNAT alone and"
        " behind SYN cookies.\n",
        flush=True,
    )
    return Survivors(site, stage).run()
