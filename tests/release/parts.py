"""The parts of `make release`: what each runs, and which change needs it."""

from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatch


class Stretch(Enum):
    """What one command can run in a sitting; the value is the aim in minutes, on two cores."""

    DAEMON = 120
    PACKAGES = 140
    SEARCHES = 50

    def __str__(self) -> str:
        return self.name.lower()


class Load(Enum):
    """What a job needs of the machine, and so what may run beside it."""

    WAITS = auto()
    ONE_PROCESSOR = auto()
    MACHINE = auto()


@dataclass(frozen=True)
class Files:
    """The long tests and package tests of some files. Those that need ip_vs run in a VM."""

    name: str
    patterns: str
    """Below tests/, between spaces. The longest pattern that matches a file decides."""
    processes: int = 1
    """How many share the tests that run on this machine."""
    load: Load = Load.WAITS
    """Of each of these processes."""


@dataclass(frozen=True)
class Program:
    """A module with its arguments, after any variables: `NAME=1 fuzz 1000`."""

    name: str
    command: str
    load: Load = Load.ONE_PROCESSOR
    in_vm: bool = False
    reads: str = ""
    """A folder with further inputs, which its modules do not name."""


@dataclass(frozen=True)
class Search:
    """A program that tries random cases.

    Its command has `{seed}` and `{size}`, or `{last}` for the last of *size* seeds.
    """

    name: str
    command: str
    budget: int
    """Its usual size. A number of cases, so that a repeat tries the same ones on any machine."""
    full: int
    """Its size with `SIZE=full`."""
    load: Load = Load.ONE_PROCESSOR
    in_vm: bool = False

    def program(self, seed: int, size: int) -> Program:
        command = self.command.format(seed=seed, size=size, last=seed + size - 1)
        return Program(self.name, command, self.load, self.in_vm)


@dataclass(frozen=True)
class Part:
    name: str
    change: str
    """What a contributor has changed who needs it."""
    work: tuple[Files | Program | Search, ...]


SCHEDULES = (
    "LVSKEEPER_SCHEDULES={size} pytest --hypothesis-profile=night --hypothesis-seed={seed} "
    "tests/sim/test_schedules.py -m hypothesis"
)
HALF = "any_routers or impaired"
LINKS = (
    "LVSKEEPER_SEED={seed} LVSKEEPER_LINK_SCHEDULES={size} pytest "
    "tests/sim/test_silent_links.py::test_random_schedules_end_with_one_master_that_has_its_links"
)
COMMANDS = (
    "LVSKEEPER_SEED={seed} LVSKEEPER_COMMANDS={size} pytest "
    "tests/versus_keepalived/script_commands/test_scripts.py"
)
TWINS = (
    "LVSKEEPER_SEED={seed} LVSKEEPER_TWINS={size} pytest "
    "tests/versus_keepalived/vrrp/test_random_files.py"
)
COPIES = "chaos.copies --seed {seed} --minutes {size} FNAT NAT"
CHAOS = "chaos --seed {seed} --count {size}"
SHARES = 4
"""Of the election's matrix. They end the daemon's queue, so that no processor idles for long."""

