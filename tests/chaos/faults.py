"""The faults. Each acts on one director or server, holds at its `yield`, and then ends."""

import contextlib
import os
import random
import re
import resource
import signal
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from math import inf
from typing import NamedTuple

from chaos.kernel_state import kernel_state
from chaos.site import CLIENT, POLL, SERVERS, TEXT
from chaos.traffic import SERVICES, idle_connection
from support.daemon.commands import command
from support.kernel.full_conntrack import PROTOCOL, full_table
from support.kernel.limits import CONNTRACK_LIMIT, lowered, without_neighbours
from support.traffic.bad_clients import BadClient
from support.traffic.flood import Flood
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import VIPS4
from lvskeeper.observe.views.snapshot import ReloadView

# Seconds, from docs/reference/service.md and the settings of pair.conf
REPAIR = 1.0
RESIGNATION = 1.0
TAKE_OVER = 3.7
CHECKS = 2 + 2 + 1 + 2
RESET = 2 + 1
PROOF = 3.0
FILLED = 3 * TAKE_OVER
STUCK = 15.0
SURVEY = 2.0
"""Until the router has read its routes and neighbours."""
RESTART = 10.0
"""Of a role, in a VM that is ten times slower than a director."""

IPVS_TIMEOUT = 20
"""While it is shortened."""
MOVES = 6

MASTER, BACKUP = "master", "backup"
ONLY_IP = "meta protocol { ip, ip6 }"


class Fault(NamedTuple):
    act: Callable
    uses: frozenset[str]
    """Two faults that use the same thing are no pair. With "way", one director must stay whole."""
    at: tuple[str, ...] = (MASTER, BACKUP)
    outage: float = 0.0
    """Seconds in which new clients may fail, at the master."""
    delays: float = 0.0
    """Seconds for which the director cannot answer another fault."""
    lasts: float = 0.0
    """Least seconds."""
    cuts: bool = False
    """Whether open connections may end."""
    unsyncs: bool = False
    """Whether they may end at a fail-over meanwhile."""
    downs: tuple[int, ...] = ()
    """The servers that `status` may call down."""
    shows: str = ""
    """What `status` must report."""


FAULTS = {}


def fault(uses, *variants, **facts):
    def register(function):
        act = contextlib.contextmanager(function)
        acts = {f"{function.__name__}_{word}": partial(act, word) for word in variants}
        for name, action in (acts or {function.__name__: act}).items():
            FAULTS[name] = Fault(action, frozenset(uses.split()), **facts)
        return function

    return register


@fault("daemon", "control")
@fault("daemon", "conntrackd", unsyncs=True)
@fault("daemon guard", "director", delays=RESTART, unsyncs=True)
@fault("daemon way", "router", outage=TAKE_OVER)
def kill(name, _site, director):
    os.kill(director.process(name), signal.SIGKILL)
    yield


@fault("daemon guard", "director", delays=STUCK + RESTART, unsyncs=True)
def freeze(name, _site, director):
    since = time.monotonic()
    director.daemon.freeze(director.process(name))
    yield
    director.daemon.wait_for("role_revived", since=since)


@fault("daemon way rules", outage=TAKE_OVER)
def crash(_site, director):
    director.daemon.kill()
    director.command("cleanup", "--vips")  # as the unit does
    yield
    director.daemon.start()


@fault("daemon way rules", "plain", "after_kill", outage=RESIGNATION)
def stop(how, _site, director):
    if how == "after_kill":
        director.daemon.end(director.process("director"))
    assert director.daemon.stop() == 0, "the stop has failed"
    own = re.compile(r"lvskeeper|198\.51\.100|2001:db8:f|[.:]20[01]|sync daemon|xdp")
    left = list(filter(own.search, kernel_state(director.host)))
    yield
    director.daemon.start()
    assert not left, f"the stop has left {left}"


