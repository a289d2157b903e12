"""``lvskeeper ipvs`` next to ipvsadm: the same commands, answers and tables on a real kernel."""

import io
import random
import re
import subprocess

import pytest

from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.cli.ipvsadm.tool import Tool
from lvskeeper.lab.netns import delete, inside, laboratory_prefix, run_ip

pytestmark = [pytest.mark.ipvs, pytest.mark.root, pytest.mark.usefixtures("_ipvs_modules")]

SERVICES = (
    ("-t", "192.0.2.1:80"), ("-t", "192.0.2.1:443"), ("-t", "192.0.2.2"), ("-u", "192.0.2.1:53"),
    ("--sctp-service", "192.0.2.9:99"), ("-t", "[2001:db8::1]:80"), ("-u", "[2001:db8::1]:53"),
    ("-f", "7"), ("-f", "7", "-6"),
)  # fmt: skip
SERVERS = (
    "198.51.100.1:80", "198.51.100.1:8080", "198.51.100.2", "203.0.113.9:53",
    "[2001:db8:1::1]:80", "[2001:db8:1::2]:53", "224.0.0.1:80", "198.51.100",
)  # fmt: skip
NUMBERS = ("0", "1", "5", "100", "65535", "65536", "-1", "x")
SETTINGS = (
    (("-s", "rr"), ("-s", "wrr"), ("-s", "sh"), ("-s", "mh"), ("-s", "none")),
    (("-p",), ("-p", "50"), ("-p", "2000000"), ("-p", "0")),
    (("-M", "255.255.255.0"), ("-M", "64")),
    (("-o",),),
    (("-b", "sh-port"), ("-b", "flag-1,flag-2"), ("-b", "mh-fallback"), ("-b", "x")),
    (("--pe", "sip"),),
)
FORWARDS = (
    ("-m",), ("-m",), ("-g",), ("-i",), (), ("-i", "--tun-type", "gre", "--tun-csum"),
    ("-i", "--tun-type", "gue", "--tun-port", "6080"), ("-m", "--tun-csum"),
)  # fmt: skip
LISTS = (
    (), ("--stats",), ("--rate",), ("--thresholds",), ("--persistent-conn",), ("--tun-info",),
    ("--timeout",), ("--daemon",), ("--stats", "--exact"), ("--nosort",), ("-c",),
    ("--timeout", "--stats"), ("-w", "1"),
)  # fmt: skip


def settings(choose):
    """Return up to three settings of a service, rarely one of them twice."""
    found = choose.sample(SETTINGS, choose.choice((0, 1, 1, 2, 3)))
    if choose.random() < 0.02:
        found *= 2
    return [word for values in found for word in choose.choice(values)]


def server_settings(choose):
    words = list(choose.choice(FORWARDS))
    for option in ("-w", "-x", "-y"):
        if choose.random() < 0.3:
            words += [option, choose.choice(NUMBERS)]
    return words


def command(choose):
    """Return a command line: most are right, some have a slip."""
    service = choose.choice(SERVICES)
    kind = choose.choice("AAAAADEEaaaaaaaaeedLLLLZSC")
    match kind:
        case "A" | "E":
            words = [*service, *settings(choose)]
        case "a" | "e":
            words = [*service, "-r", choose.choice(SERVERS), *server_settings(choose)]
        case "d":
            words = [*service, "-r", choose.choice(SERVERS)]
        case "L":
            one = service if choose.random() < 0.2 else ()
            words = ["-n", *one, *choose.choice(LISTS)]
        case "S":
            words = ["-n"]
        case "C":
            return ["--set", *choose.choices(NUMBERS, k=3)]
        case _:
            words = service
    if choose.random() < 0.03:
        kind = choose.choice("ntRXCS")
    return [f"-{kind}", *words]


THRESHOLDS = re.compile(r" -x \d+ -y \d+$", re.MULTILINE)


class Sides:
    """A network namespace for each of the two tools."""

    def __init__(self, prefix):
        self.theirs, self.own = f"{prefix}-theirs", f"{prefix}-ours"

    def ipvsadm(self, *words, lines="", name=""):
        def run():
            return subprocess.run(
                ["ipvsadm", *words],
                input=lines, capture_output=True, text=True, check=False, timeout=60,
            )  # fmt: skip

        done = inside(name or self.theirs, run)
        return done.returncode, done.stdout, done.stderr

    def tool(self, *words, lines=""):
        # The order of the kernel's hash table is another one in each namespace
        name = self.theirs if "--nosort" in words else self.own
        output, errors = io.StringIO(), io.StringIO()

        def run():
            return Tool("ipvsadm", Kernel(), output, errors).run(words, io.StringIO(lines))

        return inside(name, run), output.getvalue(), errors.getvalue()

    def compare(self, *words, lines=""):
        theirs, (status, output, errors) = (
            self.ipvsadm(*words, lines=lines),
            self.tool(*words, lines=lines),
        )
        if words[0] == "-S":
            output = THRESHOLDS.sub("", output)  # ipvsadm loses them
        assert (status, output, errors) == theirs, " ".join(words)

    def compare_tables(self):
        """Compare the tables as ipvsadm shows both."""
        for words in (("-Sn",), ("-Ln", "--thresholds")):
            assert self.ipvsadm(*words, name=self.own) == self.ipvsadm(*words), words


@pytest.fixture
def sides():
    found = Sides(laboratory_prefix())
    names = found.theirs, found.own
    run_ip(batch=[line for name in names for line in (f"netns add {name}",)])
    for name in names:
        run_ip("-n", name, "link", "set", "lo", "up")
    yield found
    delete(names)


def run_sequences(sides, seeds):
    for seed in seeds:
        choose = random.Random(seed)
        for _ in range(12):
            sides.compare(*command(choose))
        sides.compare_tables()
        assert sides.tool("-C")[0] == sides.ipvsadm("-C")[0] == 0


@pytest.mark.integration
def test_generated_commands_have_the_same_effect(sides):
    run_sequences(sides, range(3))


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_hundreds_of_generated_sequences_have_the_same_effect(sides):
    run_sequences(sides, range(100, 500))
