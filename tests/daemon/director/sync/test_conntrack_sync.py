"""conntrackd under its keeper, on two directors in network namespaces."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Coroutine, Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace
from support.daemon.lone_component import director_for
from support.harness.process_state import alive
from support.pair.sync_pair import (
    CLIENT,
    DOWNLOAD,
    ECHO,
    FRONT,
    GREETING,
    LOSS,
    PORTS,
    PROXIED,
    SERVER_ADDRESS,
    SYNC,
    SYNC_DEVICE,
    VIP,
    VIP6,
    Datagrams,
    Flow,
    Pair,
    Servers,
)
from support.waiting import LIMIT, until

from lvskeeper.core.fullnat.nft_parts import TABLE
from lvskeeper.core.sync import copy_delay, peer
from lvskeeper.core.sync.bypass import reused_ports
from lvskeeper.core.sync.exchange import Exchange
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.core.sync.transfer import conntrackd as pure
from lvskeeper.core.sync.transfer import hiding, readiness, resends
from lvskeeper.core.sync.transfer.readiness import Risk
from lvskeeper.daemon.director.sync import conntrackd_process, sync_status
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.sync_status import SyncStatus
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.beacon import Beacon
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd
from lvskeeper.kernel.conntrack.labels import Labels
from lvskeeper.kernel.conntrack.tcp_states import forget_leftovers, mark_ended
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.takeover_hold import HoldSwitch
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.views.director import StateSyncView
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(find_program("conntrackd") is None, reason="no conntrackd"),
]

WAIT_TIMEOUT: Final = 15.0
EACH: Final = 2
MANY: Final = 10_000
"""Entries. A refresh of half as many overruns the default buffers of conntrackd."""
ENDED: Final = f"-d {VIP} -p tcp --state TIME_WAIT"
SILENCE: Final = 2.5
"""Seconds after which a peer that says something each second is lost."""


def spec(side: str, **more: Any) -> StateSyncSpec:
    other = "b" if side == "a" else "a"
    addresses = [parse_address(SYNC[who]) for who in (side, other)]
    return StateSyncSpec(SYNC_DEVICE, addresses[0], **{"peer": addresses[1]} | more)


class Side:
    """A keeper of one director, looked at again and again."""

    def __init__(self, pair: Pair, side: str, folder: str = "run", **more: Any) -> None:
        self.folder = pair.folder / f"{folder}-{side}"
        self.folder.mkdir(exist_ok=True)
        self.events: list[Event] = []
        self._pair, self._side = pair, side
        director = director_for(self.events.append, self.folder)
        self.exchange = exchange = Exchange()
        self.young = young = YoungConnections(
            director, lambda: exchange.sends, lambda: self.allows_hiding
        )
        process = ConntrackdProcess(self.events.append, self.folder, None, self._start)
        ipvs = IpvsSync(director, exchange.role)
        self.status = SyncStatus(
            director, exchange, process, ipvs, is_late=lambda: young.is_late, held=self._held
        )
        self.keeper = ConntrackSync(director, process, young, self.status)
        self._wanted: StateSyncSpec | None = spec(side, **more)
        self._task = asyncio.create_task(self._poll_forever())

    def _start(self, config: Path, log: Path) -> int:
        with self._pair.inside(self._side):
            return kernel.start(config, log)

    def _held(self) -> tuple[int, int] | None:
        with self._pair.inside(self._side), TableReader(TABLE) as table:
            servers, clients = map(table.counters().get, ("held_servers", "held_clients"))
        return None if servers is None or clients is None else (servers, clients)

    def reported[E: Event](self, kind: type[E]) -> list[E]:
        """Return the events of one kind."""
        return [event for event in self.events if isinstance(event, kind)]

    async def configure(self, wanted: StateSyncSpec | None) -> None:
        self._wanted = wanted
        await self.keeper.after_table(DirectorSpec(state_sync=wanted))

    async def _poll_forever(self) -> None:
        await self.configure(self._wanted)
        while True:
            await self.keeper.poll()
            await asyncio.sleep(0.1)

    @property
    def allows_hiding(self):
        return self.exchange.allows_hiding(time.monotonic())

    @property
    def names(self) -> list[str]:
        return [event.NAME for event in self.events]

    @property
    def view(self) -> StateSyncView:
        view = self.status.view(asyncio.get_running_loop().time())
        assert view is not None
        return view

    def process(self) -> int:
        return Conntrackd(self.folder / "conntrackd.ctl").process()

    async def leave(self) -> None:
        """End like a director that is killed."""
        self._task.cancel()
        await asyncio.wait({self._task})

    async def stop(self) -> None:
        await self.leave()
        await self.keeper.remove()


CONFIG: Final = f"""
vrrp_instance A {{
    interface front
    virtual_router_id 3
    virtual_ipaddress {{
        192.0.2.77/24
    }}
}}
state_sync {{
    interface {SYNC_DEVICE}
    address {SYNC["a"]}
    peer {SYNC["b"]}
}}
"""


@pytest.fixture
def pair() -> Iterator[Pair]:
    with tempfile.TemporaryDirectory() as folder, Pair(Path(folder)) as pair:
        yield pair


@contextlib.asynccontextmanager
async def serving(pair: Pair) -> AsyncIterator[Servers]:
    servers = Servers(pair)
    await servers.start()
    try:
        yield servers
    finally:
        await servers.stop()


@contextlib.asynccontextmanager
async def both(pair: Pair, **more: Any) -> AsyncIterator[dict[str, Side]]:
    sides = {name: Side(pair, name, **more) for name in ("a", "b")}
    try:
        await until(
            lambda: all(side.reported(events.StateSyncPeerFound) for side in sides.values())
        )
        yield sides
    finally:
        for side in sides.values():
            await side.stop()


def run(work: Coroutine[Any, Any, None]) -> None:
    asyncio.run(work)


@pytest.mark.steady_clock(skip=False)
def test_connections_of_all_kinds_survive_a_fail_over_and_the_fail_back(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer, "PEER_TIMEOUT", SILENCE)

    async def work() -> None:
        async with serving(pair) as servers, both(pair) as sides:
            sides["a"].keeper.follow_role(SyncRole(master=True))
            sides["b"].keeper.follow_role(SyncRole(master=False))
            flows: list[Flow | Datagrams] = [Datagrams(pair) for _ in range(EACH)]
            flows += [
                Flow(pair, servers, port, number, vip)
                for vip in (VIP, VIP6)
                for port in PORTS
                for number in range(EACH)
            ]
            for flow in flows:
                await flow.open()
            await until(lambda: pair.known("b") == len(flows))
            await sides["b"].keeper.poll()

            async def survivors() -> int:
                servers.greet_again()
                return sum(await asyncio.gather(*(flow.alive() for flow in flows)))

            await sides["a"].leave()
            os.kill(sides["a"].process(), signal.SIGKILL)
            pair.cut("a")
            pair.serve_by("b")
            sides["b"].keeper.follow_role(SyncRole(master=True))
            await until(lambda: sides["b"].reported(events.StateSyncTookOver))
            (took_over,) = sides["b"].reported(events.StateSyncTookOver)
            assert (took_over.own, took_over.hold, took_over.doubts) == (0, "3.0 s", "")
            assert took_over.known == len(flows)
            assert await survivors() == len(flows)
            await until(lambda: sides["b"].reported(events.StateSyncHoldEnded))
            await until(lambda: "state_sync_peer_lost" in sides["b"].names)
            pair.replace("a")
            sides["a"] = Side(pair, "a")
            sides["a"].keeper.follow_role(SyncRole(master=False))
            await until(lambda: pair.known("a") == len(flows))
            pair.cut("b")
            pair.serve_by("a")
            assert await survivors() == len(flows)
            for flow in flows:
                await flow.close()

    with pair.inside("b"):
        run(work())


def test_a_conntrackd_that_runs_is_adopted(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            before = sides["a"].process()
            await sides["a"].leave()
            sides["a"] = Side(pair, "a")
            await until(lambda: sides["a"].names)
            assert [one.how for one in sides["a"].reported(events.StateSyncStarted)] == ["adopted"]
            assert sides["a"].process() == before

    run(work())


def test_the_runtime_directory_may_have_blanks_and_other_letters(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair, folder='Läufer "1"') as sides:
            assert all(side.view.own >= 0 for side in sides.values())
            assert sorted(file.name for file in sides["a"].folder.iterdir()) == [
                "conntrackd.conf", "conntrackd.ctl", "conntrackd.lock", "conntrackd.log",
            ]  # fmt: skip

    run(work())


def test_directors_find_one_another_by_multicast(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair, peer=None, group=parse_address("225.0.0.50")) as sides:
            assert all("state_sync_peer_found" in side.names for side in sides.values())

    run(work())


def test_one_with_another_configuration_is_replaced(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            before = sides["a"].process()
            await sides["a"].leave()
            sides["a"] = Side(pair, "a", port=3999)
            await until(lambda: "state_sync_started" in sides["a"].names)
            assert sides["a"].process() not in {0, before}

    run(work())


def test_a_killed_conntrackd_is_restarted_and_sends_everything_to_its_peer(pair: Pair) -> None:
    async def work() -> None:
        async with serving(pair) as servers, both(pair) as sides:
            os.kill(sides["a"].process(), signal.SIGKILL)
            flow = Flow(pair, servers, ECHO, 0)
            await flow.open()
            await until(lambda: sides["a"].names.count("state_sync_started") == 2)
            assert sides["a"].names.count("state_sync_lost") == 1
            await until(lambda: pair.entries("b") == 1)
            await flow.close()

    run(work())


def test_a_conntrackd_that_answers_no_more_is_replaced(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kernel, "ANSWER_TIMEOUT", 0.3)
    monkeypatch.setattr(conntrackd_process, "STUCK_TIMEOUT", 1.0)
    monkeypatch.setattr(conntrackd_process, "PAUSES", (0.1, 0.2))

    async def work() -> None:
        side = Side(pair, "a")
        await until(lambda: "state_sync_started" in side.names)
        process = side.process()
        os.kill(process, signal.SIGSTOP)
        try:
            await until(lambda: side.names.count("state_sync_started") == 2)
            assert side.process() not in {0, process}
            assert side.names.count("state_sync_lost") == 1
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
            await side.stop()

    run(work())


@pytest.mark.parametrize("hold", [0, 600])
def test_a_new_master_kills_a_hanging_conntrackd_only_after_the_hold(pair, monkeypatch, hold):
    async def work():
        side = Side(pair, "a", hold=hold, by_vrrp=True)
        side.keeper.follow_role(SyncRole(master=False))
        await until(lambda: "state_sync_started" in side.names)
        await side.leave()
        monkeypatch.setattr(kernel, "ANSWER_TIMEOUT", 0.3)
        os.kill(process := side.process(), signal.SIGSTOP)
        side.keeper.follow_role(SyncRole(master=True))
        await side.keeper.poll()
        os.kill(process, signal.SIGCONT)
        os.kill(process, signal.SIGTERM)
        _, status = await asyncio.to_thread(os.waitpid, process, 0)
        await side.stop()
        assert "state_sync_lost" in side.names
        assert (status == signal.SIGKILL) == (not hold)

    run(work())


def add_entries(pair: Pair, side: str, count: int) -> None:
    file = pair.folder / "entries"
    file.write_text(
        "".join(
            f"-I -p tcp -s 10.99.{number >> 8}.{number & 255} -d {VIP} --sport 4000 --dport 80"
            " -t 300 --state ESTABLISHED -u ASSURED,SEEN_REPLY\n"
            for number in range(count)
        )
    )
    pair.run(side, f"conntrack -R {file} >/dev/null")


def test_a_big_table_is_taken_as_own(pair: Pair) -> None:
    add_entries(pair, "a", MANY)

    async def work() -> None:
        side = Side(pair, "a")
        side.keeper.follow_role(SyncRole(master=True))
        try:
            await until(lambda: side.status.view(0.0) and side.view.age is not None)
            await until(lambda: side.view.own >= MANY)
            assert side.reported(events.StateSyncStarted)
        finally:
            await side.stop()

    run(work())


@pytest.mark.parametrize("fault", ["flush", "deletions", "updates", "restart", "resync"])
def test_nothing_on_a_backup_changes_the_masters_connections(pair: Pair, fault: str) -> None:
    async def work() -> None:
        async with both(pair, by_vrrp=True) as sides:
            master, backup = sides.values()
            master.keeper.follow_role(SyncRole(master=True))
            add_entries(pair, "a", MANY)
            await until(lambda: pair.entries("b") == MANY)
            if fault == "restart":
                os.kill(backup.process(), signal.SIGKILL)
                await until(lambda: len(backup.reported(events.StateSyncPeerFound)) == 2)
            elif fault == "updates":
                pair.run("b", "conntrack -U -p tcp -s 10.99.0.1 -t 5 >/dev/null")
            elif fault == "resync":  # as after an overrun, with the default settings
                await Conntrackd(backup.folder / "conntrackd.ctl").query(kernel.Request.RESYNC)
            deletion = "-F" if fault == "flush" else "-D -s 10.99.0.0/24"
            pair.run("b", f"conntrack {deletion} >/dev/null 2>&1")
            received = master.view.received
            await until(lambda: master.view.received > received + 1)
            assert pair.entries("a") == MANY

    run(work())


def test_conntrackd_does_not_run_ahead_of_adverts(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            assert os.sched_getscheduler(sides["a"].process()) == os.SCHED_BATCH

    run(work())


def test_who_gives_up_forgets_and_takes_nothing_from_either_kernel(pair: Pair) -> None:
    async def work() -> None:
        async with serving(pair) as servers, both(pair) as sides:
            flow = Flow(pair, servers, ECHO, 0)
            await flow.open()
            await until(lambda: sides["a"].view.own)
            await until(lambda: pair.entries("b") == 1)
            sides["b"].keeper.follow_role(SyncRole(master=True))
            await until(lambda: sides["b"].view.own)
            sides["a"].keeper.follow_role(SyncRole(master=False))
            await until(lambda: sides["a"].view.own == 0)
            assert (pair.entries("a"), pair.entries("b")) == (1, 1)
            await flow.close()

    run(work())


@pytest.mark.parametrize("port", [ECHO, ECHO + PROXIED])
def test_a_backup_counts_only_copies_even_if_conntrackd_takes_them_for_its_own(pair, port):
    async def work() -> None:
        async with serving(pair) as servers, both(pair) as sides:
            await (flow := Flow(pair, servers, port, 0)).open()
            sides["b"].keeper.follow_role(SyncRole(master=False))
            await until(lambda: pair.entries("b") == 1)
            await sides["b"].keeper.poll()
            # As by itself after it has missed events
            await Conntrackd(sides["b"].folder / "conntrackd.ctl").query(kernel.Request.RESYNC)
            await until(lambda: sides["b"].view.own == 1)
            with socket.socket(type=socket.SOCK_DGRAM) as check, contextlib.closing(Beacon()) as it:
                check.sendto(b"", (SERVER_ADDRESS, 53))
                for place in (lambda: None, it.place):
                    place()
                    await sides["b"].status._count()
                    assert sides["b"].view.from_peer == 1
            await flow.close()

    with pair.inside("b"):
        run(work())


def test_in_a_large_table_only_a_job_counts_the_copies(pair, monkeypatch):
    async def work():
        async with both(pair) as sides:
            add_entries(pair, "a", 1000)
            await until(lambda: pair.entries("b") == 1000)
            status, (job,) = sides["b"].status, sides["b"].status.jobs()
            assert not job.when()
            monkeypatch.setattr(sync_status, "SMALL_TABLE", 500)
            await status._count(sync_status.SMALL_TABLE)
            assert (sides["b"].view.from_peer, job.when()) == (0, True)
            await sides["a"].stop()  # a refresh replaces copies during the count
            await until(lambda: sides["b"].reported(events.StateSyncPeerLost))
            await job.work()
            assert sides["b"].view.from_peer == 1000

    with pair.inside("b"):
        run(work())


@pytest.mark.parametrize("state", ["FIN_WAIT", "CLOSE_WAIT", "LAST_ACK", "TIME_WAIT", "CLOSE"])
def test_a_copy_ends_with_its_original_in_each_state(pair, state):
    async def work():
        async with both(pair) as sides:
            add_entries(pair, "a", 1)
            await until(lambda: pair.entries("b") == sides["a"].view.own == 1)
            entry = f"-p tcp -s 10.99.0.0 -d {VIP} --sport 4000 --dport 80"
            pair.run("a", f"conntrack -U {entry} --state {state} && conntrack -D {entry}")
            await until(lambda: pair.entries("b") == sides["a"].view.own == 0)

    run(work())


def test_an_entry_that_expires_on_a_former_master_lives_on_at_the_peer(
    pair: Pair,
) -> None:
    async def work() -> None:
        async with serving(pair) as servers, both(pair) as sides:
            flows = [Flow(pair, servers, ECHO, number) for number in range(2)]
            for flow in flows:
                await flow.open()
            await until(lambda: pair.entries("b") == len(flows))
            ports = [line.partition("sport=")[2].split()[0] for line in entries_of(pair, "a")]
            # For comparison: the active director sends the end of a connection to its peer.
            pair.run("a", f"conntrack -D -p tcp --sport {ports[0]}")
            await until(lambda: pair.entries("b") == 1)
            await until(lambda: sides["a"].view.own == 1)
            sides["a"].keeper.follow_role(SyncRole(master=False))
            pair.serve_by("b")
            sides["b"].keeper.follow_role(SyncRole(master=True))
            await until(lambda: sides["a"].view.own == 0)
            pair.run("a", f"conntrack -D -p tcp --sport {ports[1]}")
            received = sides["b"].view.received
            await until(lambda: sides["b"].view.received > received + 1)
            assert pair.entries("b") == 1
            for flow in flows:
                await flow.close()

    run(work())


@pytest.mark.parametrize("held", [True, False])
def test_a_connection_whose_entry_comes_late_lives_where_its_packets_are_held(
    pair: Pair, *, held: bool
) -> None:
    async def work() -> None:
        async with serving(pair) as servers, both(pair, hold=1.0) as sides:
            sides["b"].keeper.follow_role(SyncRole(master=False))
            os.kill(sides["b"].process(), signal.SIGSTOP)
            flows = [Flow(pair, servers, ECHO, 0, vip) for vip in (VIP, VIP6)]
            flows += [Flow(pair, servers, DOWNLOAD, 0, vip) for vip in (VIP, VIP6)] if held else []
            for flow in flows:
                await flow.open()
            if held:
                with pair.inside("b"):
                    switch = HoldSwitch()
                assert switch.turn_on(60.0)
                switch.close()
            pair.serve_by("b")
            sides["b"].keeper.follow_role(SyncRole(master=True))
            alive = [asyncio.create_task(flow.alive(LIMIT)) for flow in flows]

            def counted() -> tuple[int, int]:
                return sides["b"]._held() or (0, 0)

            await until(lambda: not held or all(counted()))
            if not held:
                assert not any(await asyncio.gather(*alive))
            os.kill(sides["b"].process(), signal.SIGCONT)
            assert await asyncio.gather(*alive) == [held] * len(flows)
            await until(lambda: sides["b"].reported(events.StateSyncHoldEnded))
            (ended,) = sides["b"].reported(events.StateSyncHoldEnded)
            assert (ended.servers > 0, ended.clients > 0) == (held, held)
            for flow in flows:
                await flow.close()

    run(work())


def test_no_connection_is_missed_where_the_link_loses_packets(pair: Pair) -> None:
    async def work() -> None:
        async with serving(pair) as servers, both(pair):
            for side in ("a", "b"):
                pair.run(side, "nft -f -", data=LOSS)
            flows: list[Flow] = []

            def lost() -> bool:
                found = pair.run("b", "nft list counter inet loss lost")
                return int(found.partition("packets ")[2].split()[0]) > 1

            while not lost():
                assert len(flows) < 1000
                batch = [Flow(pair, servers, ECHO, len(flows) + number) for number in range(20)]
                flows += batch
                for flow in batch:
                    await flow.open()
            await until(lambda: pair.known("b") == len(flows))
            for flow in flows:
                await flow.close()

    run(work())


@pytest.mark.steady_clock(skip=False)
def test_it_reports_whether_a_fail_over_would_keep_connections(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer, "PEER_TIMEOUT", SILENCE)

    async def work() -> None:
        async with both(pair) as sides:
            await until(lambda: sides["a"].reported(events.StateSyncKeeps))
            assert not sides["a"].reported(events.StateSyncCuts)
            sides["a"].status.report()
            view = sides["a"].view
            assert (view.keeps, view.peer, view.running, view.active) == (True, True, True, None)
            assert view.age is not None
            assert view.age < WAIT_TIMEOUT
            assert view.link == f"{SYNC_DEVICE} {SYNC['a']} to {SYNC['b']}"
            (report,) = sides["a"].reported(events.StateSyncReport)
            assert (report.keeps, report.peer, report.serves) == ("yes", "yes", "unknown")
            await sides["b"].leave()
            os.kill(sides["b"].process(), signal.SIGKILL)
            await until(lambda: sides["a"].reported(events.StateSyncCuts))
            (cuts,) = sides["a"].reported(events.StateSyncCuts)
            assert sides["a"].view.doubts == (cuts.reasons,) == (Risk.SILENT,)
            assert not sides["a"].view.keeps
            sides["b"] = Side(pair, "b")
            await until(lambda: len(sides["a"].reported(events.StateSyncKeeps)) == 2)

    run(work())


def entries_of(pair: Pair, side: str) -> list[str]:
    return pair.run(side, f"conntrack -L -d {VIP} 2>/dev/null").splitlines()


OVER_IPV6: Final = (
    "-p tcp --state ESTABLISHED -s 2001:db8:c::10 -d 2001:db8:f::1 "
    "--dst-nat fd01::2 --src-nat fd00::10"
)
OF_SCTP: Final = (
    f"-p sctp --state ESTABLISHED --orig-vtag 1 --reply-vtag 2 -s 192.0.2.10 -d {VIP} "
    "--dst-nat 10.0.0.2 --src-nat 10.9.0.10"
)


@pytest.mark.parametrize(
    ("entry", "listing"), [(OVER_IPV6, "-f ipv6"), (OF_SCTP, "-p sctp")], ids=["IPv6", "SCTP"]
)
def test_the_filter_lets_it_through(pair: Pair, entry: str, listing: str) -> None:
    async def work() -> None:
        async with both(pair):
            pair.run("a", f"conntrack -I {entry} --sport 1234 --dport 80 -t 300 -u ASSURED")
            await until(lambda: pair.entries("b", listing) == 1)

    run(work())


def test_what_traffic_keeps_alive_here_stays_alive_at_the_peer(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resends, "MIN_REFRESH_INTERVAL", 0.3)
    monkeypatch.setattr(kernel, "shortest_timeout", lambda: 1.0)
    for side in ("a", "b"):
        names = ("udp_timeout", "udp_timeout_stream", "tcp_timeout_established")
        pair.run(
            side, "sysctl -qw " + " ".join(f"net.netfilter.nf_conntrack_{name}=4" for name in names)
        )

    async def work() -> None:
        async with serving(pair) as servers, both(pair):
            flows: list[Flow | Datagrams] = [Datagrams(pair), Flow(pair, servers, ECHO, 0)]
            for flow in flows:
                await flow.open()
            for _ in range(16):
                assert all([await flow.alive() for flow in flows])
                await asyncio.sleep(0.5)
            assert pair.entries("b") == len(flows)
            for flow in flows:
                await flow.close()

    run(work())


def test_a_clean_stop_ends_it(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            await sides["a"].stop()
            assert sides["a"].process() == 0
            assert not (sides["a"].folder / "conntrackd.lock").exists()
            assert sides["a"].names[-1] == "state_sync_stopped"

    run(work())


def test_a_configuration_without_it_ends_what_an_earlier_director_left(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            await sides["a"].leave()
            sides["a"] = Side(pair, "a")
            await sides["a"].configure(None)
            await until(lambda: sides["a"].names)
            assert sides["a"].names == ["state_sync_stopped"]
            assert sides["a"].process() == 0

    run(work())


@pytest.mark.steady_clock(skip=False)
def test_a_missing_program_is_reported_once(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kernel, "PROGRAM", "no-such-program")

    async def work() -> None:
        side = Side(pair, "a")
        await until(lambda: side.names)
        side.keeper._process.next_try = 0.0
        await asyncio.sleep(0.5)
        assert side.names == ["state_sync_lost", "state_sync_cuts"]
        assert "Install the package conntrackd" in str(side.events[0])
        assert "is missing" in side.view.doubts[0]
        await side.stop()

    run(work())


def test_the_message_of_conntrackd_about_a_wrong_interface_is_reported(pair: Pair) -> None:
    async def work() -> None:
        side = Side(pair, "a")
        await side.configure(replace(spec("a"), interface="nosuch0"))
        await until(lambda: side.names)
        assert side.names == ["state_sync_lost", "state_sync_cuts"]
        assert "nosuch0" in str(side.events[0])
        await side.stop()

    run(work())


def test_an_external_conntrackd_is_watched_and_left_alone(pair: Pair) -> None:
    async def work() -> None:
        async with both(pair) as sides:
            process, path = sides["a"].process(), sides["a"].folder / "conntrackd.ctl"
            await sides["a"].leave()
            watcher = Side(pair, "a", "watcher")
            await watcher.configure(StateSyncSpec(external=True, socket=str(path)))
            await until(lambda: watcher.reported(events.StateSyncPeerFound))
            await watcher.stop()
            assert [one.how for one in watcher.reported(events.StateSyncStarted)] == ["external"]
            assert sides["a"].process() == process

    run(work())


def test_the_daemon_runs_it_and_a_killed_director_takes_it_along(pair: Pair) -> None:
    run_dir, file, log = pair.folder / "run", pair.folder / "a.conf", pair.folder / "a.log"
    run_dir.mkdir()
    file.write_text(CONFIG)
    control = Conntrackd(run_dir / "conntrackd.ctl")
    command = [sys.executable, "-m", "lvskeeper", "run", "-f", str(file)]
    command += ["--run-dir", str(run_dir)]
    with log.open("wb") as output, pair.inside("a"):
        daemon = subprocess.Popen(command, stdout=output, stderr=output)
    orphans = []

    def kill_parent(pid: int) -> bool:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            status = Path("/proc", str(pid), "status").read_text()
            os.kill(int(status.partition("PPid:")[2].split()[0]), signal.SIGKILL)
            orphans.append(pid)
        return bool(orphans)

    async def work() -> None:
        await until(lambda: log.read_text().count("state_sync_started") == 1)
        daemon.send_signal(signal.SIGUSR1)
        await until(lambda: "state_sync_report" in log.read_text())
        await until((run_dir / "control.sock").exists)
        shown = [*command[:3], "status", "sync", "--run-dir", str(run_dir)]
        text = (await asyncio.to_thread(subprocess.check_output, shown)).decode()
        assert "State sync (as of" in text
        assert "not configured" not in text
        # The daemon itself restarts conntrackd when its role changes, so any process ID can be old
        await until(lambda: (pid := control.process()) and kill_parent(pid))
        await until(lambda: log.read_text().count("state_sync_started") == 2)
        await until(lambda: control.process() not in {0, *orphans})
        await until(lambda: not any(map(alive, orphans)))
        daemon.terminate()
        await until(lambda: not control.process())
        await until(lambda: daemon.poll() is not None)

    try:
        run(work())
    finally:
        daemon.kill()
        daemon.wait(LIMIT)


def test_older_connections_are_copied_on_a_machine_without_protocol_names(pair):
    file = pair.folder / "a.conf"
    file.write_text(
        CONFIG.replace("virtual_router_id", "version 3\nadvert_int 0.1\nvirtual_router_id")
    )
    add_entries(pair, "a", 3)
    hide = '! test -e /etc/protocols || mount --bind /dev/null /etc/protocols; exec "$@"'
    command = ["unshare", "--mount", "sh", "-ec", hide, "sh", sys.executable, "-m", "lvskeeper"]
    command += ["run", "-f", str(file), "--run-dir", str(pair.folder / "run")]

    async def work():
        backup = Side(pair, "b")
        backup.keeper.follow_role(SyncRole(master=False))
        try:
            await until(lambda: pair.entries("b") == 3)
            await backup.keeper.poll()
            assert backup.view.refused == 0
        finally:
            await backup.stop()

    with pair.inside("a"):
        daemon = subprocess.Popen(command)
    try:
        with pair.inside("b"):
            run(work())
    finally:
        daemon.terminate()
        daemon.wait(LIMIT)


async def ask_from(pair: Pair, own_port: int, port: int) -> None:
    """Make a whole connection from *own_port*, which leaves no socket at the client."""
    with pair.inside(CLIENT):
        endpoint = socket.socket()
    endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    endpoint.bind(("", own_port))
    endpoint.setblocking(False)
    loop = asyncio.get_running_loop()
    with endpoint:
        async with asyncio.timeout(WAIT_TIMEOUT):
            await loop.sock_connect(endpoint, (VIP, port))
            await loop.sock_sendall(endpoint, b"ping\n")
            assert await loop.sock_recv(endpoint, 5) == b"ping\n"
            endpoint.shutdown(socket.SHUT_WR)
            assert not await loop.sock_recv(endpoint, 1)


@pytest.mark.parametrize("port", [ECHO, ECHO + PROXIED])
@pytest.mark.parametrize("comes_early", [False, True])
def test_the_port_of_an_ended_connection_works_at_the_new_master(
    pair: Pair, port: int, *, comes_early: bool
) -> None:
    def has_come():
        asked = f"nft list set inet {reused_ports.TABLE} asked4"
        return "expires" in pair.run("b", asked)

    async def work() -> None:
        async with serving(pair), both(pair) as sides:
            sides["b"].keeper.follow_role(SyncRole(master=False))
            pair.run("b", "nft -f -", data=reused_ports.render())
            await ask_from(pair, 10_000, port)
            await until(lambda: pair.entries("b", ENDED))
            await sides["a"].stop()  # as a second master, it would send the ended entry again
            pair.serve_by("b")
            sides["b"].keeper.follow_role(SyncRole(master=True))
            with pair.inside("b"), contextlib.closing(HoldSwitch()) as switch:
                assert switch.turn_on(60.0)
            again = ask_from(pair, 10_000, port)
            if comes_early:
                again = asyncio.create_task(again)
                await until(lambda: sides["b"]._held()[1] or has_come())
                assert pair.entries("b", ENDED)
            with pair.inside("b"), contextlib.closing(ConntrackClient()) as conntrack:
                list(mark_ended(conntrack))
            await again

    run(work())


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_backup_forgets_the_short_connections_of_a_gateway_too(pair, is_copied):
    pair.run("b", "nft -f -", data=copy_delay.render(30))
    entry, states = "-p tcp -s 192.0.2.98 -d 192.0.2.99 --dport 25", ("TIME_WAIT", "ESTABLISHED")
    for port, state in enumerate(states, 2000):
        details = f"--sport {port} --state {state} -t 120 --src-nat 192.0.2.97"
        pair.run("b", f"conntrack -I {entry} {details}")
    bits = 1 << copy_delay.DELAYED | is_copied << copy_delay.COPIED
    with pair.inside("b"), contextlib.closing(Labels()) as labels:
        labels.change(list(labels.entries(needs_label=False)), bits, bits)
    with pair.inside("b"), contextlib.closing(ConntrackClient()) as conntrack:
        list(forget_leftovers(conntrack))
    left = pair.run("b", f"conntrack -L {entry}")
    assert [state in left for state in states] == [is_copied, True]


@contextlib.asynccontextmanager
async def hiding_master(pair):
    """Yield both sides when the kernel of the master ``a`` has one hidden connection."""

    async def keep_sweeping():
        while True:
            await next(sides["a"].young.jobs()).work()
            await sides["a"].keeper.poll()

    pair.run("a", "sysctl -w net.netfilter.nf_conntrack_events=1")
    async with both(pair, copy_after=30) as sides:
        for name, side in sides.items():
            side.keeper.follow_role(SyncRole(master=name == "a"))
        await sides["a"].young.after_table(DirectorSpec(state_sync=spec("a", copy_after=30)))
        sweeping = asyncio.create_task(keep_sweeping())
        lease = f"nft list set inet {copy_delay.TABLE} {copy_delay.HIDING}"
        await until(lambda: "expires" in pair.run("a", lease))
        with pair.inside(CLIENT):
            short = socket.create_connection((VIP, GREETING))
        with short:
            short.shutdown(socket.SHUT_WR)
            await until(lambda: pair.entries("a", ENDED) == 1)
        sweeping.cancel()
        yield sides


def cause_many_events(pair):
    with pair.inside(CLIENT), socket.socket(type=socket.SOCK_DGRAM) as sender:
        for port in range(1000, 1600):
            sender.sendto(b"", (FRONT["a"], port))
    pair.run("a", f"conntrack -D -d {FRONT['a']}")


@pytest.mark.parametrize("trouble", ["new peer", "new conntrackd", "overrun"])
def test_hidden_connections_never_reach_conntrackd_but_the_open_ones_do(pair, monkeypatch, trouble):
    monkeypatch.setattr(peer, "PEER_TIMEOUT", SILENCE)
    monkeypatch.setattr(hiding, "RETRY_INTERVAL", 0.2)
    monkeypatch.setattr(hiding, "OVERRUN_REPORT_DELAY", 0.2)
    for name in ("NETLINK_BUFFER", "NETLINK_BUFFER_LIMIT"):
        monkeypatch.setattr(pure, name, 100_000)

    async def work():
        async with serving(pair) as servers, hiding_master(pair) as sides:
            master, process = sides["a"], sides["a"].process()
            flows = [Datagrams(pair), Flow(pair, servers, ECHO + PROXIED, 0)]
            if trouble == "new peer":
                await sides["b"].stop()
                await until(lambda: master.reported(events.StateSyncPeerLost))
            else:
                os.kill(process, signal.SIGSTOP)
            if trouble == "overrun":
                cause_many_events(pair)
            for flow in flows:
                await flow.open()
            if trouble == "new peer":
                sides["b"] = Side(pair, "b", copy_after=30)
            else:
                os.kill(process, signal.SIGCONT if trouble == "overrun" else signal.SIGKILL)

            await until(lambda: not master.allows_hiding)
            if trouble != "new peer":
                _, search = master.young.jobs()
                await asyncio.wait_for(search.wait(), LIMIT)
                await search.work()
            await until(lambda: pair.known("b") == len(flows))
            cache = pair.run("a", f"conntrackd -C {master.folder}/conntrackd.conf -i")
            assert (cache.count(f"dst={VIP} "), pair.entries("b", ENDED)) == (len(flows), 0)
            pair.serve_by("b")
            assert [await flow.alive() for flow in flows] == [True, True]
            if trouble != "overrun":
                pair.run("a", f"conntrack -D {ENDED}")
                await until(lambda: master.allows_hiding)
            for flow in flows:
                await flow.close()

    with pair.inside("a"):
        run(work())


def test_a_hiding_master_returns_the_connections_that_began_on_its_peer(pair, monkeypatch):
    monkeypatch.setattr(peer, "PEER_TIMEOUT", SILENCE)

    async def work():
        async with serving(pair) as servers, hiding_master(pair) as sides:
            master, flow = sides["a"], Flow(pair, servers, ECHO, 0)
            sides["b"].keeper.follow_role(SyncRole(master=False, others=True))
            await until(lambda: sides["b"].exchange.sends)
            pair.serve_by("b")
            await flow.open()
            await until(lambda: pair.entries("a", f"-p tcp --dport {ECHO}"))
            await sides["b"].stop()
            await until(lambda: master.reported(events.StateSyncPeerLost))
            pair.run("b", "conntrack -F")
            sides["b"] = Side(pair, "b", copy_after=30)

            _, search = master.young.jobs()
            await asyncio.wait_for(search.wait(), LIMIT)
            await search.work()
            await until(lambda: pair.known("b"))
            assert await flow.alive()
            await flow.close()

    with pair.inside("a"):
        run(work())


def test_a_new_conntrackd_sends_no_beacon_before_its_postponed_listing(pair, monkeypatch):
    monkeypatch.setattr(hiding, "RETRY_INTERVAL", 0.2)

    async def work():
        async with serving(pair), hiding_master(pair) as sides:
            master, beacon = sides["a"], "-s 127.0.0.2"
            master.keeper.follow_role(SyncRole(master=True, alone=True, masters=1))
            await master.configure(spec("a", copy_after=20, by_vrrp=True))
            _, search = master.young.jobs()
            await asyncio.wait_for(search.wait(), LIMIT)
            await search.work()
            await until(lambda: master.view.keeps)
            assert not pair.entries("a", beacon)

            pair.run("a", f"conntrack -D {ENDED}")
            await until(lambda: pair.entries("b", beacon))

    with pair.inside("a"):
        run(work())


def test_the_copy_of_an_ended_connection_does_not_count_as_hidden(pair):
    async def work():
        async with serving(pair) as servers, hiding_master(pair) as sides:
            await (flow := Flow(pair, servers, ECHO, 0)).open()
            assert await sides["a"].young.copy_all() == 1
            await until(lambda: pair.known("b") == 1)
            await flow.close()
            await until(lambda: pair.entries("b", ENDED) == 1)
        return sides["b"].young

    pair.run("b", "nft -f -", data=copy_delay.render(30))
    with pair.inside("a"):
        young = asyncio.run(work())
    with pair.inside("b"):
        assert not asyncio.run(young.has_hidden())


def test_a_backup_that_has_booted_waits_for_the_beacon(pair, monkeypatch):
    monkeypatch.setattr(peer, "PEER_TIMEOUT", 10 * LIMIT)
    monkeypatch.setattr(readiness, "REFILL_END_DELAY", 0)

    async def work():
        async with serving(pair) as servers, both(pair, by_vrrp=True) as sides:
            backup, flow = sides["b"].keeper, Flow(pair, servers, ECHO, 0)
            await flow.open()
            sides["a"].keeper.follow_role(SyncRole(master=True))
            await until(lambda: pair.known("b") == 1)
            for _ in range(3):
                await backup.poll()
            assert not backup.exchange.outlook.is_filled
            with contextlib.closing(Beacon()) as beacon:
                with pair.inside("a"):
                    beacon.place()
                await until(lambda: backup.exchange.outlook.is_filled)
            await flow.close()

    with pair.inside("b"):
        run(work())
