"""What ``state_sync`` adds to a short connection, on both directors together.

Two whole daemons serve FULLNAT in the VM that counts instructions. The time of a run counts
until its connections have expired, because conntrackd reads their ends too. The same time without
clients is subtracted. keepalived has no FULLNAT, so its row is conntrackd with the usual
configuration, beside daemons without ``state_sync``.
"""

import contextlib
import os
import re
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from bench import fast_path, throughput
from bench.lost_time_files import conntrackd_conf, our_conf
from bench.measure import MISSED, TICKS, Bound, Row, show
from bench.throughput import CONNECTIONS, WAIT_TIMEOUT, idle
from support.kernel.copied_entries import add_copies
from support.paths import TESTS
from tools import root_image

from lvskeeper.core.ipvs.sync_messages import OpenConnection, encode_connections
from lvskeeper.core.ipvs.types import DestKey, Family, Forward, Protocol
from lvskeeper.core.sync.bypass.renewal import PASSES
from lvskeeper.core.sync.ownership.local_ports import TIME_WAIT
from lvskeeper.daemon.director.sync.ipvs_sync import LOCAL, READ_TIME
from lvskeeper.kernel.conntrack.client import TUPLE_ORIGINAL, ends_of
from lvskeeper.kernel.conntrack.own_entries import tuple_of
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.sync_socket import SyncSocket
from lvskeeper.kernel.nft.nfnetlink import NETLINK_NETFILTER
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.lab.netns import inside
from lvskeeper.lab.pair import PRIORITIES, VIP4
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.synced import IPVS_TIMEOUTS, SYNC, SyncedPair, wait_until
from lvskeeper.lab.toa import toa_place
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan, local_addresses, real_server
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is
from lvskeeper.lab.warm_server import serving
from lvskeeper.units import parse_address

LOAD_SECONDS: Final = 20
WATCHED: Final = IPVS_TIMEOUTS[0] / PASSES
"""Seconds. The times with and without clients must have one pass of the renewal each."""
SETTLING: Final = TIME_WAIT + 10
"""Seconds until the work of a take-over has ended."""
MAX_RATIO: Final = 0.2
MANY, MAX_SHARE = 100_000, 0.05
HOST_TIME: Final = "BENCH_HOST_TIME"
PORT: Final = 8090
NONE, USUAL, AT_ONCE, DELAYED = "no sync", "conntrackd as usual", "state_sync", "copy_after 1"
LISTENED: Final = f"{DELAYED}, a listener"
SERVICE: Final = f"""
local_address_group lips {{\n{local_addresses()[0][0]}-13\n}}
virtual_server {VIP4} 80 {{
  lb_algo rr\n  lb_kind FNAT\n  protocol TCP\n  laddr_group_name lips
  real_server {real_server(1)[0]} {PORT} {{\n  weight 1\n  }}
}}
"""


def busy(work: Callable[[], object], seconds: float = WATCHED) -> float:
    """Return the CPU seconds of the whole machine in the *seconds* from *work* on."""
    unused, began = idle(), time.monotonic()
    work()
    time.sleep(began + seconds - time.monotonic())
    return time.monotonic() - began - (idle() - unused)


def start(site: SyncedPair, mode: str, more: str = "") -> None:
    for number in PRIORITIES:
        text = our_conf(number, synced=mode in {AT_ONCE, DELAYED}, copy_after=int(mode == DELAYED))
        (site.folder / f"director{number}.conf").write_text(text + SERVICE + more)
        if mode == USUAL:
            conf, lock, control = (
                site.folder / f"{name}{number}" for name in ("conf", "lock", "c")
            )
            conf.write_text(conntrackd_conf(number, lock, control))
            site.run(number, "conntrackd", "-C", str(conf), "-d")
    for daemon in site.pair.daemons.values():
        daemon.start()
    wait_until(lambda: len(site.pair.holders(VIP4)) == 1, "one director is master")
    time.sleep(SETTLING)


def listen() -> socket.socket:
    """Return a listener to connection tracking that reads nothing, and so costs nothing itself."""
    listener = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    listener.bind((0, 0b111))
    return listener


