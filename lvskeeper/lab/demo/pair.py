"""The second part of the demonstration: a pair of directors, and the cost of losing one."""

import contextlib
import re
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from lvskeeper.lab.clients.traffic import count
from lvskeeper.lab.demo.priority import higher_priority
from lvskeeper.lab.demo.stage import Stage
from lvskeeper.lab.demo.survivors import what_survives
from lvskeeper.lab.pair import (
    BFD,
    CONF,
    PRIORITIES,
    START_TIMEOUT,
    VIP4,
    Pair,
    TakeOver,
    bfd_down,
    master_down,
    skew,
)
from lvskeeper.lab.synced import SyncedPair

MAX_EXTRA_DELAY: Final = 1.5
"""Seconds that a busy or emulated machine may add."""
ANNOUNCE_TIMEOUT: Final = 0.5
"""Seconds from the first advert of a new master to its first announcement."""
_SCRIPTS: Final = re.compile(r"^ *notify_master .*\n", re.MULTILINE)


@final
@dataclass(frozen=True, slots=True)
class Row:
    """A row of the summary table."""

    title: str
    seen: TakeOver
    max_lost: float


@final
class PairDemonstration:
    """The steps with two directors that use the files of conf/pair, under constant requests."""

    def __init__(self, pair: Pair, stage: Stage) -> None:
        self.pair = pair
        self.stage = stage
        self.rows: list[Row] = []

    def run(self) -> bool:
        """Run all steps; return whether none was left out."""
        active = self._start()
        other = 3 - active
        with contextlib.ExitStack() as stack:
            with higher_priority():
                self.traffic = stack.enter_context(self.pair.traffic())
            self.traffic.wait_for(lambda seen: seen.sent >= 3, START_TIMEOUT)
            self._fullnat(active)
            self._kill(active, other)
            self._restart(active, other)
            self._cut(other, active)
            self._stop(active, other)
            self._fast(other, active)
        return self._summary()

    def _start(self) -> int:
        self.stage.open(
            "two directors start",
            "both wait first; after 3 intervals and the skew without an advert, one becomes master",
        )
        active = self.pair.start()
        self.stage.say(f"   director{active} is master, priority {PRIORITIES[active]}")
        holders = self.pair.holders()
        self.stage.say(f"   {VIP4} is on {_names(holders)}")
        self.stage.close(held=holders == [active])
        return active

    def _fullnat(self, active: int) -> None:
        self.stage.open(
            "FULLNAT through the pair", "each director has its own LIPs, which the real servers see"
        )
        mark = self.traffic.mark()
        self.traffic.wait_for(lambda seen: seen.sent >= 12, since=mark)
        counts = count(self.traffic.begun(mark, self.traffic.mark()))
        self.stage.say(f"   {counts}")
        self.stage.say(f"   LIPs seen: {', '.join(sorted(counts.peers))}")
        through = {self.pair.director_of(peer) for peer in counts.peers}
        self.stage.close(held=through == {active} and not counts.failed, counts=counts)

    def _kill(self, active: int, other: int) -> None:
        self.stage.open(
            f"kill -9 of director{active}, the active one",
            "its kernel drops the VIPs when their fence ends; the peer takes over before that",
        )
        self._take_over(
            f"kill -9 of director{active}",
            other,
            self.pair.daemons[active].kill,
            expected=f"after 3 adverts and the skew: {master_down(other):.2f} s",
            takes=master_down(other),
            max_lost=MAX_EXTRA_DELAY,
            cause="no advert within the master-down time",
        )

    def _restart(self, number: int, active: int) -> None:
        self.stage.open(
            f"director{number} comes back",
            "with nopreempt it stays backup: a move costs connections",
        )
        # On an emulated machine, the requests would leave little CPU time for the start.
        with self.traffic.slowed():
            self.pair.restart_director(number)
        holders = self.pair.holders()
        self.stage.say(f"   {VIP4} is on {_names(holders)}, director{number} follows it")
        self.stage.close(held=holders == [active])

    def _cut(self, active: int, other: int) -> None:
        self.stage.open(
            f"director{active}, the active one, is cut from the network",
            "both of its links go down; requests fail until the peer takes over",
        )
        self._take_over(
            f"director{active} is cut off",
            other,
            lambda: self.pair.lab.cut(active),
            expected=f"after 3 adverts and the skew: {master_down(other):.2f} s",
            takes=master_down(other),
            max_lost=master_down(other) + MAX_EXTRA_DELAY,
            cause="no advert within the master-down time",
        )
        self.stage.open("its links are up again", "it leaves FAULT by itself and stays backup")
        mark = self.traffic.mark()
        self.pair.lab.mend(active)
        self.pair.wait_until_backup(active, mark)
        self.traffic.wait_for(lambda seen: seen.sent >= 10, since=mark)
        counts, holders = count(self.traffic.begun(mark, self.traffic.mark())), self.pair.holders()
        self.stage.say(f"   {VIP4} is on {_names(holders)}; {counts}")
        self.stage.close(held=holders == [other] and not counts.failed, counts=counts)

    def _stop(self, active: int, other: int) -> None:
        self.stage.open(
            f"a clean stop of director{active}, the active one",
            "it resigns with priority 0, and keeps the addresses until the peer has them",
        )
        self._take_over(
            f"clean stop of director{active}",
            other,
            self.pair.daemons[active].stop,
            expected=f"after the skew: {skew(other):.2f} s",
            takes=skew(other),
            max_lost=skew(other) + MAX_EXTRA_DELAY,
            cause="the master resigned",
        )

    def _fast(self, active: int, other: int) -> None:
        interval, multiplier = BFD
        self.stage.open(
            f"fast_failover: director{active}, the active one, is cut off again",
            f"the backup takes over when {multiplier} BFD packets are missing, one each "
            f"{interval * 1000:g} ms",
        )
        with self.traffic.slowed():
            self.pair.use_bfd(other, active)
        self.stage.say(f"   director{other} is backup, and watches director{active} by BFD")
        self._take_over(
            f"the same with BFD, {interval * multiplier:g} s",
            other,
            lambda: self.pair.lab.cut(active),
            expected=f"after the BFD packets and the skew: {bfd_down(other):.2f} s",
            takes=bfd_down(other),
            max_lost=bfd_down(other) + MAX_EXTRA_DELAY,
            cause="no BFD packet from the master",
            bfd=True,
        )

    def _take_over(
        self,
        title: str,
        successor: int,
        act: Callable[[], object],
        *,
        expected: str,
        takes: float,
        max_lost: float,
        cause: str,
        bfd: bool = False,
    ) -> None:
        """Run *act*, print what followed in order of time, and check it."""
        mark = self.traffic.mark()
        acted = mark

        def timed() -> None:
            nonlocal acted
            act()
            acted = self.traffic.mark()

        seen = self.pair.take_over(successor, self.traffic, timed)
        # BFD packets go on until the cut, which may come a second after the last advert.
        silent_for = seen.first.at - acted if bfd else seen.took
        logged = seen.log(self.pair.daemons[successor])
        causes = {str(event.fields["cause"]) for event in logged}
        old, new, last = f"director{3 - successor}", f"director{successor}", seen.last.priority
        later = f"{silent_for:.2f} s {'after the cut' if bfd else 'later'}; expected {expected}"
        lines = [
            (0.0, title),
            (seen.last.at - mark, f"last advert of {old}, priority {last}"),
            (seen.first.at - mark, f"first advert of {new}, {later}"),
            (seen.announced.at - mark, f"first gratuitous ARP: {VIP4} is at {new}"),
            (seen.answered - mark, f"first answer through {new}"),
        ]
        if bfd:
            lines.append((acted - mark, f"the cut is made: both links of {old} are down"))
        for at, text in sorted(lines):
            self.stage.say(f"   {at:+6.2f} s  {text}")
        for event in logged:
            self.stage.quote(event, "instance", "old", "new", "cause")
        self.stage.say(
            f"   lost {seen.lost:.2f} s, at most {max_lost:.2f} s were expected;"
            f" {seen.counts.failed} of {seen.counts.sent} requests failed"
        )
        self.rows.append(Row(title, seen, max_lost))
        self.stage.close(
            counts=seen.counts,
            held=seen.took > takes - 0.1
            and silent_for < takes + MAX_EXTRA_DELAY
            and 0 <= seen.announced.at - seen.first.at < ANNOUNCE_TIMEOUT
            and seen.lost < max_lost
            and cause in causes
            and not {self.pair.director_of(peer) for peer in seen.counts.peers} - {1, 2},
        )

    def _summary(self) -> bool:
        print(
            f"\n{'step':26} {'lost':>7} {'at most':>8} {'failed':>7} {'of':>5} {'first GARP':>11}"
        )
        for row in self.rows:
            seen = row.seen
            garp = (seen.announced.at - seen.first.at) * 1000
            print(
                f"{row.title:26} {seen.lost:5.2f} s {row.max_lost:6.2f} s"
                f" {seen.counts.failed:7} {seen.counts.sent:5} {garp:8.1f} ms"
            )
        print(
            "lost: from the last good answer to the next; first GARP: after the first advert of"
            " the new master.\nWith advert_int 0.1 the 3 adverts and the skew are 0.4 s. With BFD's"
            " default interval, 20 ms,\na backup takes over within 0.1 s on a real machine."
        )
        return len(self.rows) == 4


