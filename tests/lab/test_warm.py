"""A warm start looks like a cold start, to the program and to its caller."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.integration, pytest.mark.root]

PROBE = """
import atexit, json, os, sys, time

if sys.argv[1] == "sleep":
    print("asleep", flush=True)
    time.sleep(1000)
atexit.register(print, "at exit", file=sys.stderr)
print(json.dumps({
    "warm": "lvskeeper.daemon.director.role" in sys.modules,
    "seen": [sys.stdin.read(), os.getcwd(), os.environ["WORD"], os.listdir("/sys/class/net"),
             os.readlink("/proc/self/ns/net"), __name__, sorted(os.listdir("/proc/self/fd"))],
}))
sys.exit(int(sys.argv[1]))
"""
CALLER = """
import contextlib, json, os, signal, subprocess, sys
from lvskeeper.lab import netns, warm

space = netns.Namespace(netns.laboratory_prefix())
netns.run_ip("netns", "add", space.name)

def attempt(**env):
    probe = [sys.executable, "-m", "probe"]
    done = space.run([*probe, "7"], check=False, input_text="in", env={"WORD": "w", **env})
    ends = []
    for number in (signal.SIGKILL, signal.SIGTERM):
        child = space.popen([*probe, "sleep"], stdout=subprocess.PIPE)
        child.stdout.readline()
        with contextlib.suppress(subprocess.TimeoutExpired):
            ends.append(child.wait(0))
        os.kill(child.pid, number)
        ends.append(child.wait())
    return json.loads(done.stdout) | {"ends": [done.returncode, done.stderr, *ends]}

try:
    found = [attempt(), attempt(PYTHONMALLOC="malloc")]
    with warm.using(None):
        print(json.dumps([*found, attempt()]))
finally:
    netns.delete([space.name])
"""


def test_a_fork_has_the_streams_the_place_and_the_end_of_a_new_interpreter(tmp_path: Path) -> None:
    (tmp_path / "probe.py").write_text(PROBE)
    (tmp_path / "caller.py").write_text(CALLER)
    words = [sys.executable, "-m", "lvskeeper.lab.warm_server", "caller"]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    shown = subprocess.check_output(words, cwd=tmp_path, env=environment)
    warm, other_interpreter, cold = json.loads(shown)
    assert [one.pop("warm") for one in (warm, other_interpreter, cold)] == [True, False, False]
    assert warm == cold
    assert warm["ends"] == [7, "at exit\n", -9, -15]
    assert warm["seen"][:4] == ["in", str(tmp_path), "w", ["lo"]]
    assert not list(tmp_path.glob("lvskeeper-warm-*"))