PARTS = (
    Part("vrrp", "the router, handover, watch_links, resources, clusters", (
        Files("links", "e2e/vrrp/test_silent_links.py", processes=5),
        Files("vrrp", "e2e/vrrp/*"),
        Files("pair", "e2e/pair/*"),
    )),
    Part("servers", "checks, suspects, redispatch, schedulers, ipvs", (
        Files("checks", "e2e/checks/* probes/*"),
        Files("ipvs", "e2e/ipvs/* cli/*"),
        Files("incidents", "mission/servers/*", load=Load.ONE_PROCESSOR),
        Program("stories", "sim.farm.judge 0 49"),
        Files("judge", "sim/test_farm.py", load=Load.ONE_PROCESSOR),
    )),
    Part("fullnat", "FULLNAT, SYN cookies, access lists, eBPF programs", (
        Files("fast-path", "e2e/fullnat/test_fast_path*"),
        Files("defence", "e2e/defence/*"),
        Files("fullnat", "e2e/fullnat/*"),
        Files("kernel", "kernel/*"),
        Files("mission", "mission/*", load=Load.ONE_PROCESSOR),
    )),
    Part("sync", "state_sync", (
        Files("fail-over", "e2e/pair/test_state_sync.py"),
        Files("cases", "e2e/pair/test_state_sync_*"),
    )),
    Part("copies", "what state_sync sends or deletes", (
        Search("all", f"{COPIES} DR", 4, 30),
        Search("all-delayed", f"{COPIES} DR --copy-after 1", 4, 30),
    )),
    Part("copies_nat", "the same, without IPVS's sync daemon", (
        Search("nat", COPIES, 4, 30),
        Search("nat-delayed", f"{COPIES} --copy-after 1", 4, 30),
    )),
    Part("planned", "drain, handover", (
        Search("public-site", "chaos.planned --seed {seed} --minutes {size}", 4, 15),
    )),
    Part("operation", "reloads, status, metrics, trace, the manual, the laboratory", (
        Files("reload", "e2e/reload/*"),
        Files("operation", "e2e/observe/* e2e/manual/* e2e/processes/*"),
        Files("laboratory", "lab/* release/*", load=Load.ONE_PROCESSOR),
    )),
    Part("keepalived", "the drop-in, what must equal keepalived", (
        Search("twins", TWINS, 100, 500),
        Search("services", "versus_keepalived.checks {seed} {size}", 100, 500, Load.WAITS),
        Files("cases", "versus_keepalived/* e2e/migration/* e2e/checks/test_agents.py"),
    )),
    Part("scripts", "how and when scripts run", (
        Search("timelines", "versus_keepalived.script_timing {seed} {last}", 16, 100),
        Search("commands", f"{COMMANDS} -m 'not ipvs'", 200, 500),
        Search("commands-vm", f"{COMMANDS} -m ipvs", 200, 500, in_vm=True),
    )),
    Part("parser", "keywords, the parser", (
        Search("fuzz", "fuzz {size} --seed {seed}", 200_000, 1_000_000),
        Files("files", "config/* versus_keepalived/config/*", load=Load.ONE_PROCESSOR),
    )),
    Part("schedules", "VRRP's state machine", (
        Search("half-1", f"{SCHEDULES} -k '{HALF}'", 4000, 34_000),
        Search("half-2", f"{SCHEDULES} -k 'not ({HALF})'", 4000, 34_000),
    )),
    Part("links", "the rules of watch_links", (
        Search("three", f"{LINKS}[3]", 200, 1700),
        Search("two", f"{LINKS}[2]", 200, 1700),
    )),
    Part("mutations", "a clause of the election, the order or resources", (
        Program("clauses", "mutations", reads="tests/core/"),
    )),
    Part("elections", "who is master: the order, waits, watch_links", (
        Files("releases", "sim/*", load=Load.ONE_PROCESSOR),
        *(
            Program(f"matrix-{share}", f"sim.election.judge --jobs 1 --share {share}/{SHARES}")
            for share in range(1, SHARES + 1)
        ),
    )),
    Part("chaos", "how features work together", (
        Search("random-1", CHAOS, 8, 35),
        Search("random-2", CHAOS, 8, 35),
        Files("known", "chaos/*"),
    )),
    Part("packages", "the .deb, the rpm, the container, the bundle, pipx, toa, resources", (
        Files("packages", "package/*", load=Load.ONE_PROCESSOR),
    )),
    Part("upgrades", "the packages' scripts, stored files", (
        Files(
            "upgrades", "package/test_upgrade.py package/test_keepalived.py",
            load=Load.ONE_PROCESSOR,
        ),
    )),
    Part("installed", "the units, the daemon's rights", (
        Files("service", "package/test_service.py", load=Load.ONE_PROCESSOR),
    )),
    Part("pair", "the manual's steps for a pair, doctor", (
        Files("pair", "package/test_pair.py", load=Load.MACHINE),
    )),
    Part("ansible", "conf/ansible, orders, alerts", (
        Files("playbooks", "package/test_ansible.py", load=Load.MACHINE),
        Files("lint", "package/test_ansible_lint.py", load=Load.ONE_PROCESSOR),
    )),
    Part("mistakes", "hints, problems, doctor", (
        Files("mistakes", "package/test_mistakes.py", load=Load.ONE_PROCESSOR),
        Files("nat", "e2e/ipvs/test_nat_replies.py"),
    )),
    Part("examples", "conf/", (
        Files("examples", "package/test_examples.py", load=Load.ONE_PROCESSOR),
    )),
    Part("arm", "packed structures, C calls, the laboratory's VM, pinned packages", (
        Files("guests", "package/test_arm.py", processes=2, load=Load.ONE_PROCESSOR),
    )),
    Part("bench", "code that runs for each check or advert", (
        Program("bench", "bench", Load.MACHINE),
    )),
)  # fmt: skip


def files_of(path: str, parts: tuple[Part, ...] = PARTS) -> Files | None:
    """Return the entry that has the file *path*, such as tests/sim/test_farm.py."""
    entries = (entry for part in parts for entry in part.work if isinstance(entry, Files))
    matches = {
        pattern: entry
        for entry in entries
        for pattern in entry.patterns.split()
        if fnmatch(path, f"tests/{pattern}")
    }
    return matches[max(matches, key=len)] if matches else None
