import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio
from support.harness.process_state import alive
from support.paths import ROOT
from support.waiting import LIMIT, until

from lvskeeper.daemon.ipc.packets import PacketSocket, packet_pair
from lvskeeper.daemon.notify import script_queue
from lvskeeper.daemon.notify.script_queue import MAX_WAITING, ScriptOutcome, ScriptQueue
from lvskeeper.daemon.scripts import host as script_host
from lvskeeper.daemon.scripts.child import MAX_OUTPUT, OURSELVES, Identity
from lvskeeper.daemon.scripts.host import Ended, Run, ToRole, Unstarted
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.keepalived_rules import KeepalivedRules

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]


def sh(text: str) -> Script:
    return Script(("/bin/sh", "-c", text))


class Outcomes:
    def __init__(self) -> None:
        self.all: list[ScriptOutcome] = []
        self.waiting: list[tuple[str, Script, Script]] = []
        self._changed = asyncio.Event()

    def waits(self, subject: str, script: Script, running: Script) -> None:
        self.waiting.append((subject, script, running))

    def __call__(self, outcome: ScriptOutcome) -> None:
        self.all.append(outcome)
        self._changed.set()

    async def wait_for(self, count: int) -> list[ScriptOutcome]:
        async with asyncio.timeout(LIMIT):
            while len(self.all) < count:
                self._changed.clear()
                await self._changed.wait()
        return self.all


@pytest_asyncio.fixture
async def outcomes() -> Outcomes:
    return Outcomes()


@asynccontextmanager
async def queue(
    outcomes: Outcomes, *, kill_delay: float = 0.3, deadline: float = 5, limit: int = 8
) -> AsyncIterator[ScriptQueue]:
    runner = ScriptRunner(kill_delay=kill_delay)
    made = ScriptQueue(outcomes, runner, limit=limit, on_waiting=outcomes.waits)
    made.configure(secure=False, ready=False, timeout=deadline)
    yield made
    await made.close(0)
    await runner.close()


@pytest_asyncio.fixture
async def runner(outcomes: Outcomes) -> AsyncIterator[ScriptQueue]:
    async with queue(outcomes) as made:
        yield made


async def gone(pid: int) -> bool:
    for _ in range(100):
        if not alive(pid):
            return True
        await asyncio.sleep(0.02)
    return False


async def test_outcome_of_a_good_script(runner: ScriptQueue, outcomes: Outcomes) -> None:
    script = sh("echo to the log; echo and errors >&2")
    runner.submit("web a", [script], {})
    [outcome] = await outcomes.wait_for(1)
    assert outcome.ok
    assert (outcome.subject, outcome.argv, outcome.status) == ("web a", script.argv, 0)
    assert outcome.output == "to the log\nand errors"
    assert (outcome.signal, outcome.timed_out, outcome.error, outcome.skipped) == (
        None, False, "", 0,
    )  # fmt: skip
    assert 0 < outcome.seconds < 5


@pytest.mark.parametrize(
    ("text", "status", "number"), [("exit 3", 3, None), ("kill -USR1 $$", None, signal.SIGUSR1)]
)
async def test_status_and_signal(
    runner: ScriptQueue, outcomes: Outcomes, text: str, status: int | None, number: int | None
) -> None:
    runner.submit("a", [sh(text)], {})
    [outcome] = await outcomes.wait_for(1)
    assert (outcome.status, outcome.signal, outcome.ok) == (status, number, False)


@pytest.mark.parametrize(
    ("script", "error"),
    [
        (Script(("/nowhere/at/all",)), "no such file or directory"),
        (Script(("/etc/passwd",)), "permission denied"),
        (Script(("/bin/true",), user="no-such-user"), "no-such-user"),
        (Script(("/bin/true",), group="no-such-group"), "no-such-group"),
        (Script(("/bin/true", "a\0b")), "null byte"),
    ],
)
async def test_a_script_that_cannot_start_says_why(
    runner: ScriptQueue, outcomes: Outcomes, script: Script, error: str
) -> None:
    runner.submit("a", [script], {})
    runner.submit("a", [sh("exit 0")], {})
    failed, following = await outcomes.wait_for(2)
    assert error in failed.error
    assert (failed.status, failed.signal, failed.ok) == (None, None, False)
    assert following.ok


