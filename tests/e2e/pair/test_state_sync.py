"""Connections through a pair with ``state_sync`` and the death of the director that has them.

VIPs and LIPs move together. Both daemons serve the whole module, and the last test takes state sync
away from them: what survived before is cut then.
"""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

import pytest
from support.daemon.commands import command

from lvskeeper.cli.client import Client
from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.sync.peer import SETTLING_TIME
from lvskeeper.core.sync.transfer.resends import MIN_REFRESH_INTERVAL
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.copy_events import DeletedCopies
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST
from lvskeeper.lab import warm
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.clients.traffic import OWN_PORTS
from lvskeeper.lab.netns import inside
from lvskeeper.lab.pair import ECHO, VIP4, VIP6
from lvskeeper.lab.synced import COOKIES, OVER6, PERSISTENT, SyncedPair, wait_until
from lvskeeper.lab.topology import CLIENT4
from lvskeeper.observe.events.fullnat import RulesetRepaired
from lvskeeper.observe.views.director import StateSyncView

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(600)]

EACH: Final = 10
TALKING: Final = (
    "chatty", "chatty" + OVER6, "download", "chatty" + COOKIES, "download" + COOKIES,
)  # fmt: skip
KINDS: Final = (*TALKING, "idle", "server speaks")
ALL: Final = dict.fromkeys(KINDS, EACH)
SHORT: Final = 12
"""Seconds that IPVS keeps a silent connection, where its timeouts are made short."""
ENDED_TIMEOUT: Final = 180
"""Seconds; IPVS keeps an ended connection for 120."""
LEASE: Final = "list set inet lvskeeper_young alive"
HIDING: Final = "list set inet lvskeeper_young hiding"
OPEN: Final = ("--state", "ESTABLISHED")
SILENCE: Final = (
    "table inet silence { chain out { type filter hook output priority 0; udp dport 3780 drop; }; }"
)
ONLY_SYN: Final = """table inet only_syn { chain out { type filter hook postrouting priority 0;
    tcp dport 80 tcp flags & syn == 0 drop; }; }"""
