"""Benchmark of ``lvskeeper ipvs``: its start on this machine, and big tables next to ipvsadm.

The tables need ip_vs, and are best measured in a counting VM.
"""

import subprocess
import sys
import tempfile

from bench.measure import Row, at_once, cpu_of, middle_pair, show
from bench.program import DESTINATIONS, SERVICES, namespace
from bench.whole_daemon import ON_ONE_PROCESSOR, OWN, against_release, command_of
from support.ipvs.big_table import restore_lines
from support.versions import LAST_RELEASE

PYTHON = (sys.executable, "-I", "-c")
TOOL = (
    *PYTHON,
    "import sys; sys.argv[0] = 'ipvsadm'; from lvskeeper.cli.entry import main; sys.exit(main())",
)
"""The installed script, with whatever Python runs the benchmark."""

CONNECTIONS = 1_000_000
LIST_CONNECTIONS = """
import sys, time
from lvskeeper.cli.ipvsadm.tool import Tool
from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.core.ipvsadm import connections
connections.PATH = sys.argv[1]
Kernel.open = lambda self: None
Tool("ipvsadm", Kernel(), sys.stdout, sys.stderr).run(["-Lnc"], ())
# Not ru_maxrss, which starts at the size of the parent process
peak = open("/proc/self/status").read().split("VmHWM:")[1].split()[0]
print(time.process_time(), int(peak) / 1024, file=sys.stderr)
"""


def start() -> list[Row]:
    """Return the row of the start."""
    commands = [
        [*ON_ONE_PROCESSOR, *command_of(program), "-c", TOOL[-1], "--version"]
        for program in (OWN, LAST_RELEASE)
    ]
    seconds = middle_pair(21, lambda: at_once(cpu_of, commands))
    return [against_release("start of lvskeeper ipvs", seconds, 1.15)]


def connections() -> None:
    """Print the row of a million connections, listed from a file like ``/proc/net/ip_vs_conn``."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(
            "Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData\n"
        )
        for number in range(CONNECTIONS):
            client = f"{0x0A000000 + number:08X} {number % 60_000 + 1024:04X}"
            server = f"0A0101{number % 200:02X} 1F90"
            file.write(f"TCP {client} C6336401 0050 {server} ESTABLISHED {number % 900:7}\n")
        file.flush()
        done = subprocess.run(
            [*PYTHON, LIST_CONNECTIONS, file.name], stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE, text=True, check=True,
        )  # fmt: skip
    seconds, mebibytes = map(float, done.stderr.split())
    print(f"lvskeeper ipvs -Lnc of {CONNECTIONS:,}: {seconds:.1f} s, {mebibytes:.0f} MiB")


def main() -> None:
    """Print the rows of the tables."""
    size = f"{SERVICES:,} x {DESTINATIONS}"
    rules = restore_lines(SERVICES, DESTINATIONS).encode()
    seconds = []
    for name, tool in (("own", TOOL), ("theirs", ("ipvsadm",))):
        with namespace(f"bench-tool-{name}") as inside:
            restoring = cpu_of([*inside, *tool, "-R"], stdin=rules)
            listing = min(cpu_of([*inside, *tool, "-Ln"]) for _ in range(3))
            saving = min(cpu_of([*inside, *tool, "-Sn"]) for _ in range(3))
            seconds.append((restoring, listing, saving))
    limits = (("-R", 0.5, 0.3), ("-Ln", 1.5, 1), ("-Sn", 1.5, 1))
    for (option, limit, goal), own, anchor in zip(limits, *seconds, strict=True):
        what = f"lvskeeper ipvs {option} of {size}"
        show(Row(what, own, f"ipvsadm {option}", anchor, limit, goal))


if __name__ == "__main__":
    connections()
