"""Adverts that pass in one direction only: clients stay with one director, and both say why."""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import pytest
from support.daemon.commands import output
from support.harness.stories import Story, side_by_side
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import HAS_KEEPALIVED, OWN, THEIRS, Keepalived, Lan, lan, wait_until
from support.vrrp.two_hosts import DEVICE

from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

ADDRESS: Final = parse_address(VIP)
CLIENTS, PORT = 20, 7
DEAF: Final = (
    f"table netdev fw {{ chain i {{ type filter hook ingress device {DEVICE} priority 0; "
    "ip protocol 112 drop; }; }"
)
MUTE: Final = (
    "table inet fw { chain o { type filter hook output priority 0; "
    "meta l4proto { 51, 112 } drop; }; }"
)


def files(*more: str) -> list[str]:
    """Return a pair with the usual timers."""
    return [instance("one", *more, priority=number, interval=1, version=2) for number in (150, 100)]


def status(daemon: Daemon) -> str:
    return output(daemon, "explain", "instance", "one")


def deaf_backup(folder: Path, more: str = "") -> None:
    with site(folder, *files(more)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.peer.wait_for("vrrp_master_learned")
        it.lan.get_to_know(ADDRESS)
        it.lan.theirs.run(["nft", DEAF])
        began = it.peer.wait_for("vrrp_contention_began")
        it.daemon.wait_for("vrrp_contention_began")
        mac = next(mac for mac, host in it.lan.macs.items() if host == OWN)
        assert began.fields["stronger"] == f"the machine with MAC {mac}"
        it.let_run(5, THEIRS)  # a new master repeats its announcements by then
        assert it.announcements(since=began.at, host=THEIRS) == []
        assert it.lan.neighbour(ADDRESS) == OWN
        assert "but does not receive the adverts" in status(it.daemon)
        assert "none of its own arrives" in status(it.peer)
        for daemon in (it.daemon, it.peer):
            metrics = output(daemon, "metrics")
            (lasted,) = re.findall(r"contention_seconds\{\S+ (\S+)", metrics)
            assert float(lasted) > 5  # the limit of the alert
        since = time.monotonic()
        assert it.daemon.stop() == 0
        it.peer.wait_for("vrrp_contention_ended", since=since)
        wait_until(lambda: it.lan.neighbour(ADDRESS) == THEIRS, "clients stay with the old master")


def deaf_backup_of_a_strict_pair(folder: Path) -> None:
    deaf_backup(folder, "lower_prio_no_advert\ngarp_lower_prio_repeat 0")


def mute_master(folder: Path, more: str = "") -> None:
    with site(folder, *files(more)) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.peer.wait_for("vrrp_master_learned")
        since = time.monotonic()
        it.lan.own.run(["nft", MUTE])
        it.impairments("adverts cannot be sent", since=since)
        it.wait("BACKUP", since=since)
        it.let_run(4, THEIRS)  # the master-down time
        assert it.lan.holders(ADDRESS) == [THEIRS]
        assert "the firewall lets IP protocol 112 out" in status(it.daemon)
        it.lan.own.run(["nft", "delete table inet fw"])
        it.impairments("none", since=since)
        it.wait("MASTER", since=since)
        it.wait_for_holders(OWN)
        assert len(it.daemon.events("vrrp_state_changed", since=since)) == 2
        assert it.peer.events("vrrp_advert_rejected") == []


def mute_master_with_signed_adverts(folder: Path) -> None:
    mute_master(folder, "authentication {\nauth_type AH\nauth_pass secret\n}")


STORIES: Final[tuple[Story, ...]] = (
    deaf_backup, deaf_backup_of_a_strict_pair, mute_master, mute_master_with_signed_adverts,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)


def echo(listener: socket.socket) -> None:
    def serve(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            while data := client.recv(1):
                client.sendall(data)

    with contextlib.suppress(OSError):
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()


@contextlib.contextmanager
def counting_cuts(net: Lan) -> Iterator[list[OSError]]:
    """Let clients talk to the address and connect again; yield what has cut them."""
    cuts: list[OSError] = []
    over = threading.Event()

    def talk() -> None:
        while not over.is_set():
            try:
                with connect_in(net.third, VIP, PORT, 2) as client:
                    while not over.wait(0.05):
                        client.sendall(b"?")
                        client.recv(1)
            except OSError as error:
                cuts.append(error)

    with contextlib.ExitStack() as stack:
        for host in (net.own, net.theirs):
            listen = partial(socket.create_server, ("", PORT))
            listener = stack.enter_context(inside(host.name, listen))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=echo, args=(listener,), daemon=True).start()
        for _ in range(CLIENTS):
            client = threading.Thread(target=talk)
            client.start()
            stack.callback(client.join)
        stack.callback(over.set)
        yield cuts


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.skipif(not HAS_KEEPALIVED, reason="needs keepalived")
def test_clients_are_cut_no_more_often_than_with_keepalived(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        it, other = stack.enter_context(site(tmp_path, *files())), stack.enter_context(lan())
        for host, text in zip((other.own, other.theirs), files(), strict=True):
            folder = tmp_path / host.name
            folder.mkdir()
            keepalived = Keepalived(host, folder, [text])
            keepalived.start()
            stack.callback(keepalived.terminate)
        it.daemon.start()
        it.peer.start()
        time.sleep(12)  # the first announcements are over
        assert it.lan.holders(ADDRESS) == other.holders(ADDRESS) == [OWN]
        with counting_cuts(it.lan) as own, counting_cuts(other) as theirs:
            for net in (it.lan, other):
                net.theirs.run(["nft", DEAF])
            time.sleep(45)
        assert it.lan.holders(ADDRESS) == other.holders(ADDRESS) == [OWN, THEIRS]
    print(f"cut: {len(own)} with lvskeeper, {len(theirs)} with keepalived")  # noqa: T201 - the figures
    assert len(own) <= len(theirs)
