"""The parts of `make release`: what each runs, and which change needs it."""

from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatch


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


@dataclass(frozen=True)
class Part:
    name: str
    change: str
    """What a contributor has changed who needs it."""
    work: tuple[Files | Program, ...]
    """In the order of the start, so the longest comes first."""


SCHEDULES = "LVSKEEPER_SCHEDULES=34000 pytest --hypothesis-profile=night"
HALF = "any_routers or impaired"
LINKS = (
    "tests/sim/test_silent_links.py::test_random_schedules_end_with_one_master_that_has_its_links"
)
COMMANDS = "LVSKEEPER_COMMANDS=500 pytest tests/as_keepalived/test_scripts.py"

PARTS = (
    Part("vrrp", "the router, handover, watch_links, resources, clusters", (
        Files("links", "e2e/vrrp/test_silent_links.py", processes=5),
        Files("vrrp", "e2e/vrrp/*"),
        Files("pair", "e2e/pair/*"),
    )),
    Part("servers", "checks, suspects, redispatch, schedulers, ipvs", (
        Files("checks", "e2e/checks/* probes/*"),
        Files("ipvs", "e2e/ipvs/* cli/*"),
        Program("stories", "sim.farm.judge 0 49"),
        Files("judge", "sim/test_farm.py", load=Load.ONE_PROCESSOR),
    )),
    Part("fullnat", "FULLNAT, SYN cookies, access lists, eBPF programs", (
        Files("fast-path", "e2e/fullnat/test_fast_path*"),
        Files("defence", "e2e/defence/*"),
        Files("fullnat", "e2e/fullnat/*"),
        Files("kernel", "kernel/*"),
    )),
    Part("sync", "state_sync", (
        Files("fail-over", "e2e/pair/test_state_sync.py"),
        Files("cases", "e2e/pair/test_state_sync_*"),
    )),
    Part("copies", "what state_sync sends or deletes", (
        Program("all", "chaos.copies FNAT NAT DR"),
        Program("all-delayed", "chaos.copies FNAT NAT DR --copy-after 1 --seed 2"),
    )),
    Part("copies_nat", "the same, without IPVS's sync daemon", (
        Program("nat", "chaos.copies FNAT NAT --seed 3"),
        Program("nat-delayed", "chaos.copies FNAT NAT --copy-after 1 --seed 4"),
    )),
    Part("operation", "reloads, status, metrics, trace, the manual, the laboratory", (
        Files("reload", "e2e/reload/*"),
        Files("operation", "e2e/observe/* e2e/manual/* e2e/processes/*"),
        Files("laboratory", "lab/* release/*", load=Load.ONE_PROCESSOR),
    )),
    Part("keepalived", "the drop-in, what must equal keepalived", (
        Program("twins", "LVSKEEPER_TWINS=500 pytest tests/twins/test_random_files.py"),
        Program("services", "differential", Load.WAITS),
        Files("cases", "as_keepalived/* differential/* twins/* e2e/keepalived/*"),
    )),
    Part("scripts", "how and when scripts run", (
        Program("timelines", "timelines 0 99"),
        Program("commands", f"{COMMANDS} -m 'not ipvs'"),
        Program("commands-vm", f"{COMMANDS} -m ipvs", in_vm=True),
    )),
    Part("parser", "keywords, the parser", (
        Program("fuzz", "fuzz"),
        Files("files", "config/*", load=Load.ONE_PROCESSOR),
    )),
    Part("schedules", "VRRP's state machine", (
        Program("half-1", f"{SCHEDULES} tests/sim/test_schedules.py -k '{HALF}'"),
        Program("half-2", f"{SCHEDULES} tests/sim/test_schedules.py -k 'not ({HALF})'"),
    )),
    Part("links", "the rules of watch_links", (
        Program("three", f"{SCHEDULES} {LINKS}[3]"),
        Program("two", f"{SCHEDULES} {LINKS}[2]"),
    )),
    Part("elections", "who is master: the order, waits, watch_links", (
        Files("releases", "sim/*", load=Load.ONE_PROCESSOR),
        Program("matrix", "sim.election.judge", Load.MACHINE),
    )),
    Part("mutations", "a clause of the election, the order or resources", (
        Program("clauses", "mutations"),
    )),
    Part("chaos", "how features work together", (
        Program("random-1", "chaos --half 1"),
        Program("random-2", "chaos --half 2"),
        Files("known", "chaos/*"),
    )),
    # These build into dist/ and .cache/, so each is one job
    Part("packages", "the .deb, the rpm, the container, the bundle, pipx, toa, resources", (
        Files("packages", "package/*", load=Load.ONE_PROCESSOR),
    )),
    Part("upgrades", "the packages' scripts, stored files", (
        Files(
            "upgrades", "package/upgrade_test.py package/keepalived_test.py",
            load=Load.ONE_PROCESSOR,
        ),
    )),
    Part("installed", "the units, the daemon's rights", (
        Files("service", "package/service_test.py", load=Load.ONE_PROCESSOR),
    )),
    Part("pair", "the manual's steps for a pair, doctor", (
        Files("pair", "package/pair_test.py", load=Load.MACHINE),
    )),
    Part("ansible", "conf/ansible, orders, alerts", (
        Files("playbooks", "package/ansible_test.py", load=Load.MACHINE),
    )),
    Part("mistakes", "hints, problems, doctor", (
        Files("mistakes", "package/mistakes_test.py", load=Load.ONE_PROCESSOR),
        Files("nat", "e2e/ipvs/test_nat_replies.py"),
    )),
    Part("examples", "conf/", (
        Files("examples", "package/examples_test.py", load=Load.ONE_PROCESSOR),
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
