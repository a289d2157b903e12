"""``make bench`` and ``make bench-long``: lvskeeper beside its last release and other programs.

The exit status is 1 if a figure misses its limit. A goal fails nothing.
All figures are taken in one run: CPU seconds (user and system), for VRRP fail-over times too.
VRRP runs on this host in network namespaces, in SCHED_RR on both sides. Programming and the data
path run in a VM that counts instructions as time, so that other load of the machine does not show.
No program logs to syslog: without /dev/log the C library writes each line to /dev/console, which
can take longer than the work that is measured. A file takes the place of the console, and after a
line in it no ratio is printed.
"""

import compileall
import os
import platform
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench import (
    access_list,
    bfd_sessions,
    big_table,
    check,
    checks,
    cluster,
    database,
    footprint,
    ipvs_tool,
    loop_waits,
    lost_time,
    nft_elements,
    sync_cost,
    two_networks,
    vrrp_failover,
    vrrp_fast,
    vrrp_outage,
    vrrp_scale,
)
from bench.measure import CONSOLE, HEADING, MISSED, summary, with_console_file
from support.keepalived.program import keepalived_version
from support.paths import TESTS

from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

SHORT = {
    "commands": check.main,
    "footprint": footprint.main,
    "checks": checks.main,
    "tables": big_table.main,
    "vrrp": vrrp_scale.main,
}
"""The parts of ``make bench``: CPU time and memory."""


def short(names: list[str]) -> int:
    """Run the parts with these *names*; without names all."""
    if unknown := set(names) - SHORT.keys():
        sys.exit(f"unknown parts: {', '.join(sorted(unknown))}; there are {', '.join(SHORT)}")
    for name in names or SHORT:
        SHORT[name]()
    return 0


def long() -> int:
    """Measure fail-overs and the kernel; return the exit status of what runs in the VM."""
    ipvs_tool.connections()
    nft_elements.main()
    access_list.main()
    big_table.delays()
    loop_waits.main()
    checks.at_full_speed()
    checks.beside_load()
    print("VRRP: both daemons read the same file, with vrrp_rt_priority 20 (SCHED_RR)")
    vrrp_failover.main()
    vrrp_outage.main()
    vrrp_fast.main()
    two_networks.main()
    print("BFD: all programs in SCHED_RR")
    bfd_sessions.main()
    print("state sync: all links of a director are cut; conntrackd on both sides")
    lost_time.main()
    print("cluster: time from a failure to the last failed request, and open connections")
    cluster.main()
    print("databases: writes that fail in a switchover")
    database.main()
    module = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-m"]
    status = sync_cost.main()
    machine = Machine(cpus=1, memory_mib=2048, icount=True, timeout=3600)
    return status | run_where_ipvs_is([*module, "bench.counted"], machine)


def main() -> int:
    """Run the benchmarks that the command line chooses; return the exit status."""
    started = time.monotonic()
    os.environ["PYTHONPATH"] = str(TESTS)
    # As installed: no source is compiled at a start, whatever was edited since the last one.
    for folder in (TESTS.parent / "lvskeeper", TESTS / "bench", TESTS / "support"):
        compileall.compile_dir(folder, quiet=1)
    version = ".".join(map(str, keepalived_version()))
    print(f"keepalived {version}, Python {platform.python_version()}, Linux {platform.release()}")
    print("Values are seconds of CPU time, unless a row names a unit; less is better.")
    print(HEADING, flush=True)
    status = long() if sys.argv[1:] == ["long"] else short(sys.argv[1:])
    print(f"\nSummary, after {time.monotonic() - started:.0f} s:\n{summary()}")
    return status or int(bool(MISSED))


def main_with_console_file() -> int:
    """Run all benchmarks in a mount namespace that has a file as its console."""
    with tempfile.TemporaryDirectory() as folder:
        command, environment = with_console_file(
            [sys.executable, "-m", "bench", *sys.argv[1:]], Path(folder, "console")
        )
        return subprocess.run(command, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main() if CONSOLE in os.environ else main_with_console_file())