def cost(mode: str) -> float:
    """Return the CPU seconds of a thousand connections."""
    said = ""

    def load() -> None:
        nonlocal said
        words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{LOAD_SECONDS}s", "-H", "Connection: close"]
        said = site.pair.lab.client.run([*words, f"http://{VIP4}/"], timeout=WAIT_TIMEOUT).stdout

    with (
        tempfile.TemporaryDirectory() as name,
        SyncedPair(Path(name), pace=WATCHED) as site,
        contextlib.ExitStack() as listeners,
    ):
        site.pair.wire.__exit__()  # it would read every packet
        nginx_server(site.pair.lab.servers[0], "rs1", PORT, Path(name, "nginx"))
        start(site, DELAYED if mode == LISTENED else mode)
        if mode == LISTENED:
            master = site.pair.lab.directors[site.pair.holders(VIP4)[0] - 1]
            listeners.enter_context(inside(master.name, listen))
        quiet, loaded = busy(lambda: None), busy(load)
        done = re.search(r"(\d+) requests in", said)
        if done is None or "Socket errors" in said or site.in_ipvs(site.pair.holders(VIP4)[0]):
            sys.exit(f"{mode}: connections have failed, or have not expired:\n{said}")
    print(f"          {mode:36} {done[1]} connections; busy {quiet:.2f} s, then {loaded:.2f} s")
    return 1000 * (loaded - quiet) / int(done[1])


def many_open(slowness: float) -> None:
    """Print the share of the host's core for :data:`MANY` connections that all need renewals."""
    service, server = (
        DestKey(parse_address(address), port)
        for address, port in ((VIP4, 80), (real_server(1)[0], PORT))
    )
    clients = [DestKey((0x64400000 + number).to_bytes(4), 1024) for number in range(MANY)]
    with tempfile.TemporaryDirectory() as name, SyncedPair(Path(name), pace=WATCHED) as site:
        site.pair.wire.__exit__()  # it would read every packet
        Path("/proc/sys/net/netfilter/nf_conntrack_max").write_text(str(4 * MANY))
        settings = f"lvs_sync_daemon {SYNC} web4\nlvs_manage_sysctls no"
        start(site, DELAYED, f"global_defs {{\n{settings}\n}}\n")
        (active,) = site.pair.holders(VIP4)
        # Without events, conntrackd does not learn of them. Its refreshes would fill this slow VM.
        for number, space in enumerate(site.pair.lab.directors, 1):
            site.run(number, "sysctl", "-w", "net.netfilter.nf_conntrack_events=0")
            # The backup then expects no refresh during the run, and takes no copy for stale.
            site.run(number, "sysctl", "-w", "net.netfilter.nf_conntrack_udp_timeout_stream=3600")
            inside(space.name, lambda: add_copies(clients, service, server))
            inside(space.name, lambda: add_ipvs_entries(clients, service, server))
            if active_in_ipvs(site, number) < MANY:
                sys.exit("IPVS has not taken all entries")
        interval = IPVS_TIMEOUTS[0] / PASSES
        print(f"          {MANY:,} connections are open; three passes take {3 * interval:g} s")
        time.sleep(2 * interval)  # the first pass only notes them
        began = {number: renewing_time(site, number) for number in PRIORITIES}
        share = busy(lambda: None, interval) / interval / slowness
        print(f"          both directors with their kernel take {share:.3f} of a core")
        for number, before in began.items():
            share = (renewing_time(site, number) - before) / interval / slowness
            role = "master" if number == active else "backup"
            sample = site.run(number, "head", "-1000", "/proc/net/ip_vs_conn").splitlines()[1:]
            is_fresh = all(int(line.split()[8]) > interval for line in sample)
            if active_in_ipvs(site, number) < MANY or not is_fresh:
                sys.exit(f"the {role} has not renewed all connections")
            show(Bound(f"{MANY:,} open: share of a core, {role}", share, 0, MAX_SHARE, ""))


