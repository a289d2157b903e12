"""The loop of checks: what asks the same is one probe, and nothing comes all at once."""

import asyncio
import contextlib
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from support import waiting
from support.harness.replace_fields import replace
from support.networks.fullnat_net import empty_namespace, run
from support.traffic.http_servers import answer, blackhole, free_port, http, serving, tcp
from support.waiting import LIMIT

from lvskeeper.core.health.checker import State
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import (
    CheckUnknown,
    PoolEffect,
    ProbeFailed,
    QuorumLost,
    ServerDown,
    ServerUp,
    WeightChanged,
)
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.schedule import TICKS
from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    FileNumber,
    Phase,
    ProbeResult,
    QuorumSpec,
    TcpOffer,
    Udp,
)
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.checks import health_loop as health
from lvskeeper.daemon.director.checks import probe_lateness, probe_targets
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.ipc.bfd import SessionChanged, SessionStatus
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

ADDRESS = parse_address("192.0.2.1")
KEY = DestKey(ADDRESS, 80)
KEY_0 = DestKey(ADDRESS, 0)

Effects = list[tuple[str, PoolEffect[DestKey]]]


def pool_of(*checks: CheckSpec, weight: int = 1) -> Pool[DestKey]:
    """Return a pool that has begun, with a server for each check."""
    servers = [
        Server(DestKey(ADDRESS, number), weight, (check,)) for number, check in enumerate(checks)
    ]
    pool = Pool(servers, QuorumSpec(), asyncio.get_running_loop().time())
    pool.start()
    return pool


def carried(old: Pool[DestKey], *checks: CheckSpec) -> Pool[DestKey]:
    """Return what a reload makes of a pool."""
    now = asyncio.get_running_loop().time()
    servers = [Server(DestKey(ADDRESS, number), 1, (check,)) for number, check in enumerate(checks)]
    pool = Pool(servers, QuorumSpec(), now)
    pool.carry(old)
    return pool


@asynccontextmanager
async def running() -> AsyncIterator[tuple[HealthLoop, Effects]]:
    """Run a loop; yield it and its reports."""
    emitted: Effects = []
    loop = HealthLoop(
        lambda name, effects: emitted.extend((name, effect) for effect in effects),
        lambda *_: None,
        lambda _: None,
    )
    yield loop, emitted
    await loop.close()


async def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < end, "it did not come about"
        await asyncio.sleep(0.005)


def counting() -> tuple[list[float], Callable[..., Awaitable[None]]]:
    """Return the times at which somebody came, and the handler that notes them."""
    times: list[float] = []

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        times.append(time.monotonic())
        await answer(b"HTTP/1.0 200 OK\r\n\r\n")(reader, writer)

    return times, handle


async def test_who_asks_the_same_shares_one_probe() -> None:
    times, handle = counting()
    async with serving(handle) as port, running() as (loop, emitted):
        check = replace(http(port), delay_loop=0.2)
        pools = {str(number): pool_of(check) for number in range(20)}
        pools["alpha"] = pool_of(replace(check, alpha=True))
        pools["slower"] = pool_of(replace(check, delay_loop=0.4))
        await loop.replace(pools)
        checkers = [one for pool in pools.values() for _, one in pool.checkers]
        await until(lambda: all(one.state is State.UP for one in checkers))
        before = len(times)
        await asyncio.sleep(1)
        # Five of those who ask every 0.2 s, and two or three of the one who asks every 0.4 s.
        assert 5 <= len(times) - before <= 10
        results = {id(one.last) for name, pool in pools.items() if name != "slower"
                   for _, one in pool.checkers}  # fmt: skip
        assert len(results) == 1
    assert {name for name, _ in emitted} == {"alpha"}


async def test_a_shared_failure_takes_down_the_server_of_each() -> None:
    async with serving(answer(b"HTTP/1.0 503 Busy\r\n\r\n")) as port, running() as (loop, emitted):
        await loop.replace({name: pool_of(replace(http(port), delay_loop=30)) for name in "ab"})
        await until(lambda: len(emitted) == 4)
        downs = [(name, effect) for name, effect in emitted if isinstance(effect, ServerDown)]
    assert [name for name, _ in downs] == ["a", "b"]
    assert downs[0][1].result is downs[1][1].result
    assert downs[0][1].result.detail == "status 503, wanted 200-299"


