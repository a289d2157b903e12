"""``make bench``: prints how lvskeeper compares with keepalived and ipvsadm, side by side.

All figures are taken in one run: CPU seconds (user and system), for VRRP fail-over times too.
VRRP runs on this host in network namespaces, in SCHED_RR on both sides. Programming and the data
path run in a VM that counts instructions as time, so that other load of the machine does not show.
No program logs to syslog: without /dev/log the C library writes each line to /dev/console, which
can take longer than the work that is measured. A file takes the place of the console, and after a
line in it no ratio is printed.
"""

import compileall
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench import (
    access_list,
    bfd_sessions,
    check,
    checks,
    cluster,
    ipvs_tool,
    loop_waits,
    lost_time,
    memory,
    nft_elements,
    reload,
    vrrp_failover,
    vrrp_fast,
    vrrp_outage,
    vrrp_scale,
)
from bench.measure import CONSOLE, HEADING, with_console_file
from support.paths import TESTS

from lvskeeper.lab.machine import Machine
from lvskeeper.lab.vm import run_where_ipvs_is


def main() -> int:
    """Run all benchmarks; return the exit status of what runs in the VM."""
    started = time.monotonic()
    tests = TESTS
    os.environ["PYTHONPATH"] = str(tests)
    # As installed: no source is compiled at a start, whatever was edited since the last one.
    for folder in (tests.parent / "lvskeeper", tests / "bench", tests / "support"):
        compileall.compile_dir(folder, quiet=1)
    print("Seconds, of CPU unless it says so: ours, the anchor's, their ratio; less is better.")
    print(HEADING, flush=True)
    check.main()
    ipvs_tool.start()
    ipvs_tool.connections()
    nft_elements.main()
    access_list.main()
    loop_waits.main()
    reload.main()
    checks.main()
    print("     VRRP: both daemons read the same file, with vrrp_rt_priority 20 (SCHED_RR)")
    memory.main()
    vrrp_failover.main()
    vrrp_outage.main()
    vrrp_fast.main()
    vrrp_scale.main()
    print("     BFD: all programs in SCHED_RR")
    bfd_sessions.main()
    print("     state sync: all links of a director are cut; conntrackd on both sides")
    lost_time.main()
    print("     cluster: time from a failure to the last failed request, and open connections")
    cluster.main()
    module = ["env", f"PYTHONPATH={tests}", sys.executable, "-m"]
    status = run_where_ipvs_is([*module, "bench.server_failure"], Machine(timeout=1800))
    machine = Machine(cpus=1, memory_mib=2048, icount=True, timeout=3600)
    status |= run_where_ipvs_is([*module, "bench.counted"], machine)
    print(f"took {time.monotonic() - started:.0f} s")
    return status


def main_with_console_file() -> int:
    """Run all benchmarks in a mount namespace that has a file as its console."""
    with tempfile.TemporaryDirectory() as folder:
        command, environment = with_console_file(
            [sys.executable, "-m", "bench"], Path(folder, "console")
        )
        return subprocess.run(command, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main() if CONSOLE in os.environ else main_with_console_file())