async def test_environment_is_the_daemons_with_the_facts(
    runner: ScriptQueue, outcomes: Outcomes, monkeypatch: pytest.MonkeyPatch
) -> None:
    of_systemd = dict.fromkeys(("NOTIFY_SOCKET", "INVOCATION_ID", "RUNTIME_DIRECTORY"), "x")
    own = {"PORT": "80", "PYTHONHOME": "/nowhere", "PATH": "/opt/bin:/bin"}
    monkeypatch.setattr(os, "environ", own | of_systemd)
    facts = {"event": "real server down", "reason": "x; rm -rf $HOME `id`"}
    runner.submit("a", [Script(("env",))], facts)
    [outcome] = await outcomes.wait_for(1)
    assert sorted(outcome.output.splitlines()) == [
        "LANG=C.UTF-8",
        "LVSKEEPER_EVENT=real server down",
        "LVSKEEPER_REASON=x; rm -rf $HOME `id`",
        "PATH=/opt/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin",
        "PORT=80",
        "PYTHONHOME=/nowhere",
    ]


async def test_arguments_see_no_shell(runner: ScriptQueue, outcomes: Outcomes) -> None:
    runner.submit("a", [Script(("/bin/echo", "$HOME", ";", "*"))], {})
    [outcome] = await outcomes.wait_for(1)
    assert outcome.output == "$HOME ; *"


async def test_own_session_and_empty_input(runner: ScriptQueue, outcomes: Outcomes) -> None:
    runner.submit("a", [sh("cat; cut -d' ' -f1,5,6 /proc/$$/stat; pwd")], {})
    [outcome] = await outcomes.wait_for(1)
    ids, directory = outcome.output.splitlines()
    pid, group, session = ids.split()
    assert pid == group == session
    assert int(session) != os.getsid(0)
    assert directory == "/"


async def test_one_subject_runs_in_order_others_beside_it(
    runner: ScriptQueue, outcomes: Outcomes
) -> None:
    for number in range(4):
        runner.submit("a", [sh(f"sleep 0.{3 - number}; echo a{number}")], {})
    runner.submit("b", [sh("echo b")], {})
    reported = [outcome.output for outcome in await outcomes.wait_for(5)]
    assert reported[0] == "b"
    assert reported[1:] == ["a0", "a1", "a2", "a3"]


def until_there(path: Path) -> str:
    return f"until [ -e {path} ]; do sleep 0.02; done"


def as_keepalived(text: str) -> Script:
    return Script(("/bin/sh", "-c", text), rules=KeepalivedRules())


async def test_a_script_that_waits_for_an_earlier_one_is_reported(runner, outcomes, tmp_path):
    slow, second, later = sh(until_there(tmp_path / "go")), sh("echo second"), sh("echo later")
    runner.submit("a", [slow, second], {})
    runner.submit("a", [later], {})
    await until(lambda: len(outcomes.waiting) == 2)
    assert set(outcomes.waiting) == {("a", second, slow), ("a", later, slow)}
    assert outcomes.all == []
    (tmp_path / "go").touch()
    assert [outcome.output for outcome in await outcomes.wait_for(3)] == ["", "second", "later"]


async def test_under_the_name_keepalived_a_slow_script_delays_no_later_one(
    runner, outcomes, tmp_path
):
    """Each script can end only after all later ones have begun."""
    files = [tmp_path / str(number) for number in range(MAX_WAITING)]
    for file in files:
        runner.submit("a", [as_keepalived(f"touch {file}; {until_there(files[-1])}")], {})
    assert all(outcome.ok for outcome in await outcomes.wait_for(len(files)))


async def test_under_the_name_keepalived_a_late_start_does_not_shorten_the_wait(
    runner, outcomes, tmp_path, monkeypatch
):
    """The script host is frozen for longer than the wait; each script is quicker than the last."""
    monkeypatch.setattr(script_queue, "ORDER_TIMEOUT", 2.0)
    monkeypatch.setattr(script_queue, "REPORT_DELAY", 2.1)
    runner.submit("a", [sh("echo $PPID")], {})
    host = int((await outcomes.wait_for(1))[0].output)
    os.kill(host, signal.SIGSTOP)
    for state, seconds in (("FAULT", 0.1), ("BACKUP", 0.05), ("MASTER", 0)):
        runner.submit("a", [as_keepalived(f"sleep {seconds}; echo {state} >>{tmp_path}/log")], {})
    runner.submit("b", [sh("true"), sh("true")], {})
    await until(lambda: outcomes.waiting)
    os.kill(host, signal.SIGCONT)
    await outcomes.wait_for(6)
    assert (tmp_path / "log").read_text().split() == ["FAULT", "BACKUP", "MASTER"]