@fault("daemon way rules", outage=RESIGNATION, shows="uses its last good copy")
def upgrade_without_list(_site, director):
    away = director.deny_file.rename(director.folder / "away")
    (director.run_dir / "keep").touch()
    director.daemon.stop()
    director.daemon.start()
    yield
    away.rename(director.deny_file)


@fault("daemon way", at=(MASTER,))
def handover(_site, director):
    director.command("handover", "--force")
    yield
    director.command("handover", "--cancel")


@fault("daemon way rules disk", at=(MASTER,), lasts=2 * TAKE_OVER)
def handover_and_restart(_site, director):
    """A full disk cannot store the order, and `status` says so."""
    director.command("handover")
    assert director.daemon.stop() == 0
    director.daemon.start()
    yield
    assert not director.is_master(), "the addresses have come back"
    director.command("handover", "--cancel")


@fault("daemon way", at=(MASTER,), lasts=3 * TAKE_OVER)
def handover_on_both(site, director):
    both = director, site.director(master=False)
    for each in both:
        each.command("handover", "--force")
    since = time.monotonic()
    yield
    moves = [each.daemon.events("vrrp_state_changed", since=since, new="MASTER") for each in both]
    assert not any(moves), f"the addresses keep moving: {moves}"
    for each in both:
        each.command("handover", "--cancel")


def load(director, text):
    director.configure(text)
    assert Client(director.run_dir).post("/reload", {}, ReloadView).applied


@fault("daemon", delays=RESTART)
def reload(_site, director):
    lesser = re.sub(r"(?m)^ +(fast_path|check_vip|client_|copy_after).*", "", TEXT)
    load(director, lesser.replace("50/s", "60/s"))
    yield
    load(director, TEXT)


@fault("daemon way rules sync servers checks guard disk flood tc", "delayed", "plain", at=(MASTER,))
def repeated_moves(copies, site, _director):
    """Idle connections outlive many moves and timeouts of IPVS, and silent ones still end."""
    streams = [service for service in SERVICES if service.kind == socket.SOCK_STREAM]
    chooser = random.Random(next(site.seeds))
    with contextlib.ExitStack() as stack:
        for director in site.directors:
            if copies == "plain":
                load(director, TEXT.replace("copy_after 1", ""))
                stack.callback(load, director, TEXT)
            director.host.run(["ipvsadm", "--set", str(IPVS_TIMEOUT), "0", str(IPVS_TIMEOUT)])
            stack.callback(director.host.run, ["ipvsadm", "--set", "900", "0", "300"])
        wait_until(lambda: all(map(_keeps, site.directors)), "no state sync", pause=POLL)
        silent = [stack.enter_context(idle_connection(site.client, to))[0] for to in streams]
        idle = [stack.enter_context(idle_connection(site.client, to))[1] for to in streams * 2]
        with _asking(idle, every=0.7 * IPVS_TIMEOUT):
            for _ in range(MOVES):
                until = time.monotonic() + chooser.uniform(0, 1.5 * IPVS_TIMEOUT)
                wait_until(lambda until=until: time.monotonic() > until, pause=POLL)
                wait_until(lambda: all(map(_keeps, site.directors)), "no state sync", pause=POLL)
                master = site.director(master=True)
                master.command("handover", "--force")
                master.command("handover", "--cancel")

            def left():
                tables = (director.read("nf_conntrack") for director in site.directors)
                entries = (line for table in tables for line in table.splitlines())
                ends = [
                    re.compile(rf"ESTABLISHED .*? sport={port} dport={to.port} ")
                    for port, to in zip(silent, streams, strict=True)
                ]
                return [line for line in entries if any(end.search(line) for end in ends)]

            wait_until(lambda: not left(), left, limit=3 * IPVS_TIMEOUT, pause=SURVEY)
    yield


def _keeps(director):
    return director.snapshot().director.state_sync.keeps


