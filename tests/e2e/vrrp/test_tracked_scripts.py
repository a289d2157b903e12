"""A pair with tracked scripts, as a client and an operator see it."""

import select
import socket
import time
from contextlib import ExitStack

import pytest
from support.daemon.commands import output
from support.harness.stories import side_by_side
from support.vrrp.daemon_site import VIP, instance, site
from support.vrrp.lan import OWN, THEIRS
from support.waiting import LIMIT

from lvskeeper.lab.netns import inside
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

TRACK = "track_script {\n check\n }"


def tracked(command, *more):
    lines = "\n".join(more)
    return f"vrrp_script check {{\n script '/bin/sh -c \"{command}\"'\n timeout 600\n{lines}\n}}\n"


def server_of_a_client(it):
    """Return the router that accepts the connection of a client to the virtual address."""
    with ExitStack() as stack:

        def new_socket(host):
            return stack.enter_context(inside(host.name, socket.socket))

        servers = {OWN: new_socket(it.lan.own), THEIRS: new_socket(it.lan.theirs)}
        for server in servers.values():
            server.bind(("", 80))
            server.listen()
        new_socket(it.lan.third).connect((VIP, 80))
        (ready,) = select.select(servers.values(), [], [], LIMIT)[0]
        return OWN if ready is servers[OWN] else THEIRS


def an_impairing_check_fails_over_and_leaves_a_master(folder):
    broken = {name: folder / f"{name}-broken" for name in (OWN, THEIRS)}
    here, there = (
        tracked(f"! cat {broken[name]}".replace("!", "\\!"), "interval 0.1", "weight impaired")
        + instance("one", TRACK, "nopreempt", priority=priority)
        for name, priority in ((OWN, 150), (THEIRS, 100))
    )
    with site(folder, here, there) as it:
        it.daemon.start()
        it.wait("MASTER")
        it.peer.start()
        it.peer.wait_for("vrrp_master_learned")
        assert server_of_a_client(it) == OWN

        broken[OWN].write_text("the disk is full")
        it.wait_for_holders(THEIRS)
        assert server_of_a_client(it) == THEIRS
        explained = output(it.daemon, "explain", "instance", "one")
        assert "the last run of script check: exit status 1 - the disk is full" in explained

        since = time.monotonic()
        broken[OWN].unlink()
        it.impairments("none", since=since)
        it.let_run(1, THEIRS)
        assert it.daemon.events("vrrp_state_changed", since=since) == [], "it failed back"

        broken[OWN].touch()
        it.impairments("script failed (check)", since=since)
        broken[THEIRS].touch()
        it.peer.wait_for("vrrp_impaired", since=since)
        it.let_run(3)
        assert [server_of_a_client(it)] == it.lan.holders(parse_address(VIP))


def a_script_without_a_result_moves_nothing(folder):
    go = folder / "go"

    def text(interval):
        script = tracked(f"until [ -e {go} ]; do sleep 0.05; done", "weight 20", interval)
        return script + instance("one", TRACK, priority=100)

    with site(folder, text("interval 0.1"), instance(priority=90)) as it:
        it.peer.start()
        it.wait("MASTER", who=THEIRS)
        it.daemon.start()
        it.wait("BACKUP")
        it.let_run(1, THEIRS)
        assert "it waits for script check" in output(it.daemon, "explain", "instance", "one")
        go.touch()
        it.wait_for_holders(OWN)

        go.unlink()
        now = time.time()
        it.reload(text("interval 0.2"))
        it.let_run(1, OWN)
        assert set(it.priorities(since=now)) == {120}


ends, test_story = side_by_side(
    (an_impairing_check_fails_over_and_leaves_a_master, a_script_without_a_result_moves_nothing)
)
