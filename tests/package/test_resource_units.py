"""Units under the real systemd: `vrrp_resource` beside keepalived with `notify_master`.

Each unit has an instance for each daemon, and all run at once. The backup serves first. Then the
preferred director starts, on which the units misbehave.
"""

import json
import sys
from itertools import product

import pytest
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_pair import DROP_IN, installed_pair
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]

BEHAVIOURS = ("starts", "crashes", "hangs", "hangs-later", "warms-up")
UNITS = [*product(("simple", "notify"), BEHAVIOURS)]
NUMBERS = {case: n for n, case in enumerate(product(("lvskeeper", "keepalived"), UNITS), 100)}
SECONDS = 130
"""Three starts that hang take 93 s."""
MARGIN = 2
"""Requests, of one a second; 20 programs start at once."""
PROGRAM = """#!/usr/bin/python3 -S
import os, socket, sys, time
behaviour = sys.argv[2] if socket.gethostname() == "lb1" else "starts"
if behaviour == "crashes":
    sys.exit(1)
server = socket.create_server(("", int(sys.argv[1])))
time.sleep({"hangs": 9999, "warms-up": 40}.get(behaviour, 0))
if address := os.environ.get("NOTIFY_SOCKET"):
    socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", address)
end = time.time() + (70 if behaviour == "hangs-later" else 9999)
while time.time() < end:
    try:
        with server.accept()[0] as client:
            client.recv(999)
            client.send(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
    except OSError:
        pass
time.sleep(9999)
"""
CLIENTS = """
import json, socket, sys, time
from concurrent.futures import ThreadPoolExecutor
def ask(number):
    time.sleep(1 - time.time() % 1)
    try:
        with socket.create_connection((f"192.0.2.{number}", 8000 + number), 0.8) as server:
            server.send(b"GET /\\r\\n\\r\\n")
            return bool(server.recv(99))
    except OSError:
        return False
seconds, *numbers = map(int, sys.argv[1:])
results = ThreadPoolExecutor(99).map(lambda n: [ask(n) for _ in range(seconds)], numbers)
print(json.dumps([*results]))
"""


def blocks(daemon, number, priority):
    start, stop = (f'"/usr/bin/systemctl {verb} u{number}"' for verb in ("start", "stop"))
    text = (
        f"vrrp_instance i{number} {{\ninterface eth0\nvirtual_router_id {number}\n"
        f"priority {priority}\nvirtual_ipaddress {{\n192.0.2.{number}\n}}\n"
    )
    if daemon == "keepalived":
        return f"{text}notify_master {start}\nnotify_backup {stop}\n}}\n"
    return (
        f"{text}resources {{\nr{number}\n}}\n}}\n"
        f"vrrp_resource r{number} {{\nstart_command {start}\nstop_command {stop}\n"
        f'check_command "/usr/bin/curl -fsm2 http://127.0.0.1:{8000 + number}/"\n}}\n'
    )


def prepare(director, priority):
    director.reset()
    director.write("/usr/local/bin/program", PROGRAM, 0o755)
    files = {}
    for (daemon, (kind, behaviour)), number in NUMBERS.items():
        unit = f"[Service]\nType={kind}\nExecStart=program {8000 + number} {behaviour}\n"
        director.write(f"/etc/systemd/system/u{number}.service", unit, 0o644)
        files.setdefault(daemon, "global_defs {\nenable_script_security\nscript_user root\n}\n")
        files[daemon] += blocks(daemon, number, priority)
    for daemon, text in files.items():
        director.write(f"/etc/{daemon}/{daemon}.conf", text, 0o644)
    director.shell(f"{DROP_IN}; systemctl daemon-reload")


@pytest.fixture(scope="module")
def served(package):
    """Return for each daemon and unit whether a client was served in each second."""
    with installed_pair(package, "keepalived", "python3") as pair:

        def ask(seconds):
            words = [sys.executable, "-c", CLIENTS, *map(str, (seconds, *NUMBERS.values()))]
            return json.loads(pair.switch.run(words, timeout=2 * SECONDS).stdout)

        prepare(pair.lb1, 150)
        prepare(pair.lb2, 100)
        pair.lb2.shell("systemctl start lvskeeper keepalived")
        wait_until(lambda: all(map(all, ask(1))), lambda: pair.lb2.say("lvskeeper status"))
        pair.lb1.shell("systemctl start --no-block lvskeeper keepalived")
        results = ask(SECONDS)
        pair.lb1.shell("systemctl is-active lvskeeper; systemctl is-active keepalived")
        return dict(zip(NUMBERS, results, strict=True))


@pytest.mark.parametrize("unit", UNITS, ids="-".join)
def test_clients_lose_no_more_than_with_keepalived_and_are_served_in_the_end(served, unit):
    own, theirs = served["lvskeeper", unit], served["keepalived", unit]
    sys.stdout.write(f"{unit}: {own.count(False)} s lost, keepalived {theirs.count(False)} s\n")
    assert own.count(False) <= theirs.count(False) + MARGIN
    assert (own[-1], theirs[-1]) == (True, unit[1] in {"starts", "warms-up"})