@contextlib.contextmanager
def _asking(connections, every):
    """Ask on all *connections* regularly, and a last time at the end."""

    def ask():
        is_over = False
        while not is_over:
            is_over = over.wait(every)
            for request in connections:
                request()

    over = threading.Event()
    with ThreadPoolExecutor() as threads:
        asking = threads.submit(ask)
        try:
            yield
        finally:
            over.set()
    asking.result()


@contextlib.contextmanager
def _without_descriptors(pid):
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, before[1]))
    yield
    with contextlib.suppress(ProcessLookupError):
        resource.prlimit(pid, resource.RLIMIT_NOFILE, before)


@fault("daemon way guard servers checks", outage=CHECKS + TAKE_OVER, lasts=CHECKS, unsyncs=True)
def no_descriptors(_site, director):
    with _without_descriptors(director.process("director")):
        yield


@fault("daemon", lasts=CHECKS, unsyncs=True)
def no_descriptors_router(_site, director):
    with _without_descriptors(director.process("router")):
        yield


@fault("way servers", outage=CHECKS + TAKE_OVER, lasts=CHECKS)
def no_ports(_site, director):
    set_sysctls(director.host.name, {"ipv4/ip_local_reserved_ports": "1024-65535"})
    yield
    set_sysctls(director.host.name, {"ipv4/ip_local_reserved_ports": "\n"})


@fault("way servers guard", at=(MASTER,), outage=inf, lasts=CHECKS + RESET, shows="conntrack")
def conntrack_full(_site, _director):
    with lowered(CONNTRACK_LIMIT, "1"):  # of the whole VM
        yield


@fault("way servers guard", "master", at=(MASTER,), outage=inf, lasts=FILLED, cuts=True)
@fault("way servers guard", "backup", at=(BACKUP,), lasts=FILLED)
def conntrack_filled(_where, site, director):
    """Fill the conntrack table of one director, and evict the entries of its adverts."""
    used = max(
        len(host.run(["conntrack", "-L"]).stdout.splitlines()) for host in site.hosts.values()
    )
    with lowered(CONNTRACK_LIMIT, str(used + 1000)):
        with full_table(director.host, pause=0.05):
            for family in ("ipv4", "ipv6"):
                director.host.run(["conntrack", "-D", "-f", family, "-p", "112"], check=False)
            yield
        director.host.run(["conntrack", "-D", "-p", str(PROTOCOL)])


@fault("way servers guard sync flood", at=(MASTER,), outage=inf, lasts=CHECKS, cuts=True)
def neighbours_full(site, _director):
    with without_neighbours(site):  # of the whole VM
        yield


@fault("daemon way rules sync", at=(MASTER,), outage=RESIGNATION)
def preferred_boots(site, _director):
    """The backup boots with a higher priority, and the port of its sync link forwards late."""
    director, since = site.director(master=False), time.monotonic()
    assert director.daemon.stop() == 0
    site.switch.ip(f"link set sync{director.number} nomaster")
    director.host.run(["conntrack", "-F"])
    director.configure(TEXT.replace("nopreempt", "priority 150"))
    director.daemon.start()
    director.daemon.wait_for("vrrp_takeover_waits", since=since)
    director.daemon.wait_for("state_sync_peer_lost", since=since)
    site.switch.ip(f"link set sync{director.number} master sync")
    director.daemon.wait_for("vrrp_group_changed", since=since, new="MASTER")
    yield
    assert not director.daemon.events("vrrp_wait_expired", since=since)
    load(director, TEXT)


@fault("disk", "run", "state")
def full(name, _site, director):
    def fill():
        with contextlib.suppress(OSError):
            while filler.write(bytes(1 << 16)):
                pass

    def keep_full():
        while not over.wait(POLL):
            fill()

    over, path = threading.Event(), director.folder / name / "filler"
    with path.open("wb", buffering=0) as filler:
        fill()
        done = command("deny", "203.0.113.7", "--for", "2s", "--run-dir", director.run_dir)
        assert done.status == 0, done.err
        (filling := threading.Thread(target=keep_full, daemon=True)).start()
        try:
            yield
        finally:
            over.set()
            filling.join()
    path.unlink()