async def test_without_a_limit_no_subject_waits_for_another(outcomes, tmp_path):
    """Each script ends when the FIFO is closed, which happens after all have begun."""
    os.mkfifo(fifo := tmp_path / "fifo")
    writer = os.open(fifo, os.O_RDWR)
    async with queue(outcomes, deadline=0, limit=0) as runner:
        for number in range(255):
            runner.submit(str(number), [sh(f"exec <{fifo}; : >{tmp_path}/{number}.on; read x")], {})
        await until(lambda: len([*tmp_path.glob("*.on")]) == 255)
        os.close(writer)
        assert {outcome.status for outcome in await outcomes.wait_for(255)} == {1}


async def test_limit_of_scripts_at_a_time(outcomes: Outcomes, tmp_path: Path) -> None:
    async with queue(outcomes, limit=2) as runner:
        for number in range(6):
            mine = tmp_path / str(number)
            runner.submit(
                f"s{number}", [sh(f"touch {mine}; ls {tmp_path} | wc -l; sleep 0.3; rm {mine}")], {}
            )
        counts = [int(outcome.output) for outcome in await outcomes.wait_for(6)]
        assert max(counts) == 2


async def test_an_urgent_script_does_not_wait_for_those_that_are_not(
    outcomes: Outcomes, tmp_path: Path
) -> None:
    async with queue(outcomes, limit=1) as runner:
        go = tmp_path / "go"
        for subject in "ab":
            runner.submit(
                subject, [sh(f"until [ -e {go} ]; do sleep 0.01; done; echo {subject}")], {}
            )
        runner.submit("c", [sh(f"touch {go}; echo c")], {}, urgent=True)
        assert len(await outcomes.wait_for(3)) == 3


async def test_overflow_keeps_the_latest_and_says_so(
    runner: ScriptQueue, outcomes: Outcomes, tmp_path: Path
) -> None:
    began, go = tmp_path / "began", tmp_path / "go"
    first = f"touch {began}; until [ -e {go} ]; do sleep 0.02; done; echo first"
    runner.submit("a", [sh(first)], {})
    await until(began.exists)
    for number in range(2 * MAX_WAITING + 1):
        runner.submit("a", [sh(f"echo {number}")], {})
    runner.submit("a", [sh("echo after")], {})
    go.touch()
    reported = [(outcome.output, outcome.skipped) for outcome in await outcomes.wait_for(3)]
    assert reported == [("first", 0), (str(2 * MAX_WAITING), 2 * MAX_WAITING), ("after", 0)]


async def test_timeout_ends_the_whole_group(outcomes: Outcomes, tmp_path: Path) -> None:
    async with queue(outcomes, deadline=1, kill_delay=0.2) as runner:
        pids = tmp_path / "pids"
        deaf = "trap '' TERM; sleep 1000 & echo $! >> {0}; echo $$ >> {0}; wait; sleep 1000"
        runner.submit("a", [sh(f"({deaf.format(pids)}) & echo started; wait")], {})
        runner.submit("a", [sh("echo next")], {})
        late, following = await outcomes.wait_for(2)
        assert late.timed_out
        assert late.status is None
        assert late.output == "started"
        assert following.output == "next"
        for pid in pids.read_text().split():
            assert await gone(int(pid))


async def test_a_script_may_end_itself_in_the_time_between_term_and_kill(
    outcomes: Outcomes,
) -> None:
    async with queue(outcomes, deadline=0.2, kill_delay=5) as runner:
        runner.submit("a", [sh("trap 'echo bye; exit 7' TERM; while :; do sleep 0.02; done")], {})
        [outcome] = await outcomes.wait_for(1)
        assert (outcome.timed_out, outcome.status) == (True, 7)
        assert outcome.output.endswith("bye")


