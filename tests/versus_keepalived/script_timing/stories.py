"""Makes a story from a seed: the files of the machines a and b, and what happens to them.

A step changes one thing on one machine. So two machines never start together, and no two priorities
are equal: keepalived would decide such elections by chance.
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Final

PRIORITIES: Final = {"a": (100, 60), "b": (70, 110)}
"""Before and after a reload that changes the priority."""
WEIGHT: Final = 45
"""It changes the order of the first priorities, and makes no two priorities equal."""
OWNER: Final = 255
STORY_SECONDS: Final = 22.0
SCRIPT_SECONDS: Final = (0.05, 0.5, 0.7)
"""Run times of notify scripts. keepalived ends scripts one second after a stop."""
STATE_SCRIPTS: Final = ("notify_backup", "notify_fault", "notify_stop", "notify")
OUTCOMES: Final = {
    "passes": (0.0, 0), "fails": (0.0, 1), "passes slowly": (0.6, 0), "fails slowly": (0.6, 1),
    "passes after 1.4 s": (1.4, 0), "hangs": (1000.0, 0),
}  # fmt: skip
"""What the tracked script can do: its seconds and its exit status."""


@dataclass(frozen=True)
class Check:
    """The tracked script."""

    interval: int
    timeout: int
    rise: int
    fall: int
    weight: int
    init_fail: bool

    def passes(self, outcome: str) -> bool:
        seconds, status = OUTCOMES[outcome]
        return not status and seconds < (self.timeout or self.interval)

    def seconds(self, outcome: str, *, first: bool = False) -> float:
        """Return the longest time from the first run with *outcome* to the new status."""
        run = min(OUTCOMES[outcome][0], self.timeout or self.interval)
        runs = self.rise if self.passes(outcome) else self.fall
        if first and not (self.init_fail and self.passes(outcome)):
            runs = 1
        return (runs - 1) * (run // self.interval + 1) * self.interval + run

    def lines(self) -> Iterator[str]:
        yield from ("script /run/check", f"interval {self.interval}", f"weight {self.weight}")
        yield from (f"rise {self.rise}", f"fall {self.fall}")
        yield from [f"timeout {self.timeout}"] * bool(self.timeout) + ["init_fail"] * self.init_fail


@dataclass(frozen=True)
class File:
    """What differs between the machines, or changes with a reload."""

    priority: int
    state: str
    instances: tuple[str, ...]
    tracks: bool


@dataclass(frozen=True)
class Step:
    action: str
    """start, stop, reload or check."""
    machine: str
    file: File
    outcome: str
    seconds: float
    """How long the timers of the file can delay the last script."""
    detail: str = ""
    phase: float = 0.0
    """The advert interval if a backup's timer counts from the last advert before the step."""

    def __str__(self) -> str:
        return f"{self.action} on {self.machine}" + f": {self.detail}" * bool(self.detail)


@dataclass
class Story:
    seed: int
    version: int
    interval: float
    preemption: str
    check: Check | None
    grouped: bool
    fifo: str
    options: list[str]
    scripts: dict[str, float]
    group_scripts: dict[str, float]
    steps: list[Step] = field(default_factory=list)

    @property
    def election_seconds(self) -> float:
        """The longest time for which a backup waits."""
        return 4 * self.interval + self.preemption.startswith("preempt_delay")

    def text(self, file: File) -> str:
        """Return the configuration. Each machine has its own /run."""
        lines = ["script_user root", f"vrrp_version {self.version}", *self.options]
        if self.fifo:
            lines += [f"{self.fifo} /run/fifo", f"{self.fifo}_script /run/reader"]
        text = _block("global_defs", lines)
        tracking = []
        if self.check and file.tracks:
            text += _block("vrrp_script check", self.check.lines())
            tracking = ["track_script {", "    check", "}"]
        if self.grouped:
            lines = ["group {", *(f"    {name}" for name in file.instances), "}"]
            lines += ["sync_group_tracking_weight"] * bool(self.check and self.check.weight)
            lines += _notify_lines("both", self.group_scripts)
            text += _block("vrrp_sync_group both", lines)
        for number, name in enumerate(file.instances, 1):
            lines = [
                "interface eth0", f"virtual_router_id {number}", f"priority {file.priority}",
                f"advert_int {self.interval:g}", file.state and f"state {file.state}",
                self.preemption, "virtual_ipaddress {", f"    192.0.2.{100 + number}/32", "}",
                # With a weight on one member only, each machine would win one election of a group
                *tracking * (number == 1 or bool(self.check and self.check.weight)),
                *_notify_lines(name, self.scripts),
            ]  # fmt: skip
            text += _block(f"vrrp_instance {name}", filter(None, lines))
        return text


def _block(head: str, lines) -> str:
    return f"{head} {{\n" + "".join(f"    {line}\n" for line in lines) + "}\n"


def _notify_lines(subject: str, scripts: dict[str, float]) -> list[str]:
    return [f'{word} "/run/notify {time} {subject} {word}"' for word, time in scripts.items()]


