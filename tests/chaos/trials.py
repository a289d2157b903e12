"""Runs faults on the site, and judges clients, `status` and the kernel."""

import contextlib
import itertools
import socket
import time
from collections import Counter
from functools import partial
from math import inf

from chaos.faults import FAULTS, MASTER, REPAIR
from chaos.kernel_state import kernel_state
from chaos.traffic import NEW_TIMEOUT, PAUSE, SERVICES, visit
from support.waiting import LIMIT, wait_until

from lvskeeper.core.sync.transfer.readiness import FAILURE_TIMEOUT
from lvskeeper.core.vrrp.links.comparison import MIN_RETURN_DELAY
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.proc import parse_backends
from lvskeeper.lab.netns import inside

WATCHED = 2 * PAUSE
"""Seconds after the allowed outage for which a fault still holds."""
LOOK = 2.0
"""Seconds between two looks at `status`."""
SETTLING = 2 * FAILURE_TIMEOUT + 4 * MIN_RETURN_DELAY
"""Seconds until all must be as before; `status sync` and `watch_links` remember failures."""
VERDICTS = ("programs_bypassed", "real_server_silent", "virtual_server_silent")
FIRST = ("disk", "flood")
"""Faults that need a healthy director to begin."""


def random_trials(chooser):
    """Yield trials such as `cut_back@master+flood@master`; each fault comes once in each round."""
    while True:
        names = chooser.sample(sorted(FAULTS), len(FAULTS))
        while names:
            chosen = [names.pop()]
            others = [name for name in names if not FAULTS[name].uses & FAULTS[chosen[0]].uses]
            if others and chooser.random() < 0.5:
                names.remove(others[0])
                chosen.append(others[0])
            # The first place twice: faults of the master matter more
            places = ((FAULTS[name].at[0], *FAULTS[name].at) for name in chosen)
            yield "+".join(
                f"{name}@{chooser.choice(at)}" for name, at in zip(chosen, places, strict=True)
            )


def parse(trial):
    """Return each fault of *trial* with its place. Raises ``KeyError``."""
    parts = (part.partition("@") for part in trial.split("+"))
    found = [(FAULTS[name], at or FAULTS[name].at[0]) for name, _, at in parts]
    return sorted(found, key=lambda part: (part[0].uses.isdisjoint(FIRST), "way" in part[0].uses))