@fault("sync", "sync", lasts=CHECKS, unsyncs=True)
@fault("way", "front", "back", outage=TAKE_OVER, lasts=CHECKS, downs=SERVERS, shows="FAULT")
def cut(device, site, director):
    site.switch.ip(f"link set {device}{director.number} down")
    yield
    site.switch.ip(f"link set {device}{director.number} up")


@fault(
    "way checks",
    outage=CHECKS + 1 + TAKE_OVER,
    lasts=CHECKS + 1,
    cuts=True,
    downs=SERVERS,
    shows="down",
)
def servers_unreachable(site, director):
    """The link works, so only the checks can find it."""
    chain = f"type filter hook forward priority 0; iifname back{director.number} {ONLY_IP} drop;"
    site.switch.run(["nft", f"table bridge servers {{ chain lose {{ {chain} }}; }}"])
    yield
    site.switch.run(["nft", "delete table bridge servers"])


@fault("way", "front", "back", outage=TAKE_OVER, lasts=CHECKS, downs=SERVERS, shows="silent link")
def silent(device, site, director):
    site.switch.ip(f"link set {device}{director.number} nomaster")
    yield
    site.switch.ip(f"link set {device}{director.number} master {device}")


@fault("way", "in", "out", outage=TAKE_OVER, lasts=CHECKS, downs=SERVERS, shows="silent link")
def one_way(direction, site, director):
    port = f"{direction[0]}ifname front{director.number}"
    chain = f"type filter hook forward priority 0; {port} drop;"
    site.switch.run(["nft", f"table bridge fault {{ chain lose {{ {chain} }}; }}"])
    yield
    site.switch.run(["nft", "delete table bridge fault"])


@fault("way rules", at=(BACKUP,), lasts=2 * TAKE_OVER, shows="receives no adverts")
def adverts_filtered(_site, director):
    chain = "type filter hook input priority 0; meta l4proto 112 drop;"
    director.host.run(["nft", f"table inet fault {{ chain in {{ {chain} }}; }}"])
    yield
    director.host.run(["nft", "delete table inet fault"])


@fault("way rules checks sync", outage=TAKE_OVER + 1, lasts=CHECKS, downs=SERVERS, shows="adverts")
def firewall_closed(_site, director):
    """A failed ruleset drops all IP packets; frames still pass."""
    chains = (
        f"chain {hook}_all {{ type filter hook {hook} priority -500; policy drop; }};"
        for hook in ("prerouting", "output")
    )
    director.host.run(["nft", f"table inet fault {{ {' '.join(chains)} }}"])
    yield
    director.host.run(["nft", "delete table inet fault"])


@fault("way", outage=TAKE_OVER + 1, lasts=CHECKS, downs=SERVERS, shows="adverts")
def switch_drops_ip(site, director):
    rules = "".join(f"{way}ifname front{director.number} {ONLY_IP} drop; " for way in "io")
    chain = f"type filter hook forward priority 0; {rules}"
    site.switch.run(["nft", f"table bridge fault {{ chain lose {{ {chain}}}; }}"])
    yield
    site.switch.run(["nft", "delete table bridge fault"])


@fault("way", outage=TAKE_OVER, lasts=CHECKS, downs=SERVERS, shows="the gateway")
def island(site, director):
    """Its switch loses the uplink; a neighbour on that side still answers."""
    for each in site.directors:
        each.host.ip(f"route add default via 192.0.2.{CLIENT}")
    neighbour = f"192.0.2.{SERVERS[-1]}"
    with inside(director.host.name, partial(socket.socket, type=socket.SOCK_DGRAM)) as sock:
        sock.sendto(b"", (neighbour, 9))
    until = time.monotonic() + SURVEY
    wait_until(lambda: time.monotonic() > until, pause=POLL)
    side = f'{{ "front{director.number}", "front{SERVERS[-1]}" }}'
    rules = f"iifname {side} oifname != {side} drop; oifname {side} iifname != {side} drop;"
    chain = f"type filter hook forward priority 0; {rules}"
    site.switch.run(["nft", f"table bridge fault {{ chain lose {{ {chain} }}; }}"])
    yield
    site.switch.run(["nft", "delete table bridge fault"])
    for each in site.directors:
        each.host.ip("route delete default")