def make_story(seed: int, seconds: float = STORY_SECONDS) -> Story:
    """Return the story of *seed*. After *seconds*, only a last stop is added."""
    rng = random.Random(seed)

    def scripts() -> dict[str, float]:
        words = ["notify_master", *(word for word in STATE_SCRIPTS if rng.random() < 0.65)]
        return {word: rng.choice(SCRIPT_SECONDS) for word in words}

    version, interval = rng.choice([(2, 1.0), (3, 0.5), (3, 0.5)])
    check = Check(
        *rng.choice([(1, 0), (1, 0), (1, 2), (2, 1)]), rng.randint(1, 2), rng.randint(1, 3),
        rng.choice([0, 0, 0, WEIGHT, -WEIGHT]), init_fail=rng.random() < 0.35,
    )  # fmt: skip
    fifo = rng.choice(["", "", "notify_fifo", "vrrp_notify_fifo"])
    options = ["vrrp_notify_priority_changes true", "fifo_write_vrrp_states_on_reload"]
    story = Story(
        seed, version, interval, rng.choice(["", "", "", "nopreempt", "preempt_delay 1"]),
        check if rng.random() < 0.7 else None, rng.random() < 0.25, fifo,
        [option for option in options if fifo and rng.random() < 0.25], scripts(), scripts(),
    )  # fmt: skip
    _Plot(story, rng).write(seconds)
    return story


class _Plot:
    """Adds steps to a story, and knows what runs after each."""

    def __init__(self, story: Story, rng: random.Random) -> None:
        self.story, self.rng = story, rng
        instances = ("one", "two") if story.grouped else ("one",)
        self.files = {
            name: File(first, rng.choice(["", "BACKUP", "MASTER"]), instances, bool(story.check))
            for name, (first, _) in PRIORITIES.items()
        }
        if rng.random() < 0.2:
            file = replace(self.files["a"], priority=OWNER)
            self.files["a"] = replace(file, tracks=self.can_track(file))
        self.outcomes = dict.fromkeys("ab", "passes")
        self.running: set[str] = set()

    def write(self, seconds: float) -> None:
        for name in self.rng.sample("ab", 2):
            self.start(name)
        while sum(step.seconds + 1 for step in self.story.steps) < seconds:
            name = self.rng.choice("aab")
            if name not in self.running:
                self.start(name)
                continue
            actions = [self.stop, self.restart, self.reload, self.reload]
            self.rng.choice(actions + [self.change_check] * 4 * self.files[name].tracks)(name)
        if self.running:
            self.stop(self.rng.choice(sorted(self.running)))

    def add(self, action: str, name: str, seconds: float, detail="", *, phased=False) -> None:
        file, outcome, phase = self.files[name], self.outcomes[name], self.story.interval * phased
        self.story.steps.append(Step(action, name, file, outcome, seconds, detail, phase))

    def start(self, name: str) -> None:
        seconds, file = self.story.election_seconds, self.files[name]
        detail = f"state {file.state or 'not set'}, priority {file.priority}"
        if file.tracks:
            outcome = self.rng.choice([*OUTCOMES, *["passes"] * 6])
            if self.is_weighted(name) and outcome == "hangs" and self.story.check.timeout > 1:
                outcome = "fails slowly"  # the timeout would race with the master-down timer
            self.outcomes[name] = outcome
            seconds += self.story.check.seconds(outcome, first=True)
            detail += f", the check {outcome}"
        self.running.add(name)
        self.add("start", name, seconds, detail, phased=self.is_weighted(name))

    def stop(self, name: str) -> None:
        self.running.remove(name)
        self.add("stop", name, self.story.interval)

    def restart(self, name: str) -> None:
        self.stop(name)
        self.start(name)

    def reload(self, name: str) -> None:
        file, seconds = self.files[name], self.story.election_seconds
        changes = {"the same file": file}
        if file.priority != OWNER:
            (other,) = set(PRIORITIES[name]) - {file.priority}
            changes[f"priority {other}"] = replace(file, priority=other)
        if not self.story.grouped:
            instances = ("one",) if "two" in file.instances else ("one", "two")
            changes[f"instances {' and '.join(instances)}"] = replace(file, instances=instances)
        if self.can_track(file):
            detail = "without the check" if file.tracks else f"a check that {self.outcomes[name]}"
            changes[detail] = replace(file, tracks=not file.tracks)
        detail = self.rng.choice(list(changes))
        self.files[name] = changes[detail]
        if self.files[name].tracks and not file.tracks:
            seconds += self.story.check.seconds(self.outcomes[name], first=True)
        self.add("reload", name, seconds, detail, phased=True)

    def change_check(self, name: str) -> None:
        check = self.story.check
        passed = check.passes(self.outcomes[name])
        outcomes = [outcome for outcome in OUTCOMES if check.passes(outcome) is not passed]
        self.outcomes[name] = outcome = self.rng.choice(outcomes)
        seconds = check.seconds(outcome) + self.story.election_seconds
        self.add("check", name, seconds, f"it {outcome}", phased=self.is_weighted(name))

    def can_track(self, file: File) -> bool:
        """Return whether a check would run. For priority 255, keepalived skips a weighted check."""
        check = self.story.check
        return check is not None and not (check.weight and file.priority == OWNER)

    def is_weighted(self, name: str) -> bool:
        return self.files[name].tracks and bool(self.story.check.weight)
