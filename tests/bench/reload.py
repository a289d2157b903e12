"""Benchmark of a reload of 1,000 virtual servers of which one has changed, against keepalived's.

It runs on this host, without IPVS: lvskeeper has a table in memory behind a socket, which answers
in another process, and keepalived is made to believe in one (``no_ipvs.c``; without a C compiler it
is left out). So neither has the kernel's part in its CPU time, which is that of all its processes,
including the processes that loaded the file.
"""

import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from bench.measure import Row, cpu_of_tree, wait_until
from support.fake_ipvs import FakeIpvs
from support.fullnat_net import empty_namespace
from support.keepalived_program import pid_files
from support.table_server import TableServer

from lvskeeper.cli.client import Client
from lvskeeper.errors import OperatorError
from lvskeeper.ipvs.dialect import MAINLINE
from lvskeeper.observe.status.snapshot import ReloadView

SERVICES: Final = 1_000
RELOADS: Final = 5
REST: Final = 2.0
"""Seconds without a tick of CPU after which a reload counts as over."""


def text(weight: int) -> str:
    """Return the file; *weight* is that of one real server of the first virtual server."""
    parts = []
    for number in range(SERVICES):
        servers = "".join(
            f"  real_server 10.{place}.{number >> 8}.{number & 255} 8080 {{\n"
            f"    weight {weight if number == place == 0 else 10}\n"
            "    TCP_CHECK {\n      connect_timeout 3\n    }\n  }\n"
            for place in range(2)
        )
        parts.append(
            f"virtual_server 198.18.{number >> 8}.{number & 255} 80 {{\n"
            "  delay_loop 36000\n  warmup 36000\n"
            f"  lb_algo wlc\n  lb_kind NAT\n  protocol TCP\n{servers}}}\n"
        )
    return "".join(parts)


def measure(
    process: subprocess.Popen[bytes], file: Path, reload: Callable[[], None]
) -> list[float]:
    """Return the CPU seconds of each reload by *process*; *reload* returns when it is over."""
    found = []
    for turn in range(RELOADS):
        before = total(process)
        file.write_text(text(11 + turn))
        reload()
        found.append(total(process) - before)
    return found


def total(process: subprocess.Popen[bytes]) -> float:
    """Return the CPU seconds so far of a daemon with all its processes."""
    return sum(cpu_of_tree(process.pid).values())


def wait_until_idle(process: subprocess.Popen[bytes]) -> None:
    """Wait until a daemon has done all that it was to do."""
    seen, since = total(process), time.monotonic()
    while time.monotonic() - since < REST:
        time.sleep(0.2)
        if (now := total(process)) - seen > 0.02:
            seen, since = now, time.monotonic()


def run_lvskeeper(folder: Path) -> tuple[list[float], float]:
    """Return what each reload costs us, and how long the last one took."""
    file, run_dir = folder / "ours.conf", folder / "run"
    file.write_text(text(10))
    client = Client(run_dir)
    took: list[float] = []

    def is_there() -> bool:
        try:
            client.snapshot()
        except OperatorError:
            return False
        return True

    def reload() -> None:
        took.append(client.post("/reload", {}, ReloadView, 120.0).took)

    with empty_namespace(), TableServer(FakeIpvs(MAINLINE), folder / "kernel") as server:
        words = [sys.executable, "-m", "support.on_table", str(server.path), "run"]
        words += ["-f", str(file), "--run-dir", str(run_dir)]
        with (folder / "ours.log").open("wb") as log:
            process = subprocess.Popen(words, stderr=log, start_new_session=True)
        try:
            wait_until(is_there, 120)
            time.sleep(REST)
            return measure(process, file, reload), took[-1]
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def theirs(folder: Path) -> float | None:
    """Return what a reload costs keepalived, or nothing where it cannot be measured."""
    compiler, library = shutil.which("cc"), folder / "no_ipvs.so"
    if compiler is None or shutil.which("keepalived") is None:
        return None
    source = Path(__file__).with_name("no_ipvs.c")
    made = [compiler, "-shared", "-fPIC", "-O2", "-o", str(library), str(source), "-ldl"]
    subprocess.run(made, check=True)
    file = folder / "theirs.conf"
    file.write_text(text(10))
    words = ["keepalived", "-n", "-C", "-G", "-l", "-f", str(file), *pid_files(folder)]
    with empty_namespace(), (folder / "theirs.log").open("wb") as log:
        process = subprocess.Popen(
            words, stdout=log, stderr=log, start_new_session=True,
            env={**os.environ, "LD_PRELOAD": str(library)},
        )  # fmt: skip
        try:
            time.sleep(REST)
            if process.poll() is not None:
                sys.exit("keepalived ended at once")
            wait_until_idle(process)

            def reload() -> None:
                process.send_signal(signal.SIGHUP)
                wait_until_idle(process)

            return statistics.median(measure(process, file, reload))
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def main() -> None:
    """Print the row."""
    with tempfile.TemporaryDirectory() as name:
        costs, took = run_lvskeeper(Path(name))
        anchor = theirs(Path(name))
    cost = statistics.median(costs)
    what = f"reload of {SERVICES} services, 1 changed"
    if anchor is None:
        print(f"     {what}: {cost:.3f} s of CPU; keepalived or a C compiler is not here")
    else:
        print(Row("-", what, cost, "keepalived, SIGHUP", anchor, 1.0, 0.6))
    print(f"     {what}: the first one, which starts the loader, {costs[0]:.3f} s")
    print(f"     {what}: in force and verified {took:.2f} s after it was asked for")


if __name__ == "__main__":
    main()
