"""Two machines that run one program. They play a story and record its timeline."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Final

from support.paths import ROOT, TESTS
from support.waiting import wait_until

from lvskeeper.lab import netns
from versus_keepalived.script_timing.stories import OUTCOMES, Step, Story
from versus_keepalived.script_timing.timeline import CHECK, SIGNAL, Event, Timeline

QUIET_SECONDS: Final = 1.0
"""A step ends this long after its timers and after its last event."""
POLL_INTERVAL: Final = 0.05
STARTS: Final = threading.Semaphore(len(os.sched_getaffinity(0)))
"""A start needs a processor for a while. Many at once would delay the scripts of all stories."""
NOTIFY: Final = 'record "${*:2}"; sleep "$1"; record end'
TRACKED: Final = """
read -r seconds status outcome </run/outcome
record "check $outcome"
[ "$seconds" = 0 ] || sleep "$seconds"
exit "$status"
"""
READER: Final = """
record "reader starts"
exec <"$1"
(trap "" TERM; while read -r line && [ -n "$line" ]; do record "fifo $line"; done) <&0 &
trap '[ -e /run/stopping ] || echo >/dev/fd/0; wait' TERM
wait
"""
"""keepalived sends SIGTERM just before the lines of a stop, so a plain reader gets them by chance.
This reader goes on to the end of the FIFO; at a reload, to an empty line that it writes itself."""
SCRIPTS: Final = {"notify": NOTIFY, "check": TRACKED, "reader": READER}
HEAD: Final = """#!/bin/bash
record() {{ echo "${{EPOCHREALTIME/,/.}} {machine} $$ $1" >>/run/events; }}
"""
STARTED: Final = "Startup complete"
RELOADED: Final = "Reloading"


class PlayError(Exception):
    """A daemon did not do what each step needs, so there is no timeline."""


class Machine:
    def __init__(self, name: str, prefix: str, events: Path) -> None:
        self.namespace = netns.Namespace(f"{prefix}-{name}")
        self.folder = events.with_name(name)
        self.log = self.folder / "log"
        self.daemon: subprocess.Popen | None = None
        (self.folder / "lib").mkdir(parents=True)
        (self.folder / "events").hardlink_to(events)
        self.log.touch()
        for script, body in SCRIPTS.items():
            (self.folder / script).write_text(HEAD.format(machine=name) + body + "\n")
            (self.folder / script).chmod(0o755)

    def write(self, name: str, text: str) -> None:
        """Replace a file in one step, because a check may be reading it."""
        (self.folder / "new").write_text(text)
        (self.folder / "new").replace(self.folder / name)

    def kill_processes(self) -> bool:
        """Kill what runs on this machine; return whether nothing was left."""
        command = ["ip", "netns", "pids", self.namespace.name]
        pids = subprocess.run(command, capture_output=True, check=False).stdout.split()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        return not pids

    def start(self, program: str) -> None:
        with self.log.open("a") as log:
            argv = [
                sys.executable,
                "-m",
                "versus_keepalived.script_timing.daemon",
                program,
                str(self.folder),
            ]
            paths = {"PYTHONPATH": f"{ROOT}:{TESTS}"}
            self.daemon = self.namespace.popen(argv, stdout=log, stderr=log, env=paths)


class Pair:
    def __init__(self, story: Story, program: str, folder: Path) -> None:
        self.story, self.program, self.file = story, program, folder / "events"
        self.file.touch()
        prefix = netns.laboratory_prefix()
        self.machines = {name: Machine(name, prefix, self.file) for name in "ab"}

    def connect(self) -> None:
        a, b = (machine.namespace.name for machine in self.machines.values())
        link = f"link add eth0 netns {a} type veth peer name eth0 netns {b}"
        netns.run_ip(batch=[f"netns add {a}", f"netns add {b}", link])
        for number, machine in enumerate(self.machines.values(), 1):
            address = f"address add 192.0.2.{number}/24 dev eth0"
            machine.namespace.ip(address, "link set lo up", "link set eth0 up")
        for machine in self.machines.values():
            # The kernel reports the carrier up to a second later, and a start would begin in FAULT
            show = ["ip", "link", "show", "eth0"]
            self.wait(lambda run=machine.namespace.run, show=show: "state UP" in run(show).stdout)

    def close(self) -> None:
        # A process that forks while it is killed leaves a child, which could still write files
        for machine in self.machines.values():
            wait_until(machine.kill_processes)
        netns.delete(machine.namespace.name for machine in self.machines.values())
        for machine in self.machines.values():
            machine.namespace.reap()

    def logs(self) -> str:
        return "".join(
            f"    {name}| {line}\n"
            for name, machine in self.machines.items()
            for line in machine.log.read_text(errors="replace").splitlines()
        )

    def wait(self, condition, complaint: str = "the link stays down") -> None:
        try:
            wait_until(condition, complaint, pause=POLL_INTERVAL)
        except AssertionError:
            raise PlayError(f"{self.program}: {complaint}\n{self.logs()}") from None

    def events(self, since: float) -> list[Event]:
        """Return what the scripts have recorded from *since* on."""
        rows = [line.split(" ", 3) for line in self.file.read_text().split("\n")[:-1]]
        ends = {pid: float(moment) for moment, _, pid, text in rows if text == "end"}
        return sorted(
            Event(float(moment), machine, text, ends.get(pid))
            for moment, machine, pid, text in rows
            if float(moment) >= since and text != "end"
        )

    def act(self, step: Step) -> list[Event]:
        """Do *step*, and wait until the daemon has noticed it. Return the events that cause it."""
        machine, began = self.machines[step.machine], time.time()
        logged = machine.log.stat().st_size

        def has_logged(words: str) -> bool:
            return words.encode() in machine.log.read_bytes()[logged:]

        def first_check() -> list[Event]:
            name = (step.machine, f"{CHECK} {step.outcome}")
            return [event for event in self.events(began) if event.name == name][:1]

        seconds, status = OUTCOMES[step.outcome]
        machine.write("outcome", f"{seconds:g} {status} {step.outcome}\n")
        machine.write("keepalived.conf", self.story.text(step.file))
        if step.action == "start":
            (machine.folder / "stopping").unlink(missing_ok=True)
            machine.start(self.program)
            self.wait(lambda: has_logged(STARTED), f"no end of the {step}")
            if not step.file.tracks:
                return []
        if step.action in {"start", "check"}:
            self.wait(first_check, f"no check after the {step}")
            return first_check()
        if step.action == "reload":
            machine.daemon.send_signal(signal.SIGHUP)
            self.wait(lambda: has_logged(RELOADED), f"no end of the {step}")
            # Python needs longer to read the file, so the time counts from the first sign of it
            signs = [event.time for event in self.events(began) if not event.is_check]
            return [Event(min([*signs, time.time()]) - 1e-6, step.machine, SIGNAL)]
        (machine.folder / "stopping").touch()
        sent = Event(time.time(), step.machine, SIGNAL)
        machine.daemon.terminate()
        self.wait(lambda: machine.daemon.poll() is not None, f"no end of the {step}")
        return [sent]

    def play_step(self, step: Step) -> tuple[float, list[Event]]:
        """Do *step* and wait until it has no more effects. Return its begin and its causes."""
        with STARTS if step.action == "start" else contextlib.nullcontext():
            began = time.time()
            causes = self.act(step)
        # The timers of a stop run while the daemon ends
        due = (began if step.action == "stop" else time.time()) + step.seconds

        def is_quiet() -> bool:
            if time.time() < due + QUIET_SECONDS:
                return False
            times = [event.time for event in self.events(began) if not event.is_check]
            return time.time() > max(times, default=due) + QUIET_SECONDS

        self.wait(is_quiet, f"scripts still run long after the {step}")
        return began, causes

    def play(self) -> Timeline:
        begins, causes = zip(*map(self.play_step, self.story.steps), strict=True)
        events = [event for event in self.events(0.0) if not event.is_check]
        steps = [
            sorted(cause + [event for event in events if begin <= event.time < end])
            for cause, begin, end in zip(causes, begins, [*begins[1:], time.time()], strict=True)
        ]
        if "Traceback" in (logs := self.logs()):
            raise PlayError(f"{self.program} wrote a traceback\n{logs}")
        return Timeline(steps, logs)


def play(story: Story, program: str) -> Timeline:
    """Play *story* with *program*, which is keepalived or lvskeeper, on both machines."""
    with tempfile.TemporaryDirectory(prefix="timelines-") as folder:
        pair = Pair(story, program, Path(folder))
        try:
            pair.connect()
            return pair.play()
        finally:
            pair.close()
