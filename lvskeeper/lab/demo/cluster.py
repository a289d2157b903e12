"""The third part of the demonstration: two active directors behind a router."""

import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from lvskeeper.lab.clients.traffic import Counts
from lvskeeper.lab.cluster import CONF, VIP, Cluster
from lvskeeper.lab.demo.stage import Stage
from lvskeeper.lab.topology import BACK

RATE: Final = 10.0
REQUEST_TIMEOUT: Final = 2.0
"""Seconds that a client waits for a response."""
ENOUGH: Final = 20
"""Requests that are watched after each change."""


@final
class ClusterDemonstration:
    """The steps with two directors that use the files of conf/cluster, under constant requests."""

    def __init__(self, cluster: Cluster, stage: Stage) -> None:
        self.cluster = cluster
        self.stage = stage

    def run(self) -> bool:
        """Run all steps; return whether every failed request is explained."""
        self._start()
        with self.cluster.traffic(RATE, REQUEST_TIMEOUT) as traffic:
            self.traffic = traffic
            self._distribute()
            self._restart()
            self._lose_servers()
            self._die()
            total = traffic.stop()
        self.stage.say(f"all requests: {total}")
        return True

    def _start(self) -> None:
        self.stage.open(
            "two directors announce the same address",
            "each waits for its first successful checks; FRR then announces the address with BGP",
        )
        for number in self.cluster.numbers:
            self.cluster.route(number)
        self.cluster.start(*self.cluster.numbers)
        self.cluster.wait_for(1, 2)
        self.stage.say(f"   the router has two routes to {VIP}")
        self.stage.close(held=True)

    def _distribute(self) -> None:
        self.stage.open("both serve", "the router distributes the connections over both")
        counts = self._watch()
        shares = self.cluster.shares(counts)
        self.stage.say("   " + ", ".join(f"director{n}: {shares[n]} requests" for n in (1, 2)))
        self.stage.close(held=not counts.failed and len(shares) == 2, counts=counts)

    def _restart(self) -> None:
        def restart() -> None:
            self.cluster.stop(1)
            (delayed,) = self.cluster.daemons[1].events("stop_delayed")
            self.stage.quote(delayed, "addresses", "delay")
            self.cluster.wait_for(2)
            self.cluster.start(1)
            self.cluster.wait_for(1, 2)

        self._step(
            "director1 is restarted",
            "it withdraws the address, serves on until no router sends clients, and then stops",
            restart,
        )

    def _lose_servers(self) -> None:
        def lose() -> None:
            self.cluster.lab.cut(1, BACK)
            self.cluster.wait_for(2)

        self._step(
            "director1 loses its real servers",
            "its checks fail, so it withdraws the address; requests fail until then",
            lose,
            silent=True,
        )
        self.cluster.lab.mend(1)
        self.cluster.wait_for(1, 2)

    def _die(self) -> None:
        def die() -> None:
            self.cluster.lab.cut(1, seen=False)
            self.cluster.wait_for(2)

        self._step(
            "director1 dies", "BFD reports it to the router within seconds", die, silent=True
        )

    def _step(
        self, title: str, why: str, happen: Callable[[], None], *, silent: bool = False
    ) -> None:
        """Show a change; with *silent*, requests to the failed director get no answer at first."""
        self.stage.open(title, why)
        self.cluster.wait_for_bfd()
        mark = self.traffic.mark()
        happen()
        changed = time.monotonic()
        after = self._watch()
        failures = [answer for answer in self.traffic.failures if answer.ended >= mark]
        explained = sum(
            self.cluster.changes.explain(answer) or (silent and answer.started < changed)
            for answer in failures
        )
        last = max((answer.started - mark for answer in failures), default=0.0)
        self.stage.say(f"   {len(failures)} requests failed, the last after {last:.1f} s")
        held = not after.failed and explained == len(failures)
        self.stage.close(held=held, counts=self.traffic.since(mark), explained=explained)

    def _watch(self) -> Counts:
        """Return the counts of the next requests."""
        mark = self.traffic.mark()
        return self.traffic.wait_for(lambda seen: seen.sent >= ENOUGH, since=mark)


def third_act(stage: Stage) -> bool:
    """Run the part with the cluster; return whether nothing unexplained happened."""
    print(
        "\n\nA cluster of two active directors\n\n"
        "  client --- router with FRR --- director1, director2 --- rs1, rs2, rs3\n"
        f"                                 both have {VIP}\n",
        flush=True,
    )
    if not CONF.is_dir():
        stage.say("skipped: it needs conf/cluster, which is in a clone of the repository")
        return True
    with tempfile.TemporaryDirectory() as folder, Cluster(Path(folder)) as cluster:
        return ClusterDemonstration(cluster, stage).run()