async def test_a_background_process_does_not_hold_up_the_queue(
    runner: ScriptQueue, outcomes: Outcomes
) -> None:
    runner.submit("a", [sh("sleep 1000 & echo $!")], {})
    [outcome] = await outcomes.wait_for(1)
    assert outcome.ok
    assert outcome.seconds < 3
    os.kill(int(outcome.output), signal.SIGKILL)


async def test_a_background_process_can_write_after_the_end_of_its_script(
    runner, outcomes, tmp_path
):
    go, done = tmp_path / "go", tmp_path / "done"
    runner.submit("a", [sh(f"({until_there(go)}; seq 100000 && touch {done}) &")], {})
    await outcomes.wait_for(1)
    go.touch()
    await until(done.exists)


async def test_only_the_end_of_a_long_output_is_kept(
    runner: ScriptQueue, outcomes: Outcomes
) -> None:
    runner.submit("a", [sh("head -c 300000 /dev/zero | tr '\\0' x; echo; echo the end")], {})
    [outcome] = await outcomes.wait_for(1)
    assert outcome.ok
    assert outcome.output.endswith("x\nthe end")
    assert MAX_OUTPUT - 2 <= len(outcome.output) <= MAX_OUTPUT


@pytest.mark.integration
@pytest.mark.steady_clock(off=True)
async def test_a_flood_of_output_leaves_the_loop_free(outcomes: Outcomes) -> None:
    async with queue(outcomes, deadline=1, kill_delay=0.1) as runner:
        runner.submit("a", [Script(("/usr/bin/yes",))], {})
        before = time.process_time()
        [outcome] = await outcomes.wait_for(1)
        assert outcome.timed_out
        assert time.process_time() - before < 0.25


async def test_close_waits_then_kills_and_drops(outcomes: Outcomes, tmp_path: Path) -> None:
    async with queue(outcomes) as runner:
        runner.submit("quick", [sh("sleep 0.1; echo done")], {})
        runner.submit("slow", [sh(f"echo $$ > {tmp_path}/pid; exec sleep 1000")], {})
        runner.submit("slow", [sh("echo never")], {})
        await runner.close(1)
        quick, slow, dropped = outcomes.all
        assert quick.output == "done"
        assert (slow.timed_out, slow.signal) == (True, signal.SIGTERM)
        assert (dropped.error, dropped.status) == ("dropped at stop", None)
        assert not alive(int((tmp_path / "pid").read_text()))
        runner.submit("slow", [sh("echo never")], {})
        assert outcomes.all[3].error == "dropped at stop"


async def test_close_without_scripts_is_quick(runner: ScriptQueue, outcomes: Outcomes) -> None:
    await runner.close(60)
    assert outcomes.all == []


async def test_a_script_that_a_dying_host_did_not_start_is_run_by_the_next(
    runner: ScriptQueue, outcomes: Outcomes, tmp_path: Path
) -> None:
    runner.submit("a", [sh("echo $PPID")], {})
    [first] = await outcomes.wait_for(1)
    os.kill(int(first.output), signal.SIGKILL)
    ran = tmp_path / "ran"
    runner.submit("a", [sh(f"echo once >> {ran}")], {})
    runner.submit("b", [sh(f"echo once >> {ran}")], {})
    for outcome in (await outcomes.wait_for(3))[1:]:
        assert outcome.ok, outcome.error
    assert ran.read_text() == "once\nonce\n"


async def test_a_script_goes_on_where_we_are_killed(tmp_path: Path) -> None:
    code = f"""
import asyncio
from lvskeeper.daemon.specs.director import Script
from lvskeeper.daemon.notify.script_queue import ScriptQueue
from lvskeeper.daemon.scripts.runner import ScriptRunner

async def main():
    text = "echo $$ > {tmp_path}/began; sleep 0.5; echo end > {tmp_path}/ended"
    ScriptQueue(print, ScriptRunner()).submit("a", [Script(("/bin/sh", "-c", text))], {{}})
    await asyncio.sleep(60)

asyncio.run(main())
"""
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code)
    await until((tmp_path / "began").exists)
    process.kill()
    await process.wait()
    await until((tmp_path / "ended").exists)


