"""Benchmark of a database's switchover: the writes that fail, and the time until the VIP follows.

The programs take turns on one Patroni cluster. keepalived has the guide's script, with the same
`interval`, `timeout`, `rise` and `fall`. vip-manager has its defaults.
"""

import contextlib
import random
import shutil
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from bench.measure import HEADING, Bound, Row, show
from support.pair.joined_pair import VIP
from support.vrrp.database_site import database_site, for_other_peer, guide_block, script_file
from support.vrrp.databases import THIRD, Patroni, Redis, start_logged
from support.vrrp.lan import Keepalived
from support.waiting import wait_until

ROUNDS = 3
SWITCHOVERS = 3
"""Of each program in each round."""
PROMISE = 2.0
"""Seconds: `rise` times `interval`, plus one."""
GOAL = 0.6


def with_fall(text, fall):
    return text.replace("interval 1", f"interval 1\nfall {fall}")


@contextlib.contextmanager
def lvskeeper(site, fall=1):
    site.start(with_fall(guide_block(f"vrrp_check {site.machines[0].database.CHECK}"), fall))
    yield
    for machine in site.machines:
        machine.daemon.stop()


@contextlib.contextmanager
def keepalived(site, fall=1):
    text = "global_defs {\nscript_user root\n}\n" + for_other_peer(with_fall(script_file(), fall))
    with contextlib.ExitStack() as stack:
        for machine in site.machines:
            program = Keepalived(machine.host, machine.database.folder, [text])
            program.start()
            stack.callback(program.terminate)
        yield


@contextlib.contextmanager
def vip_manager(site):
    command = [
        "vip-manager", f"--ip={VIP}", "--netmask=24", "--interface=eth0",
        "--trigger-key=/service/db/leader", f"--dcs-endpoints=http://{THIRD}:2379",
    ]  # fmt: skip
    log = site.folder / "vip-manager.log"
    processes = [
        start_logged(it.host, [*command, f"--trigger-value={it.database.address}"], log)
        for it in site.machines
    ]
    yield
    for machine, process in zip(site.machines, processes, strict=True):
        process.kill()
        process.wait()
        machine.host.run(["ip", "address", "delete", f"{VIP}/24", "dev", "eth0"], check=False)


PROGRAMS = {
    "lvskeeper": lvskeeper,
    "keepalived": keepalived,
    "vip-manager": vip_manager,
    "lvskeeper, fall 2": partial(lvskeeper, fall=2),
    "keepalived, fall 2": partial(keepalived, fall=2),
}


def switch_over(site, phase):
    """Return the number of failed writes, and the seconds from the promotion to the VIP."""
    old, new = site.settled()
    time.sleep(phase)
    before = len(site.writer.failed)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(old.database.switch_over)
        wait_until(new.database.is_primary, site.logs, pause=0.05)
        promoted = time.monotonic()
    site.wait_for_vip(new)
    site.writer.wait_for_service()
    return len(site.writer.failed) - before, site.arrivals[-1].at - promoted


def patroni():
    version = subprocess.check_output(["vip-manager", "--version"], text=True)
    phases = random.Random(1)
    results = {name: [] for name in PROGRAMS}
    # vip-manager 1 reads only what Patroni writes through etcd's older API
    with database_site(Patroni, etcd_api="etcd" if " 1." in version else "etcd3") as site:
        for name, program in [*PROGRAMS.items()] * ROUNDS:
            with program(site):
                for _ in range(SWITCHOVERS):
                    results[name].append(switch_over(site, 2 * phases.random()))
    failed, delays = {}, {}
    for name, found in results.items():
        counts, delays[name] = map(sorted, zip(*found, strict=True))
        failed[name] = statistics.mean(counts)  # keepalived has two usual values
        print(f"{name}: failed writes {counts}; seconds", *(f"{it:.2f}" for it in delays[name]))
    what = "Patroni's switchover: failed writes"
    show(Row(what, failed["lvskeeper"], "keepalived", failed["keepalived"], goal=GOAL))
    show(Row(what, failed["lvskeeper"], "vip-manager", failed["vip-manager"]))
    what = "from the promotion to the VIP, at most"
    show(Bound(what, max(delays["lvskeeper"]), max(delays["keepalived"]), PROMISE))


def redis(min_replicas):
    with database_site(Redis) as site, lvskeeper(site):
        for machine in site.machines:
            machine.database.ask(f"CONFIG SET min-replicas-to-write {min_replicas}")
        old, new = site.settled()
        before = len(site.writer.failed)
        old.database.switch_over()
        wait_until(new.database.is_primary, site.logs)
        promoted = time.monotonic()
        wait_until(lambda: not old.database.is_primary(), site.logs)
        window = time.monotonic() - promoted
        site.settled()
        lost = set(site.writer.acknowledged) - new.database.stored()
        print(
            f"SENTINEL FAILOVER with min-replicas-to-write {min_replicas}: two masters for "
            f"{window:.1f} s, {len(lost)} writes lost, {len(site.writer.failed) - before} failed"
        )


def main():
    """Print the rows."""
    if not all(map(shutil.which, ("patroni", "etcd", "vip-manager", "redis-server"))):
        print("databases: not measured; `make ready-release` installs their programs")
        return
    patroni()
    for min_replicas in (0, 1):
        redis(min_replicas)


if __name__ == "__main__":
    print(HEADING)
    main()