async def test_a_reload_takes_a_probe_on_its_way_along() -> None:
    with blackhole() as hole:
        slow = replace(tcp(hole, limit=0.5), delay_loop=60, retry=0)
        async with running() as (loop, emitted):
            first, second = pool_of(slow), pool_of(slow)
            await loop.replace({"a": first, "b": second})
            await until(lambda: all(one.in_flight for _, one in first.checkers))
            # Another rhythm for one of them; the other one leaves.
            faster = carried(first, replace(slow, delay_loop=0.7))
            await loop.replace({"a": faster})
            assert loop._runner.running == 1
            await until(lambda: emitted)
            ((_, checker),) = faster.checkers
            assert checker.state is State.DOWN
            await until(lambda: checker.in_flight)  # it goes on in its new rhythm
            await loop.replace({})
            assert loop._runner.running == 0
    assert {name for name, _ in emitted} == {"a"}


async def test_who_comes_while_a_probe_runs_shares_it() -> None:
    with blackhole() as hole:
        slow = replace(tcp(hole, limit=1.5), delay_loop=60, retry=0)
        async with running() as (loop, emitted):
            first, second = pool_of(slow), pool_of(slow)
            await loop.replace({"a": first})
            await until(lambda: loop._runner.running)
            await loop.replace({"a": first, "b": second})
            ((_, one),), ((_, two),) = first.checkers, second.checkers
            await until(lambda: two.in_flight)
            assert loop._runner.running == 1
            await until(lambda: one.state is two.state is State.DOWN)
            assert one.last is two.last
    assert [name for name, effect in emitted if isinstance(effect, ServerDown)] == ["a", "b"]


@pytest.mark.parametrize(("delay_loop", "span"), [(2.0, 1.5), (1.0, 1.0), (60.0, 1.5)])
async def test_many_that_begin_at_once_are_no_herd(delay_loop: float, span: float) -> None:
    async with running() as (loop, _):
        now = asyncio.get_running_loop().time()
        spec = replace(tcp(1), delay_loop=delay_loop)
        # Each asks with a limit of its own, so that none shares its probe.
        pool = pool_of(*(replace(spec, connect_timeout=5 + n / 1000) for n in range(1500)))
        await loop.replace({"a": pool})
        dues = [checker.due - now for _, checker in pool.checkers]
        tenths = Counter(int(due * 10) for due in dues)
        assert max(dues) - min(dues) < span + 0.01
        assert max(tenths.values()) < 2 * 1500 / (10 * span)


async def test_a_reload_that_asks_more_often_makes_no_herd() -> None:
    now = asyncio.get_running_loop().time()
    spec = replace(tcp(1), delay_loop=60.0)
    pool = pool_of(*(replace(spec, connect_timeout=5 + n / 1000) for n in range(1500)))
    for number, (key, checker) in enumerate(pool.checkers):
        for started in (now - 60 - number / 25, now - number / 25):
            checker.on_start(started)
            pool.on_result(key, checker, ProbeResult(Phase.DONE), started)
    often = carried(pool, *(replace(one.spec, delay_loop=2.0) for _, one in pool.checkers))
    dues = [max(checker.due, now) - now for _, checker in often.checkers]
    tenths = Counter(int(due * 10) for due in dues)
    assert max(dues) < 3
    assert max(tenths.values()) < 2 * 1500 / 20


async def test_many_that_rested_make_no_herd_when_they_go_on() -> None:
    async with running() as (loop, _):
        spec = replace(tcp(1), delay_loop=60.0)
        pool = pool_of(*(replace(spec, connect_timeout=5 + n / 1000) for n in range(3000)))
        loop.pause(frozenset("a"))
        await loop.replace({"a": pool})
        now = asyncio.get_running_loop().time()
        for key, checker in pool.checkers:
            checker.on_start(now - 100)
            pool.on_result(key, checker, ProbeResult(Phase.DONE), now - 100)
        loop.pause(frozenset())
        tenths = Counter(int((tick / TICKS - now) * 10) for tick in loop._wheel._ticks.values())
        assert tenths.total() == 3000
        assert max(tenths.values()) < 2 * 100
        pool = carried(pool, *(one.spec for _, one in pool.checkers))
        dues = [checker.due for _, checker in pool.checkers]
    assert sum(due < now + 1 for due in dues) < 2 * 1000


