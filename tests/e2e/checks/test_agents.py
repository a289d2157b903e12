"""Random sequences of answers and silences give the same states and weights as in HAProxy.

The answers avoid what docs/guides/checks.md lists as different.
"""

import asyncio
import contextlib
import csv
import random
import re
import shutil
import socket
import subprocess
import time

import pytest
from support.waiting import until

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.spec import Agent, CheckKind, CheckSpec, QuorumSpec
from lvskeeper.daemon.director.checks.agent_check import probe_agent

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(shutil.which("haproxy") is None, reason="no haproxy"),
]

STEPS = 8
AT_ONCE = 50
REFUSAL, CLOSE = None, b""
WORDS = (
    "up", "up", "down", "fail", "stopped", "ready", "ready", "drain", "maint", "UP", "Drain",
    "0%", "10%", "33%", "99%", "100%", "150%", "250%", "maxconn:30", "hello", "50", "1.5%", "-5%",
)  # fmt: skip
SINCE_3_1 = ("weight:0", "weight:7", "weight:50%")


def answer(chooser, words):
    if chooser.random() < 0.25:
        return chooser.choice((REFUSAL, CLOSE))
    chosen = chooser.sample(words, chooser.randint(0, 3))
    # HAProxy reads only the last word with a percent sign, even if it is invalid
    chosen.sort(key=lambda word: word != "1.5%")
    line = chooser.choice((" ", ",", "\t", ", ")).join(chosen)
    return (line + chooser.choice(("\n", "\r\n", "\r", " #down 5%\n"))).encode()


class Subject:
    """One agent, and the server in lvskeeper that it speaks for."""

    def __init__(self, chooser, words):
        self.answers = [answer(chooser, words) for _ in range(STEPS)]
        self.weight, self.says, self.asked = chooser.choice((10, 20, 77, 100)), CLOSE, 0
        self._reserved = self._socket(0)
        self.port, self._listener = self._reserved.getsockname()[1], None
        agent = Agent(b"", self.weight)
        spec = CheckSpec(CheckKind.AGENT, bytes((127, 0, 0, 1)), self.port, retry=0, agent=agent)
        self._pool, self._states = Pool([Server(0, self.weight, (spec,))], QuorumSpec(), 0), {}
        self._pool.start()

    @staticmethod
    def _socket(port):
        sock = socket.socket()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.setblocking(False)
        sock.bind(("127.0.0.1", port))
        return sock

    def say(self, says):
        loop = asyncio.get_running_loop()
        self.says, self.asked = says, 0
        if says is REFUSAL and self._listener:
            loop.remove_reader(self._listener)
            self._listener = self._listener.close()
        elif says is not REFUSAL and not self._listener:
            self._listener = self._socket(self.port)
            self._listener.listen()
            loop.add_reader(self._listener, self._answer)

    def _answer(self):
        with contextlib.suppress(OSError), self._listener.accept()[0] as connection:
            connection.send(self.says)
            self.asked += 1

    async def own_verdict(self):
        ((_, checker),) = self._pool.checkers
        checker.on_start(now := time.monotonic())
        self._pool.on_result(0, checker, await probe_agent(self._states, checker.spec), now)
        (share,) = self._pool.serving().servers
        return share.weight if share.live else "down"

    def close(self):
        self.say(REFUSAL)
        self._reserved.close()


def table(path):
    with socket.socket(socket.AF_UNIX) as sock:
        sock.connect(str(path))
        sock.sendall(b"show stat -1 4 -1\n")
        with sock.makefile() as text:
            return list(csv.DictReader(text))


def verdicts(row):
    """Return what equals HAProxy's verdict; in maintenance, it does not show a `down`."""
    state = row["status"].split()[0]
    return {"MAINT": {0, "down"}, "DOWN": {"down"}, "DRAIN": {0}}.get(state, {int(row["uweight"])})


async def compare(subjects, folder):
    path = folder / "haproxy.sock"
    text = (
        f"global\nstats socket {path}\nnbthread 1\nmaxconn 10\ndefaults\ntimeout connect 10s\n"
        "timeout server 10s\ntimeout check 10s\nfrontend f\ntimeout client 1s\n"
        f"bind {folder}/front.sock\nbackend b\n"
    ) + "".join(
        f"server s{one.port} 127.0.0.1:1 weight {one.weight} agent-check agent-port {one.port}"
        " agent-inter 100ms\n"
        for one in subjects
    )
    (folder / "haproxy.cfg").write_text(text)
    haproxy = await asyncio.create_subprocess_exec(
        "haproxy", "-db", "-f", folder / "haproxy.cfg", stderr=subprocess.DEVNULL
    )
    try:
        await until(path.exists)
        for step in range(STEPS):
            for one in subjects:
                one.say(one.answers[step])
            # HAProxy asks again only when it has judged the first answer
            await until(lambda: all(one.says is REFUSAL or one.asked > 1 for one in subjects))
            await until(lambda: all(map(_has_noticed, subjects, table(path), strict=False)))
            for one, row in zip(subjects, table(path), strict=True):
                assert await one.own_verdict() in verdicts(row), one.answers[: step + 1]
    finally:
        haproxy.kill()
        await haproxy.wait()
        path.unlink()


def _has_noticed(subject, row):
    return subject.says is not REFUSAL or "L4CON" in row["agent_status"]


@pytest.mark.asyncio
@pytest.mark.parametrize("sequences", [50, pytest.param(500, marks=pytest.mark.long)])
async def test_both_give_a_server_the_same_state_and_weight(tmp_path, sequences, words):
    chooser = random.Random(sequences)
    for _ in range(sequences // AT_ONCE):
        with contextlib.ExitStack() as stack:
            made = (contextlib.closing(Subject(chooser, words)) for _ in range(AT_ONCE))
            await compare([*map(stack.enter_context, made)], tmp_path)


@pytest.fixture
def words():
    shown = subprocess.run(["haproxy", "-v"], capture_output=True, text=True, check=True).stdout
    version = tuple(map(int, re.search(r"(\d+)\.(\d+)", shown).groups()))
    return WORDS + SINCE_3_1 * (version >= (3, 1))