@pytest.mark.integration
@pytest.mark.root
async def test_a_daemon_with_a_user_of_its_own_runs_scripts_as_others() -> None:
    code = """
import asyncio
from lvskeeper.daemon.specs.director import Script
from lvskeeper.daemon.notify.script_queue import ScriptQueue
from lvskeeper.daemon.scripts.runner import ScriptRunner

async def main():
    outcomes = []
    runner = ScriptQueue(outcomes.append, ScriptRunner())
    text = "id -un; grep -c 'CapEff.*0000000000000000' /proc/self/status"
    runner.submit("a", [Script(("/bin/sh", "-c", text), "nobody")], {})
    while not outcomes:
        await asyncio.sleep(0.01)
    print(outcomes[0].output or outcomes[0].error)
    await runner.close(1)

asyncio.run(main())
"""
    rights = "+setuid,+setgid,+kill,+sys_nice"
    done = await asyncio.to_thread(
        subprocess.run,
        ["setpriv", "--reuid=daemon", "--regid=daemon", "--clear-groups",
         f"--inh-caps={rights}", f"--ambient-caps={rights}", sys.executable, "-c", code],
        capture_output=True, text=True, check=False, cwd=ROOT, timeout=60,
    )  # fmt: skip
    assert done.stdout.split() == ["nobody", "1"], done.stderr


@pytest.mark.integration
@pytest.mark.root
async def test_security_refuses_what_others_may_write(
    runner: ScriptQueue, outcomes: Outcomes, tmp_path: Path
) -> None:
    script = tmp_path / "script"
    script.write_text("#!/bin/sh\n")
    script.chmod(0o757)
    runner.submit("a", [Script((str(script),))], {})
    runner.configure(secure=True, ready=True)
    [outcome, *_] = await outcomes.wait_for(1)
    assert outcome.error.startswith(f"not run as root: {script} is writable by everybody")
    script.chmod(0o755)
    runner.submit("a", [Script((str(script),))], {})
    assert (await outcomes.wait_for(2))[1].ok


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize(
    ("user", "group", "ids"),
    [
        ("nobody", "", "nobody nogroup nogroup"),
        ("nobody", "daemon", "nobody daemon daemon"),
        ("", "daemon", "root daemon daemon"),
    ],
)
async def test_user_and_group(
    runner: ScriptQueue, outcomes: Outcomes, user: str, group: str, ids: str
) -> None:
    text = "echo $(id -un) $(id -gn) $(id -Gn)"
    runner.submit("a", [Script(("/bin/sh", "-c", text), user, group)], {})
    [outcome] = await outcomes.wait_for(1)
    assert outcome.output == ids


async def test_a_slow_lookup_of_a_user_delays_no_other_script(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    over = threading.Event()
    asked: list[str] = []

    def hang(user: str, _group: str, **_how: bool) -> Identity:
        if user:
            asked.append(user)
            over.wait(2 * LIMIT)
        return OURSELVES

    monkeypatch.setattr(script_host, "identity", hang)
    loop = asyncio.get_running_loop()
    answers: asyncio.Queue[bytes] = asyncio.Queue()
    own_end, theirs = packet_pair()
    host = asyncio.create_task(script_host._Host(theirs).serve())
    role = PacketSocket(loop, own_end, answers.put_nowait, lambda: None)
    decoder: msgspec.json.Decoder[ToRole] = msgspec.json.Decoder(ToRole)

    async def ran(number: int, user: str) -> ToRole:
        role.send(msgspec.json.encode(Run(number, ("/bin/true",), user, "")))
        async with asyncio.timeout(LIMIT):
            while True:
                answer = decoder.decode(await answers.get())
                if isinstance(answer, Ended | Unstarted):
                    return answer

    with monkeypatch.context() as short:
        short.setattr(script_host, "LOOKUP_TIMEOUT", 0.05)
        for number in range(7):
            late = await ran(number, "somebody")
            assert late == Unstarted(number, "the lookup of its user and group timed out")
    assert asked == ["somebody"]
    assert isinstance(await ran(7, ""), Ended)
    over.set()
    assert isinstance(await ran(8, "somebody"), Ended)
    over.clear()
    monkeypatch.setattr(
        loop, "time", lambda: time.monotonic() + script_host.ACCOUNT_CACHE_TIMEOUT + 1
    )
    monkeypatch.setattr(script_host, "LOOKUP_TIMEOUT", 60.0)
    assert isinstance(await ran(9, "somebody"), Ended)
    assert asked == ["somebody", "somebody"]
    over.set()
    role.close()
    await host