class Trials:
    """Its methods raise ``AssertionError`` for a violation."""

    def __init__(self, site):
        self._site = site
        self._ports = itertools.count(20_000)
        self._wait_for_calm()
        self._wait_until_none(self._hooks_on_the_master)
        self._fresh = {each.is_master(): kernel_state(each.host) for each in site.directors}

    def run(self, trial):
        """Return what the clients have suffered."""
        site, parts = self._site, parse(trial)
        faults = [fault for fault, _ in parts]
        placed = [(fault, site.director(master=at == MASTER)) for fault, at in parts]
        at_master = [fault for fault, at in parts if at == MASTER]
        moves = any("way" in fault.uses for fault in at_master)
        felt = faults if moves else at_master
        outage = sum(fault.outage for fault in felt)
        outage += sum(fault.delays for fault in felt) if outage else 0
        lasts = max(0 if outage == inf else outage, *(fault.lasts for fault in faults))

        # A client that comes from one port before and after, as behind a NAT gateway
        port = next(self._ports)
        self._visit_from(port)
        site.clients.results.clear()
        self.began = time.monotonic()
        with contextlib.ExitStack() as stack:
            for fault, director in placed:
                stack.enter_context(fault.act(site, director))
            struck = time.monotonic()
            self._watch_status(placed, until=struck + lasts + WATCHED)
        deadline = min(struck + outage, time.monotonic() + REPAIR) if outage else self.began
        self._wait_for_calm()
        self._wait_until_none(self._differences)
        self._visit_from(port)

        cuts = any(fault.cuts or (moves and fault.unsyncs) for fault in felt)
        self._judge_clients(deadline, cuts=cuts)
        self._judge_logs(faults, moves=moves)
        return self._summary(site.clients.failures(self.began)) or "no client failed"

    def _visit_from(self, port):
        for service in SERVICES:
            try:
                inside(self._site.client.name, partial(visit, service, port))
            except OSError as error:
                lines = [f"{service.name} from port {port}: {error}", *self._entries(port)]
                raise AssertionError("\n".join(lines)) from None

    def _entries(self, port):
        for director in self._site.directors:
            for table, word in (("nf_conntrack", f"port={port} "), ("ip_vs_conn", f" {port:04X} ")):
                lines = director.read(table).splitlines()
                yield from (f"{director.name} {line}" for line in lines if word in line)

    def _judge_clients(self, deadline, *, cuts):
        def is_allowed(result):
            if result.connection and result.service.kind == socket.SOCK_STREAM:
                return cuts
            return result.began < deadline

        failures = self._site.clients.failures(self.began - PAUSE)
        wrong = [each for each in failures if each.failure == "wrong bytes" or not is_allowed(each)]
        assert not wrong, (
            f"{deadline - self.began:.1f} s allowed: {self._summary(wrong)}: {wrong[-1].detail}"
        )

    def _judge_logs(self, faults, *, moves):
        failed = {number for fault in faults for number in fault.downs}
        for director in self._site.directors:
            assert not (noise := director.daemon.take_noise()), noise
            masters = director.daemon.events("vrrp_state_changed", since=self.began, new="MASTER")
            assert moves or not masters, f"the addresses have moved: {masters[0]}"
            verdicts = director.daemon.events(*VERDICTS, since=self.began)
            harmless = all(fault.uses <= {"flood", "disk", "clock"} for fault in faults)
            assert not (harmless and verdicts), f"clients have caused {verdicts[0]}"
            for event in director.daemon.events("real_server_down", since=self.began):
                server = event.fields["real_server"].rpartition(":")[0].strip("]")
                assert int(server[-2:]) in failed, f"a healthy server was taken out: {event}"

    def _summary(self, failures):
        kinds = Counter(
            f"{'open' if each.connection else 'new'} {each.service.name}: {each.failure}"
            for each in failures
        )
        last = max((each.began for each in failures), default=0) - self.began
        return kinds and f"{dict(kinds)}, the last after {last:.1f} s"

    def _watch_status(self, placed, until):
        """An untruth counts at the second look, because the kernel changes between two reads."""
        # A stopped daemon shows nothing, but a server's fault is visible at its peer
        running = next(director for director in self._site.directors if director.daemon.pids)
        unseen = {
            (at if at.daemon.pids else running, fault.shows) for fault, at in placed if fault.shows
        }
        before = set()
        while (now := time.monotonic()) < until or unseen:
            assert now < until + LIMIT, f"status never shows {[words for _, words in unseen]}"
            time.sleep(LOOK)
            found = set()
            for director in self._site.directors:
                with contextlib.suppress(OperatorError):  # `status` says that it does not answer
                    snapshot = director.snapshot()
                    found.update(_untruths(director, snapshot))
                    shown = str(snapshot.problems)
                    unseen -= {(director, words) for _, words in unseen if words in shown}
            assert not found & before, found & before
            before = found

    def _wait_for_calm(self):
        since = time.monotonic()
        self._wait_until_none(lambda: self._site.clients.lacking(since))
        self._wait_until_none(self._complaints)
        # By then each earlier client has been served or has given up
        self._wait_until_none(lambda: self._site.clients.lacking(since + NEW_TIMEOUT))

    def _wait_until_none(self, find):
        wait_until(
            lambda: not list(find()),
            lambda: "\n".join(map(str, find())),
            limit=SETTLING,
            pause=PAUSE,
        )

    def _complaints(self):
        if sum(director.is_master() for director in self._site.directors) != 1:
            yield "there is not one master"
        for director in self._site.directors:
            snapshot = director.snapshot()
            yield from ((director.name, trouble) for trouble in snapshot.problems)
            yield from _untruths(director, snapshot)
            sync = snapshot.director and snapshot.director.state_sync
            if not (sync and sync.keeps):
                yield director.name, sync

    def _hooks_on_the_master(self):
        state = kernel_state(self._site.director(master=True).host)
        yield from (line for line in state if "chain hold {" in line)

    def _differences(self):
        for director in self._site.directors:
            fresh, found = self._fresh[director.is_master()], kernel_state(director.host)
            yield from (f"{director.name} lacks {line}" for line in fresh - found)
            yield from (f"{director.name} has {line}" for line in found - fresh)


def _untruths(director, snapshot):
    """Yield where `status` differs from the kernel without saying so."""
    if snapshot.mismatches:
        return
    if snapshot.router and snapshot.router.instances:
        state = snapshot.router.instances[0].state
        if (state == "MASTER") is not director.is_master():
            yield f"{director.name} says {state}, but its addresses do not"
    if snapshot.director and (virtuals := snapshot.director.virtual_servers):
        shown = sum(bool(each.serving and each.weight) for it in virtuals for each in it.servers)
        there = sum(
            bool(each.weight) for each in parse_backends(director.read("ip_vs").splitlines())
        )
        if shown != there:
            yield f"{director.name} shows {shown} servers, but IPVS has {there}"