def _names(numbers: list[int]) -> str:
    return " and ".join(f"director{number}" for number in numbers) or "neither"


def copy_files(folder: Path) -> None:
    """Copy conf/pair to *folder*, without its scripts and with slower checks.

    No step shows the scripts or the checks. On an emulated machine they take a large part of the
    CPU time, and a check that times out there would take a healthy server down.
    """
    # Copy no modes: in many clones the group may write, and the daemon would refuse the files.
    for file in CONF.iterdir():
        shutil.copyfile(file, folder / file.name)
    common = folder / "common.conf"
    text = _SCRIPTS.sub("", common.read_text())
    text = re.sub(r"\b(delay_loop|connect_timeout) \d+", r"\1 10", text)
    common.write_text(text)


def second_act(stage: Stage) -> bool:
    """Show the pair; return whether no step was left out."""
    print(
        "\n\nThe second part: a pair of directors, with the files of conf/pair, but without their"
        " script and with slower checks.\n\n"
        "  client 192.0.2.10 --+-- director1, LIPs 10.0.0.10-13 --+-- router --- rs1, rs2, rs3\n"
        "                      +-- director2, LIPs 10.0.0.20-23 --+\n"
        f"                  VIP {VIP4} on one of them\n",
        flush=True,
    )
    if not CONF.is_dir():
        stage.say("skipped: it needs conf/pair, which is in a clone of the repository")
        return True
    # The same daemons serve both halves, because their start takes long on an emulated machine.
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="lvskeeper-demo-")))
        with higher_priority():
            site = stack.enter_context(SyncedPair(folder, synced=False))
        copy_files(folder)
        complete = PairDemonstration(site.pair, stage).run()
        return what_survives(site, stage) and complete