QUESTION: Final = b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n"
UNUSED_PORTS: Final = reversed(OWN_PORTS)
"""`fresh_ports` takes them from the other end."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncedPair]:
    with SyncedPair(tmp_path_factory.mktemp("state_sync")) as site:
        site.start()
        yield site


@pytest.mark.long
def test_talking_connections_outlive_planned_moves_and_all_timeouts_of_ipvs(
    site: SyncedPair,
) -> None:
    active = site.active
    expected = dict.fromkeys(TALKING, EACH)
    with site.ipvs_timeouts(SHORT), site.open_connections(TALKING, EACH) as clients:
        site.knows(3 - active, clients)
        for successor in (3 - active, active):
            assert site.move() == successor
            assert clients.survivors() == expected
            time.sleep(3 * SHORT)
            assert clients.survivors() == expected
            assert min(site.in_ipvs(active), site.tracked(active)) >= clients.streams
        for _, client in clients.members:
            client.close()
        wait_until(lambda: not site.in_ipvs(3 - active), "the renewals end", limit=ENDED_TIMEOUT)


def copy_after(site: SyncedPair, seconds: float, *, hides: bool = False) -> None:
    site.write(synced=True, copy_after=seconds)
    for daemon in site.pair.daemons.values():
        if hides:
            only_tcp = daemon.file.read_text().replace("protocol UDP", "protocol TCP")
            daemon.file.write_text(re.sub(r"syn_proxy.*", "", only_tcp))
        daemon.wait_for("reload_applied", since=daemon.reload(), timeout=TIMEOUT)
    wait_until(lambda: is_ready(site), "both directors keep connections")


def is_ready(site: SyncedPair) -> bool:
    return all(sync_view(site, number).keeps for number in site.pair.daemons)


def sync_view(site: SyncedPair, number: int) -> StateSyncView:
    snapshot = Client(site.pair.daemons[number].run_dir).snapshot()
    assert snapshot.director, snapshot.problems
    assert not any(role.deaths for role in snapshot.daemon.roles)
    return snapshot.director.state_sync


def hand_over(site: SyncedPair) -> None:
    active = site.active
    for words in ((), ("--cancel",)):
        done = command("handover", *words, "--run-dir", site.pair.daemons[active].run_dir)
        assert done.status == 0, done.err
    site.served_by(3 - active)


def test_a_handover_copies_the_connections_that_are_too_young(site: SyncedPair) -> None:
    copy_after(site, 30)
    active, kinds = site.active, ("idle", "upload" + COOKIES + OVER6)
    wait_until(lambda: "expires" in site.run(active, "nft", LEASE), "connections may wait")
    with site.open_connections(kinds, 3, fresh_ports=True) as clients:
        view = sync_view(site, active)
        assert (view.keeps, view.too_young, site.tracked(3 - active)) == (True, len(clients), 0)
        hand_over(site)
        assert clients.survivors() == dict.fromkeys(kinds, 3)
    copy_after(site, 0)


def test_a_handover_keeps_a_handshake_whose_last_packet_is_on_its_way(site: SyncedPair) -> None:
    client = site.pair.lab.client
    wait_until(lambda: is_ready(site), "both directors keep connections")
    client.run(["nft", ONLY_SYN])
    try:
        waiting = [connect_in(client, vip, 80, TIMEOUT) for vip in (VIP4, VIP6)]
        for connection in waiting:
            connection.sendall(QUESTION)
        assert len(replies(site, site.active, "-d", VIP4, "--state", "SYN_RECV")) == 1
        hand_over(site)
    finally:
        client.run(["nft", "delete table inet only_syn"])
    for connection in waiting:
        with connection:
            assert connection.recv(1 << 16).startswith(b"HTTP/1.1 200")
    wait_until(lambda: is_ready(site), "both directors keep connections")


@pytest.mark.long
def test_a_drain_ignores_a_closed_connection_that_has_moved_away_and_back(site: SyncedPair) -> None:
    def order(line):
        words = line.split()
        return command(*words, "--vs", f"{VIP4}:80", "--run-dir", site.pair.daemons[first].run_dir)

    wait_until(lambda: is_ready(site), "both directors keep connections")
    first, ports = site.active, ("--orig-port-src", "2200")
    client = connect_from(site, 2200, 80)
    wait_until(lambda: replies(site, 3 - first, *ports), "the peer has the copy")
    ((server, *_),) = replies(site, first, *ports)
    hand_over(site)
    wait_until(lambda: is_ready(site), "both directors keep connections")
    hand_over(site)
    assert order(f"drain {server} --wait --limit 4").status == ExitStatus.TIMED_OUT
    ask_once(client)
    assert order(f"drain {server} --wait --limit 10").status == ExitStatus.OK
    assert re.search(r"(ESTABLISHED|FIN_WAIT) +\S+:2200 ", site.run(first, "ipvsadm", "-Lnc"))
    assert order(f"undrain {server}").status == ExitStatus.OK


def has_hold(site: SyncedPair, number: int) -> bool:
    return "chain hold {" in site.run(number, "nft", "list chains")


def test_only_a_settled_master_does_without_the_hold_and_no_move_shortens_a_timeout(site) -> None:
    def timeout_at(number):
        words = site.run(number, "conntrack", "-L", *entry).split()
        return int(words[2]) if words else 0

    active, mark = site.active, time.monotonic()
    copy_after(site, 1, hides=True)
    wait_until(lambda: not has_hold(site, active), "the master removes the hooks")
    wait_until(lambda: "expires" in site.run(active, "nft", HIDING), "it hides connections")
    assert has_hold(site, 3 - active)
    with connect_in(site.pair.lab.client, VIP4, 80, TIMEOUT) as connection:
        entry = ("-p", "tcp", "-d", VIP4, "--sport", str(connection.getsockname()[1]), *OPEN)
        site.run(active, "conntrack", "-U", *entry, "--timeout", "300")  # as data on its way does
        wait_until(lambda: 0 < timeout_at(3 - active) <= 300, "the peer has that timeout")
        hand_over(site)
        wait_until(lambda: has_hold(site, active), "the former master adds the hooks")
        longest = int(site.run(3 - active, "ipvsadm", "-L", "--timeout").split()[-3])
        wait_until(lambda: 300 < timeout_at(3 - active) <= longest, "the copy has IPVS's timeout")
    wait_until(lambda: not has_hold(site, 3 - active), "the new master removes the hooks")
    copy_after(site, 0)
    wait_until(lambda: has_hold(site, 3 - active), "they return without the keyword")
    for daemon in site.pair.daemons.values():
        assert RulesetRepaired.NAME not in {event.name for event in daemon.events(since=mark)}


def connect_from(site: SyncedPair, own_port: int, port: int, vip: str = VIP4) -> socket.socket:
    family = socket.AF_INET6 if ":" in vip else socket.AF_INET
    client = inside(site.pair.lab.client.name, lambda: socket.socket(family))
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.settimeout(TIMEOUT)
    client.bind(("", own_port))
    wait_until(lambda: not client.connect_ex((vip, port)), "the client connects")
    return client


def ask_once(client: socket.socket) -> None:
    """The server closes the connection, and so keeps it in TIME_WAIT."""
    with client, client.makefile("rb") as answer:
        client.sendall(QUESTION.replace(b"Host", b"Connection: close\r\nHost"))
        assert answer.read().startswith(b"HTTP/1.1 200")


def ask_from(site: SyncedPair, own_port: int, port: int, vip: str = VIP4) -> None:
    ask_once(connect_from(site, own_port, port, vip))


def replies(site: SyncedPair, number: int, *only: str) -> set[tuple[str, ...]]:
    """Return servers, local addresses and their ports."""
    listing = site.run(number, "conntrack", "-L", "-p", "tcp", *only)
    return set(re.findall(r"dport=\d+ src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+)", listing))


def test_an_ended_connection_that_only_the_backup_knows_changes_no_copy(site: SyncedPair) -> None:
    copy_after(site, 30, hides=True)
    first, ports = site.active, range(2300, 2340)
    wait_until(lambda: "expires" in site.run(first, "nft", LEASE), "connections may wait")
    for port in ports:
        ask_from(site, port, 80)
    ended = replies(site, first, "--state", "TIME_WAIT")
    site.stop(first)
    site.served_by(3 - first)
    clients = [connect_from(site, port, PERSISTENT) for port in ports]
    wanted = replies(site, 3 - first, "--dport", str(PERSISTENT), *OPEN)
    assert wanted & ended
    site.pair.restart_director(first)
    wait_until(lambda: wanted <= replies(site, first, *OPEN), "the copies have the master's ports")
    wait_until(lambda: is_ready(site), "both directors keep connections")
    hand_over(site)
    for client in clients:
        ask_once(client)
    copy_after(site, 0)


def ports_of_copies() -> set[int]:
    with contextlib.closing(ConntrackClient()) as conntrack:
        return {
            entry.ends[0].port for entry in conntrack.translated(Protocol.TCP, only_copies=True)
        }


@pytest.mark.long
@pytest.mark.parametrize("serving", [1, 2])
def test_a_director_that_was_cut_off_wins_with_all_connections(site, serving) -> None:
    def copies():
        return inside(site.pair.lab.directors[0].name, ports_of_copies)

    def has_outlasted_timeouts():
        assert clients.survivors() == {"chatty": 2}
        return time.monotonic() > mark + 2 * SHORT

    wait_until(lambda: is_ready(site), "both directors keep connections")
    with site.ipvs_timeouts(SHORT), site.open_connections(["chatty"], 2) as clients:
        for _ in range(2 if site.active == serving else 1):
            hand_over(site)
            wait_until(lambda: is_ready(site), "both directors keep connections")
        for number in site.pair.daemons:
            site.run(number, "nft", SILENCE.replace("output", "input"))
        site.pair.lab.cut(1, seen=False)
        mark = time.monotonic()
        wait_until(has_outlasted_timeouts, "the peer serves for two timeouts of IPVS")
        assert len(replies(site, 1, "-d", VIP4, *OPEN)) >= 2
        with connect_from(site, 2600 + serving, 80):
            site.pair.lab.mend(1)
            site.served_by(1)
            for number in site.pair.daemons:  # the sync link returns last
                site.run(number, "nft", "delete table inet silence")
            wait_until(lambda: 2600 + serving in copies(), "it gets the new one", limit=TIMEOUT)
        assert clients.survivors() == {"chatty": 2}


@pytest.mark.long
def test_a_master_whose_links_fail_in_silence_gets_the_connections_of_its_peer(site) -> None:
    copy_after(site, 5, hides=True)
    if site.active != 1:  # the stronger director stays master
        hand_over(site)
    ports, settled_at = range(2500, 2540), time.monotonic() + SETTLING_TIME
    wait_until(lambda: "expires" in site.run(1, "nft", LEASE), "connections may wait")
    for port in ports:
        ask_from(site, port, 80)
    ended = replies(site, 1, "--state", "TIME_WAIT")
    wait_until(lambda: time.monotonic() > settled_at, "the take-over has ended")
    site.pair.lab.cut(1, seen=False)
    site.taken_by(2)
    clients = [connect_from(site, port, PERSISTENT) for port in ports]
    wanted = replies(site, 2, "--dport", str(PERSISTENT), *OPEN)
    assert wanted & ended
    wait_until(lambda: wanted <= replies(site, 1, *OPEN), "the copies have the peer's ports")
    assert site.pair.holders(VIP4) == [1, 2]
    site.pair.lab.mend(1)
    site.served_by(1)
    wait_until(
        lambda: set(ports) <= inside(site.pair.lab.directors[1].name, ports_of_copies),
        "the master sends them as its own",
        limit=ENDED_TIMEOUT,
    )
    for client in clients:
        ask_once(client)
    copy_after(site, 0)


def test_a_second_master_without_clients_replaces_no_connection(site: SyncedPair) -> None:
    if site.active != 1:
        hand_over(site)
    wait_until(lambda: is_ready(site), "both directors keep connections")
    ask_from(site, 2700, 80)
    earlier = connect_from(site, 2701, 80)
    wait_until(lambda: replies(site, 2, "--sport", "2701"), "the backup has both connections")
    mark = time.monotonic()
    site.pair.lab.cut(2, seen=False)
    site.pair.daemons[2].wait_for("state_sync_withholds", since=mark, timeout=ENDED_TIMEOUT)
    later = connect_from(site, 2700, 80)
    run_dir = site.pair.daemons[2].run_dir
    assert VIP4 not in site.run(2, "conntrackd", "-C", f"{run_dir}/conntrackd.conf", "-i")
    site.pair.lab.mend(2)
    site.served_by(1)
    wait_until(lambda: is_ready(site), "both directors keep connections")
    assert not {2700, 2701} & inside(site.pair.lab.directors[0].name, ports_of_copies)
    for client in (earlier, later):
        ask_once(client)


@pytest.mark.long
def test_an_idle_master_sends_to_a_peer_that_has_booted_without_clients(site: SyncedPair) -> None:
    def has_copy_after_a_query():
        with inside(space, lambda: socket.socket(type=socket.SOCK_DGRAM)) as own:
            own.sendto(b"?", (CLIENT4, 53))
        return 2800 in inside(space, ports_of_copies)

    if site.active != 2:
        hand_over(site)
    wait_until(lambda: is_ready(site), "both directors keep connections")
    client, space = connect_from(site, 2800, 80), site.pair.lab.directors[0].name
    mark = time.monotonic()
    site.stop(1)
    site.clear(1)
    site.pair.lab.cut(1, seen=False)
    for number in site.pair.daemons:
        site.run(number, "nft", SILENCE.replace("output", "input"))
    site.pair.daemons[1].start()
    for daemon in site.pair.daemons.values():
        daemon.wait_for("state_sync_peer_lost", since=mark, timeout=TIMEOUT)
    site.taken_by(1)
    assert not has_copy_after_a_query()
    for number in site.pair.daemons:
        site.run(number, "nft", "delete table inet silence")
    wait_until(has_copy_after_a_query, "the peer's own flows do not count as clients")
    site.pair.lab.mend(1)
    site.served_by(1)
    ask_once(client)


def test_a_restarted_backup_that_says_yes_can_take_a_handover(site: SyncedPair) -> None:
    backup = 3 - site.active
    site.stop(backup)
    site.pair.restart_director(backup)
    wait_until(lambda: getattr(sync_view(site, backup), "keeps", None), "the backup says yes")
    hand_over(site)


def test_clients_get_past_local_ports_that_the_servers_still_have(site: SyncedPair) -> None:
    def set_on_servers(*settings):
        for server in servers:
            server.run(["sysctl", "-w", *(f"net.ipv4.tcp_{setting}" for setting in settings)])

    servers, ports = site.pair.lab.servers, range(2000, 2080)
    set_on_servers("rfc1337=1", "timestamps=0")  # they refuse some of the next SYNs, by chance
    copy_after(site, 30, hides=True)
    wait_until(lambda: "expires" in site.run(site.active, "nft", LEASE), "connections may wait")
    for port in ports:
        for _ in servers:
            ask_from(site, port, 80)
    hand_over(site)
    with ThreadPoolExecutor(len(ports)) as pool:
        list(pool.map(lambda port: ask_from(site, port, PERSISTENT if port % 8 else 80), ports))
    assert reserved_ports(site, site.active) & set(ports)
    backup = 3 - site.move()
    wait_until(lambda: not reserved_ports(site, backup), "a backup has no reservations")
    set_on_servers("rfc1337=0", "timestamps=1")
    copy_after(site, 0)


def reserved_ports(site: SyncedPair, number: int) -> set[int]:
    listing = site.run(number, "conntrack", "-L", "-p", "tcp")
    return set(map(int, re.findall(r"NONE \S+ \S+ sport=(\d+)", listing)))


def test_behind_cookies_moves_keep_local_ports_taken_and_free_the_clients_ports(site) -> None:
    def known(number, state):
        only = ("--sport", "2100", "--state", state)
        return [replies(site, number, "-d", vip, *only) for vip in (VIP4, VIP6)]

    copy_after(site, 30)
    first = site.active
    wait_until(lambda: "expires" in site.run(first, "nft", LEASE), "connections may wait")
    for vip in (VIP4, VIP6):
        ask_from(site, 2100, 81, vip)
    wait_until(lambda: all(known(3 - first, "TIME_WAIT")), "the backup knows the ends")
    taken = known(first, "TIME_WAIT")
    for _ in range(2):
        active = site.move()
        wait_until(lambda: is_ready(site), "both directors keep connections")
        assert known(active, "TIME_WAIT") == taken
    clients = [connect_from(site, 2100, 81, vip) for vip in (VIP4, VIP6)]
    wait_until(lambda: all(known(first, "ESTABLISHED")), "silent clients reach their servers")
    for client in clients:
        ask_once(client)
    copy_after(site, 0)


def test_a_backup_asks_again_when_ipvs_deletes_a_copy(site: SyncedPair) -> None:
    def has_copy():
        return replies(site, backup, "--sport", "2200", *OPEN)

    backup = 3 - site.active
    ask_from(site, 2200, 80)
    wait_until(lambda: ":2200 " in site.run(backup, "ipvsadm", "-Lnc"), "IPVS has synced it")
    # This second listener must not cut the event for the daemon's.
    listener = inside(site.pair.lab.directors[backup - 1].name, DeletedCopies)
    # The connection goes to the next server, so IPVS replaces its entry.
    with contextlib.closing(listener), connect_from(site, 2200, 80):
        wait_until(listener.take, "IPVS deletes the copy")
        wait_until(has_copy, "it returns before a refresh", limit=MIN_REFRESH_INTERVAL / 3)


def test_a_renewed_entry_stops_counting_when_conntrack_drops_its_ended_connection(site) -> None:
    def listed():
        return set(re.findall(r":(240\d) ", site.run(first, "ipvsadm", "-Lnc")))

    first, setting = site.active, "net.netfilter.nf_conntrack_tcp_timeout_time_wait"
    ending, staying = (connect_from(site, port, 80) for port in (2400, 2401))
    for _ in range(2):
        site.move()
        wait_until(lambda: is_ready(site), "both directors keep connections")
    assert listed() == {"2400", "2401"}
    site.run(first, "sysctl", f"{setting}={SHORT}")
    ask_once(ending)
    wait_until(lambda: listed() == {"2401"}, "IPVS forgets the ended connection")
    site.run(first, "sysctl", f"{setting}=120")
    ask_once(staying)


@pytest.mark.parametrize("before_move", [False, True])
def test_a_copied_udp_flow_leaves_a_removed_server(site: SyncedPair, before_move) -> None:
    def servers_at(number):
        flow = ("-p", "udp", "-d", VIP4, "--sport", str(client.getsockname()[1]))
        return re.findall(r"src=(10\S+)", site.run(number, "conntrack", "-L", *flow))

    def has_another_server():
        client.send(b"ping")
        return set(servers_at(successor)) - {server}

    successor, space = 3 - site.active, site.pair.lab.client.name
    for number in site.pair.daemons:  # IPVS syncs no flow, and so cannot end it
        site.run(number, "sysctl", "net.ipv4.vs.sync_persist_mode=1", f"{EXPIRE_NODEST}=1")
    with inside(space, lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
        client.settimeout(TIMEOUT)
        client.connect((VIP4, 89))
        client.send(b"ping")
        client.recv(1000)
        wait_until(lambda: servers_at(successor), "the peer has the flow")
        (server,) = servers_at(successor if before_move else site.move())
        wait_until(lambda: is_ready(site), "both directors keep connections")
        file, daemon = site.folder / f"director{successor}.conf", site.pair.daemons[successor]
        file.write_text(re.sub(rf"real_server {server} {ECHO} [^}}]*}}", "", file.read_text()))
        daemon.wait_for("reload_applied", since=daemon.reload(), timeout=TIMEOUT)
        if before_move:
            site.move()
        wait_until(has_another_server, "IPVS schedules the flow again")
    for number in site.pair.daemons:
        site.run(number, "sysctl", "net.ipv4.vs.sync_persist_mode=0", f"{EXPIRE_NODEST}=0")
    copy_after(site, 0)


@pytest.mark.long
def test_a_returning_peer_learns_of_the_end_of_a_young_connection(site: SyncedPair) -> None:
    def is_open_at_the_peer() -> bool:
        return f"sport={port} " in site.run(3 - active, "conntrack", "-L", "-p", "tcp", *OPEN)

    copy_after(site, 30)
    active, mark = site.active, time.monotonic()
    log = site.pair.daemons[active]
    site.run(3 - active, "nft", SILENCE)
    log.wait_for("state_sync_peer_lost", since=mark, timeout=TIMEOUT)
    wait_until(lambda: "expires" in site.run(active, "nft", LEASE), "connections may wait")
    with connect_in(site.pair.lab.client, VIP4, 80, TIMEOUT) as connection:
        port = connection.getsockname()[1]
        site.run(3 - active, "nft", "delete table inet silence")
        wait_until(is_open_at_the_peer, "the peer has the connection")
    wait_until(lambda: not is_open_at_the_peer(), "the peer knows of its end", limit=TIMEOUT)
    copy_after(site, 0)


@pytest.mark.long
@pytest.mark.parametrize("hides", [False, True])
def test_ten_handovers_cut_none_of_the_short_connections(site: SyncedPair, hides: bool) -> None:
    def ask_twice(vip, port):
        # The kernel would sometimes reuse a port, which can hang just after a move (limit S7).
        connect = partial(socket.create_connection, (vip, port), TIMEOUT, ("", next(UNUSED_PORTS)))
        with inside(site.pair.lab.client.name, connect) as connection:
            for pause in (0.4, 0):
                connection.sendall(QUESTION)
                answer = b""
                while b"}" not in answer:
                    answer += (part := connection.recv(1 << 16))
                    assert part
                over.wait(pause)

    def keep_asking(vip, port):
        served = 0
        while not over.is_set():
            ask_twice(vip, port)
            served += 1
        return served

    copy_after(site, 1, hides=hides)
    over = threading.Event()
    with ThreadPoolExecutor(8) as threads:
        clients = [
            threads.submit(keep_asking, vip, port) for vip in (VIP4, VIP6) for port in (80, 81) * 2
        ]
        try:
            for _ in range(10):
                wait_until(lambda: is_ready(site), "both directors keep connections")
                wait_until(lambda: sync_view(site, site.active).too_young > 0, "some are young")
                hand_over(site)
        finally:
            over.set()
    assert min(client.result() for client in clients) >= 10
    copy_after(site, 0)


def test_all_connections_outlive_the_death_of_their_director_and_the_way_back(
    site: SyncedPair,
) -> None:
    active = site.active
    successor = 3 - active
    with site.open_connections(KINDS, EACH, fresh_ports=True) as clients:
        server = site.server_of_client()
        site.knows(successor, clients)
        mark = time.monotonic()
        site.destroy(active)
        site.served_by(successor)
        assert clients.survivors() == ALL
        log = site.pair.daemons[successor]
        took_over = log.wait_for("state_sync_took_over", since=mark, timeout=TIMEOUT)
        assert took_over.fields["known"] >= len(clients)
        assert took_over.fields["ipvs"] == "backup"
        log.wait_for("state_sync_hold_ended", since=mark, timeout=TIMEOUT)
        log.wait_for("state_sync_cuts", since=mark, timeout=TIMEOUT)
        # IPVS would take one server after the other, but for what its sync daemon has brought.
        assert {site.server_of_client() for _ in range(3)} == {server}

        with warm.using(None):  # forks share a hash seed, and two directors do not
            site.restart_director(active)
        site.knows(active, clients)
        assert site.active == successor
        assert clients.survivors() == ALL
        assert site.pair.daemons[successor].stop() == 0
        assert not site.conntrackd(successor)
        site.served_by(active)
        assert clients.survivors() == ALL


@pytest.mark.long
def test_without_state_sync_the_same_death_cuts_what_ipvs_cannot_keep(site: SyncedPair) -> None:
    active = site.active
    successor = 3 - active
    site.write(synced=False)
    mark = site.pair.daemons[active].reload()
    site.pair.daemons[active].wait_for("reload_applied", since=mark, timeout=TIMEOUT)
    if site.pair.daemons[successor].pids:
        site.pair.daemons[successor].stop()
    site.pair.restart_director(successor)
    wait_until(lambda: not site.conntrackd(active), "its conntrackd ends")
    assert not site.conntrackd(successor)
    with site.open_connections(KINDS, EACH, fresh_ports=True) as clients:
        assert site.active == active
        site.destroy(active)
        site.served_by(successor)
        survivors = clients.survivors()
    lost = ("chatty" + COOKIES, "download" + COOKIES, "download", "server speaks")
    assert {survivors[kind] for kind in lost} == {0}