@fault("sync", "sync", unsyncs=True)
@fault("way", "front", "back", at=(BACKUP,), downs=SERVERS)
def recreate(device, site, director):
    director.host.ip(f"link delete {device}")
    site.plug(director.number, device)
    yield


@fault("rules guard", outage=REPAIR)
def flush_ruleset(_site, director):
    director.host.run(["nft", "flush ruleset"])
    yield


@fault("rules guard", outage=REPAIR)
def load_saved_ruleset(_site, director):
    saved = director.host.run(["nft", "list ruleset"]).stdout
    director.host.run(["nft", "-f", "-"], input_text=f"flush ruleset\n{saved}")
    yield


@fault("rules", outage=REPAIR, cuts=True)
def clear_ipvs(_site, director):
    director.host.run(["ipvsadm", "-C"])
    yield


@fault("rules tc", "qdisc", "egress", outage=REPAIR)
def delete_tc(what, _site, director):
    words = "qdisc del dev back clsact" if what == "qdisc" else "filter del dev back egress"
    director.host.run(["tc", *words.split()])
    yield


@fault("way daemon tc", at=(MASTER,), outage=PROOF + 1 + TAKE_OVER, shows="prio 1")
def earlier_filter(_site, director):
    place = ["dev", "back", "ingress", "prio", "1"]
    director.host.run(["tc", "filter", "add", *place, "matchall", "action", "pass"])
    yield
    director.host.run(["tc", "filter", "del", *place])


@fault("way", at=(MASTER,), outage=REPAIR)
def delete_vip(_site, director):
    director.host.ip(f"address delete {VIPS4[0]}/32 dev front")
    yield


@fault("sync", at=(BACKUP,), unsyncs=True)
def flush_conntrack(site, director):
    """Only a backup gets its entries back, and the trial's other fault may have moved the role."""
    if director.is_master():
        (director,) = (other for other in site.directors if other is not director)
    director.host.run(["conntrack", "-F"])
    yield


@fault(
    "servers",
    "silent",
    "refuses",
    at=(MASTER,),
    outage=CHECKS + RESET,
    cuts=True,
    downs=SERVERS[:1],
    shows=".21:",
)
def server(how, site, _director):
    verdict = "drop" if how == "silent" else "reject with tcp reset"
    chain = f"type filter hook input priority 0; meta l4proto tcp {verdict}; meta l4proto udp drop;"
    site.hosts[SERVERS[0]].run(["nft", f"table inet fault {{ chain in {{ {chain} }}; }}"])
    yield
    site.hosts[SERVERS[0]].run(["nft", "delete table inet fault"])


@fault("flood", at=(MASTER,))
def flood(site, director):
    with Flood(site.client, VIPS4[1], 25, count=20_000, rate=100) as sending:
        listing = ["ip", "link", "show", "front"]
        wait_until(lambda: "xdp" in director.host.run(listing).stdout, "no XDP", pause=POLL)
        try:
            yield
        finally:
            sending.stop()


@fault("flood", at=(MASTER,), lasts=2 * CHECKS)
def bad_client(site, _director):
    services = [(each.address, each.port) for each in SERVICES if each.kind == socket.SOCK_STREAM]
    with BadClient(site.client, services, seed=next(site.seeds), pause=0.1):
        yield


@fault("clock", at=(MASTER,))
def step_clock(_site, _director):
    time.clock_settime(time.CLOCK_REALTIME, time.time() + 7200)  # of the whole VM
    yield
    time.clock_settime(time.CLOCK_REALTIME, time.time() - 7200)