async def test_who_goes_on_does_not_put_off_the_probe_of_others() -> None:
    async with running() as (loop, _):
        spec = replace(tcp(1), delay_loop=60.0)
        pools = {name: pool_of(*(replace(spec, port=1 + n) for n in range(20))) for name in "ab"}
        loop.pause(frozenset("a"))
        await loop.replace(pools)
        before = dict(loop._wheel._ticks)
        time.sleep(0.05)  # noqa: ASYNC251 - so that none of them is started meanwhile
        loop.pause(frozenset())
        after = loop._wheel._ticks
        assert all(after[target] <= tick for target, tick in before.items())


async def test_after_a_stall_no_turn_starts_more_than_its_share(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(health, "MAX_STARTS", 3)
    turns: Counter[float] = Counter()
    async with serving(answer(b"")) as port, running() as (loop, _):
        pool = pool_of(*(tcp(port, limit=5 + n / 10) for n in range(20)))
        start = loop._runner.start

        def noted(probe: probe_targets.Probe, spec: CheckSpec) -> None:
            turns[loop._last_tick] += 1
            start(probe, spec)

        monkeypatch.setattr(loop._runner, "start", noted)
        await loop.replace({"a": pool})
        time.sleep(1.1)  # noqa: ASYNC251 - this is the stall
        await until(lambda: all(one.last for _, one in pool.checkers))
    assert turns.total() == 20
    assert max(turns.values()) <= 3


async def test_a_check_without_a_result_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(health, "SILENCE_SCAN_INTERVAL", 0.05)
    async with running() as (loop, emitted):
        # The probe never runs: the file is not watched any more.
        file = FileNumber("/proc/self/none")
        spec = CheckSpec(
            CheckKind.FILE, ADDRESS, 80, delay_loop=0.1, connect_timeout=0.1, file=file
        )
        pool = pool_of(spec)
        await loop.replace({"a": pool})
        assert loop._files is not None
        loop._files.follow([])
        await until(lambda: any(isinstance(effect, CheckUnknown) for _, effect in emitted))
    ((_, checker),) = pool.checkers
    assert (checker.state, checker.up) == (State.UNKNOWN, True)


async def test_a_look_at_checks_that_share_a_probe_is_short_and_passes_over_none(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(health, "SILENCE_SCAN_INTERVAL", 0.02)
    monkeypatch.setattr(health, "MAX_CHECKS_PER_SCAN", 4)
    looks: Counter[float] = Counter()
    names: set[str] = set()

    def note(name: str, effects: list[PoolEffect[DestKey]]) -> None:
        if any(isinstance(effect, CheckUnknown) for effect in effects):
            looks[loop._scan_timer.when()] += 1
            names.add(name)

    loop = HealthLoop(note, lambda *_: None, lambda _: None)
    file = FileNumber("/proc/self/none")
    spec = CheckSpec(CheckKind.FILE, ADDRESS, 80, delay_loop=0.1, connect_timeout=0.1, file=file)
    pools = {str(number): pool_of(spec) for number in range(30)}
    await loop.replace(pools)
    assert loop._files is not None
    loop._files.follow([])  # the probe never runs
    await until(lambda: names == pools.keys())
    await loop.close()
    assert max(looks.values()) == 4


async def test_no_change_of_a_file_is_missed(tmp_path: Path) -> None:
    number = tmp_path / "number"
    number.write_text("0")
    check = CheckSpec(CheckKind.FILE, ADDRESS, 80, delay_loop=0.01, file=FileNumber(str(number)))
    async with running() as (loop, emitted):
        pool = pool_of(check, weight=5)
        await loop.replace({"web": pool})
        ((key, checker),) = pool.checkers

        async def until_weight(weight: int) -> None:
            await until(lambda: pool.serving().servers[0].weight == weight)

        await until_weight(5)
        await until(lambda: checker.last)
        # From now on only news of the file can bring it forward.
        slow = Pool(
            [Server(key, 5, (replace(check, delay_loop=60),))],
            QuorumSpec(),
            asyncio.get_running_loop().time(),
        )
        slow.carry(pool)
        pool = slow
        await loop.replace({"web": pool})
        for value in (3, 7, 0, 2):
            number.write_text(str(value))
            await until_weight(5 + value)
        await until(lambda: not checker.in_flight)
        # The probe has looked, its result is on its way, and the number changes again.
        (target,) = loop._targets.by_spec.values()
        loop._start(target, asyncio.get_running_loop().time())
        loop._wheel.remove(target)
        loop._on_file(str(number))
        assert target in loop._again
        await until(lambda: not loop._again)
        await until(lambda: target in loop._wheel)
    assert all(isinstance(effect, WeightChanged) for _, effect in emitted)


async def test_a_file_that_changes_amid_the_close_is_nobodys_business(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    number = tmp_path / "number"
    number.write_text("0")
    spec = CheckSpec(CheckKind.FILE, ADDRESS, 80, delay_loop=0.3, file=FileNumber(str(number)))
    bugs: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: bugs.append(context))
    async with running() as (loop, _):
        pool = pool_of(spec)
        await loop.replace({"web": pool})
        ((_, checker),) = pool.checkers
        await until(lambda: checker.last)

        async def slow() -> None:
            number.write_text("5")
            await asyncio.sleep(0.1)  # scripts take their time to end

        monkeypatch.setattr(loop._scripts, "close", slow)
    assert bugs == []


async def test_checks_pause_unless_another_pool_needs_them_and_resume_afterwards() -> None:
    times, handle = counting()
    async with serving(handle) as port, running() as (loop, emitted):
        check = replace(http(port), delay_loop=0.1)
        pools = {"a": pool_of(check), "b": pool_of(check)}
        await loop.replace(pools)
        ((_, first),) = pools["a"].checkers
        await until(lambda: first.last)
        loop.pause(frozenset("a"))
        await until(lambda: not first.in_flight)
        last, count = first.last, len(times)
        await until(lambda: len(times) > count + 3)  # the other one is asked still
        assert first.last is last
        loop.pause(frozenset("ab"))
        await until(lambda: not loop._runner.running)
        count = len(times)
        await asyncio.sleep(0.3)
        assert len(times) == count
        loop.pause(frozenset())
        await until(lambda: first.last is not last)
    assert emitted == []


async def test_reloads_in_a_row_do_not_put_the_first_probe_off() -> None:
    times, handle = counting()
    async with serving(handle) as port, running() as (loop, _):
        check = replace(http(port), delay_loop=1.0)
        pool = pool_of(check)
        began = time.monotonic()
        while not times:
            await loop.replace({"a": pool})
            pool = carried(pool, check)
            await asyncio.sleep(0.05)
            assert time.monotonic() < began + 5, "its first probe never comes"


async def test_a_probe_that_is_due_while_a_reload_is_under_way_just_starts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Long:
        """Others have their turn at each step."""

        async def yield_if_used(self) -> None:
            await asyncio.sleep(0.002)

    times, handle = counting()
    async with serving(handle) as port, running() as (loop, _):
        checks = [replace(http(port), port=port, delay_loop=0.05 + n / 1000) for n in range(20)]
        with monkeypatch.context() as patched:
            patched.setattr(health, "TimeSlice", Long)
            patched.setattr(probe_targets, "TimeSlice", Long)
            pools = {str(number): pool_of(check) for number, check in enumerate(checks)}
            await loop.replace({"0": pools["0"]})
            await loop.replace(pools)
        await until(lambda: len(times) > 20)


async def test_a_reload_after_a_cancelled_one_has_each_check_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Cancelled:
        async def yield_if_used(self) -> None:
            raise asyncio.CancelledError

    async with serving(answer(b"HTTP/1.0 200 OK\r\n\r\n")) as port, running() as (loop, _):
        pools = {name: pool_of(replace(http(port), delay_loop=30)) for name in "abc"}
        await loop.replace({"a": pools["a"], "b": pools["b"]})
        with monkeypatch.context() as patched:
            patched.setattr(health, "TimeSlice", Cancelled)
            patched.setattr(probe_targets, "TimeSlice", Cancelled)
            with pytest.raises(asyncio.CancelledError):
                await loop.replace({"b": pools["b"], "c": pools["c"]})
        await loop.replace({"b": pools["b"], "c": pools["c"]})
        (target,) = loop._targets.by_spec.values()
        assert [member.name for member in target.members] == ["b", "c"]


async def test_a_probe_that_starts_amid_a_reload_is_not_the_last_of_a_check_with_a_new_rhythm(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(0.1)
        await answer(b"HTTP/1.0 200 OK\r\n\r\n")(reader, writer)

    async with serving(handle) as port, running() as (loop, _):
        check = replace(http(port), delay_loop=0.25)
        other = pool_of(replace(check, delay_loop=30))
        pools = {"other": other, "a": pool_of(check), "b": pool_of(check)}
        await loop.replace(pools)
        await until(lambda: all(one.last for pool in pools.values() for _, one in pool.checkers))

        class UntilItRuns:
            """The reload takes as long as it takes the next probe to begin."""

            async def yield_if_used(self) -> None:
                await until(lambda: loop._runner.running)

        pools = pools | {"b": carried(pools["b"], replace(check, delay_loop=0.2))}
        with monkeypatch.context() as patched:
            patched.setattr(health, "TimeSlice", UntilItRuns)
            patched.setattr(probe_targets, "TimeSlice", UntilItRuns)
            await loop.replace(pools)
        ((_, second),) = pools["b"].checkers
        assert second.in_flight
        await until(lambda: not second.in_flight)
        last = second.last
        await until(lambda: second.last is not last)
        assert {target.spec.delay_loop for target in loop._targets.by_spec.values()} == {
            0.2,
            0.25,
            30,
        }
        assert all(
            target in loop._wheel or target.probe for target in loop._targets.by_spec.values()
        )
        assert len(loop._wheel) + loop._runner.running <= len(loop._targets.by_spec)


async def test_probes_are_counted_once_and_kept_for_a_recording() -> None:
    busy = b"HTTP/1.0 503 Busy\r\n\r\n"
    async with serving(answer(busy)) as port, running() as (loop, _):
        # The same check of two virtual servers is one probe
        await loop.replace({name: pool_of(replace(http(port), delay_loop=30)) for name in "ab"})
        await until(lambda: loop.tally.kinds)
        tally = loop.tally.kinds[CheckKind.HTTP]
        flight = await loop.history.flight()
    assert (tally.good, tally.bad, tally.broken) == (0, 1, 0)
    (probe,) = flight.latest
    assert flight.bad == (probe,)
    assert (probe.ok, probe.phase) == (False, "status")
    assert probe.check.startswith("HTTP_GET ")
    assert "503" in probe.detail


@pytest.mark.integration
@pytest.mark.root
async def test_a_udp_server_that_is_switched_off_stays_down_until_it_is_back() -> None:
    with empty_namespace():
        run("ip link set lo up; echo 0 0 > /proc/sys/net/ipv4/ping_group_range")
        run("ip link add near0 type veth peer name far0; ip link set near0 up; ip link set far0 up")
        run("ip addr add 192.0.2.1/24 dev near0")
        run("echo 1 > /proc/sys/net/ipv4/neigh/near0/mcast_solicit")
        run("echo 300 > /proc/sys/net/ipv4/neigh/near0/retrans_time_ms")
        # The host is found to be gone only after the server has been silent for long enough.
        check = CheckSpec(
            CheckKind.UDP, parse_address("192.0.2.9"), 514, connect_timeout=0.1, delay_loop=0.1,
            retry=1, delay_before_retry=0.05, udp=Udp(),
        )  # fmt: skip
        async with running() as (loop, emitted):
            await loop.replace({"syslog": pool_of(check)})
            await until(lambda: loop.tally.kinds[CheckKind.UDP].bad >= 5 if emitted else False)
            assert [type(effect) for _, effect in emitted] == [ServerDown, QuorumLost]
            emitted.clear()
            with socket.socket(type=socket.SOCK_DGRAM) as server:
                server.bind(("", 514))
                run("ip addr add 192.0.2.9/32 dev lo")
                await until(lambda: emitted)
            assert isinstance(emitted[0][1], ServerUp)


async def test_a_bfd_check_follows_its_session_at_once() -> None:
    check = CheckSpec(CheckKind.BFD, ADDRESS, 80, session="peer", retry=0)

    def change(status: SessionStatus, reason: str = "") -> SessionChanged:
        return SessionChanged("peer", status, reason, 0.0)

    async with running() as (loop, emitted):
        await loop.replace({"web": pool_of(check)})
        loop.on_session(change(SessionStatus.DOWN, "no packet for 50 ms"))
        await until(lambda: any(isinstance(one, ServerDown) for _, one in emitted))
        (down,) = (one for _, one in emitted if isinstance(one, ServerDown))
        assert down.result.detail == "the BFD session is down: no packet for 50 ms"
        loop.on_session(change(SessionStatus.UP))
        await until(lambda: any(isinstance(one, ServerUp) for _, one in emitted))


async def test_tcp_options_are_read_only_if_they_are_wanted() -> None:
    offers: list[TcpOffer] = []
    loop = HealthLoop(lambda *_: None, lambda *offer: offers.append(offer[-1]), lambda _: None)
    async with serving(answer(b"HTTP/1.0 200 OK\r\n\r\n")) as port:
        for check in (replace(tcp(port), delay_loop=0.05), replace(http(port), delay_loop=0.05)):
            loop.read_tcp_options(wanted=False)
            server = Server(DestKey(check.address, port), 1, (check,))
            pool = Pool([server], QuorumSpec(), time.monotonic())
            pool.start()
            await loop.replace({"a": pool})
            ((_, checker),) = pool.checkers
            await until(lambda one=checker: one.last)
            assert not offers
            loop.read_tcp_options(wanted=True)
            await until(lambda: offers)
            offers.clear()
    await loop.close()


async def test_results_wait_until_new_pools_have_taken_over() -> None:
    async with running() as (loop, emitted):
        check = replace(tcp(1), delay_loop=60, retry=0)  # a closed port
        first = pool_of(check)
        await loop.replace({"a": first})
        async with loop.hold():
            ((_, checker),) = first.checkers
            await until(lambda: loop._held)
            assert checker.in_flight
            second = carried(first, replace(check, delay_loop=30))
            await loop.replace({"a": second})
        assert [effect.key for _, effect in emitted if isinstance(effect, ServerDown)] == [KEY_0]
        assert not second.servers[KEY_0].up
        assert first.servers[KEY_0].up


async def test_no_probe_starts_before_the_first_table():
    times, handle = counting()
    async with serving(handle) as port, running() as (loop, _):
        pool = pool_of(replace(tcp(port), delay_loop=0.01))
        async with loop.postpone():
            await loop.replace({"a": pool})
            (_, checker), began = next(iter(pool.checkers)), time.monotonic()
            await until(lambda: time.monotonic() > began + 0.1)
            assert checker.fresh
        await until(lambda: times)


async def test_checks_that_cannot_keep_up_are_late_and_reported_once(monkeypatch):
    monkeypatch.setattr(probe_lateness, "MAX_START_DELAY", 0.1)
    monkeypatch.setattr(health, "SILENCE_SCAN_INTERVAL", 0.02)
    events = []
    async with serving(answer(b"")) as port, running() as (loop, emitted):
        loop.lateness._emit = events.append
        with monkeypatch.context() as busy:
            busy.setattr(health.ProbeRunner, "backlog", health.MAX_STARTS)
            await loop.replace({"a": pool_of(tcp(port))})
            await until(lambda: loop.lateness.seconds > 0.3)
        await until(lambda: not loop.lateness.seconds)
    assert [event.NAME for event in events] == ["checks_late", "checks_on_time"]
    assert not any(isinstance(effect, ServerDown) for _, effect in emitted)


@pytest.mark.parametrize("cause", ["refusal", "router"])
async def test_a_kept_connection_does_not_hide_a_closed_port(cause: str) -> None:
    answered = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(b"HTTP/1.1 204 None\r\n\r\n")
                answered.set()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    spec = http(server.sockets[0].getsockname()[1])
    spec = replace(spec, reconnect_interval=1e9, delay_loop=0.05, retry=0)
    async with running() as (loop, effects):
        await loop.replace({"web": pool_of(spec)})
        await answered.wait()
        server.close()
        for _ in range(2):
            answered.clear()
            await answered.wait()
        assert not effects
        loop.reconnect([spec.address]) if cause == "refusal" else loop.check_now({spec.address})
        await waiting.until(lambda: any(isinstance(effect, ServerDown) for _, effect in effects))


@pytest.mark.parametrize("cause", ["a suspect", "the router"])
async def test_no_early_check_uses_up_a_retry(cause: str) -> None:
    closed = replace(http(free_port()), delay_loop=0.05, retry=1, delay_before_retry=1e9)
    other = replace(
        closed, port=free_port(), retry=20, delay_before_retry=0.05, address=bytes((127, 0, 0, 2))
    )
    async with running() as (loop, effects):
        pools = {"web": pool_of(closed), "clock": pool_of(other)}
        for pool in pools.values():
            for _, checker in pool.checkers:
                checker.prior = True
        await loop.replace(pools)
        await waiting.until(lambda: any(name == "web" for name, _ in effects))
        loop.start_early([closed]) if cause == "a suspect" else loop.check_now({closed.address})
        await waiting.until(lambda: any(isinstance(effect, ServerDown) for _, effect in effects))
    assert [type(effect) for name, effect in effects if name == "web"] == [ProbeFailed]