def add_ipvs_entries(clients: Sequence[DestKey], service: DestKey, server: DestKey) -> None:
    """Create the entries that a move there and back leaves, by sync messages."""
    entries = (OpenConnection(Protocol.TCP, each, service, server, Forward.NAT) for each in clients)
    with contextlib.ExitStack() as stack:
        ipvs = stack.enter_context(contextlib.closing(IpvsClient()))
        ipvs.open()
        daemon = next((each for each in ipvs.daemons() if each.state is LOCAL.state), LOCAL)
        if daemon is LOCAL:
            ipvs.start_daemon(LOCAL)
            stack.callback(ipvs.stop_daemon, LOCAL.state)
        sender = stack.enter_context(contextlib.closing(SyncSocket(daemon, local=True)))
        sender.send_slowly(encode_connections(daemon.sync_id, entries))
        time.sleep(READ_TIME)


def active_in_ipvs(site: SyncedPair, number: int) -> int:
    """Return IPVS's counter; the time to list its connections grows with their square."""
    lines = map(str.split, site.run(number, "cat", "/proc/net/ip_vs").splitlines())
    return sum(int(words[4]) for words in lines if words[0] == "->" and words[4].isdigit())


def reference_time() -> float:
    """Return the CPU seconds of a pass's main work, to compare the VM's speed with the host's."""
    flow = Flow(bytes(4), bytes(4), Protocol.TCP, (1, 2))
    data, began = tuple_of(TUPLE_ORIGINAL, flow)[4:], time.process_time()
    for _ in range(MANY):
        ends_of(data, Family.INET)
    return time.process_time() - began


def renewing_time(site: SyncedPair, number: int) -> float:
    """Return the CPU seconds of a director's whole IPVS process."""
    pids = site.pair.daemons[number].pids
    (pid,) = (pid for pid in pids if Path(f"/proc/{pid}/comm").read_text() == "lvs:director\n")
    return sum(map(int, Path(f"/proc/{pid}/stat").read_text().split()[13:15])) / TICKS


def forwarding_share() -> float:
    """Return the CPU seconds that FULLNAT adds to a thousand connections through a cable."""
    with tempfile.TemporaryDirectory() as name, Laboratory(Plan(servers=1)) as lab:
        nginx_server(lab.servers[0], "rs1", throughput.SERVER_PORT, Path(name, "nginx"))
        throughput.route_clients(lab)
        with toa_place(Path(name)) as place:
            throughput.program(lab, throughput.lvskeeper_mode(1), place)
        through = throughput.load(lab, f"http://{VIPS4[0]}/", 4, kept=False)
        fast_path.lay_cable(lab)
        direct = f"http://{real_server(1)[0]}:{throughput.SERVER_PORT}/"
        share = through - throughput.load(lab, direct, 4, kept=False)
    print(f"          a connection takes {through:.3f} ms, the director's share is {share:.3f}")
    return share


def compare() -> None:
    """Print what each way adds, beside the director's share of a connection without it."""
    share = forwarding_share()
    plain = cost(NONE)
    for mode, limit in ((DELAYED, MAX_RATIO), (LISTENED, None), (AT_ONCE, None), (USUAL, None)):
        show(Row(f"new: {mode} adds", cost(mode) - plain, "the director's share", share, limit))


def in_a_vm(part: str) -> int:
    variables = f"PYTHONPATH={TESTS}", f"{HOST_TIME}={reference_time()}"
    command = ["env", *variables, sys.executable, "-u", "-m", "bench.sync_cost", part]
    with tempfile.TemporaryDirectory() as folder:
        root_image.write(image := Path(folder, "root.img"))
        return run_where_ipvs_is(command, Machine(root_image=image, timeout=7200))


def main(parts: Sequence[str] = ("short", "many")) -> int:
    """Run the *parts* in a VM, or here if this is one; return 1 if a figure misses its limit."""
    if not inside_vm():
        return max(map(in_a_vm, parts))
    with serving():
        if "short" in parts:
            compare()
        if "many" in parts:
            slowness = reference_time() / float(os.environ[HOST_TIME])
            print(f"          the VM is {slowness:.1f} times as slow as its host")
            many_open(slowness)
    return int(bool(MISSED))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if sys.argv[1:] else main())
