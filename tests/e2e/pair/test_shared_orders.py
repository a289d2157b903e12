"""Orders of an operator on a pair: two real daemons, each with an IPVS table in memory."""

import json
import os
import subprocess

import pytest
from support.pair.joined_pair import SERVERS, joined_pair
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.page import overview
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

FIRST, SECOND = SERVERS.values()
BOTH = {21: 1, 22: 1}
"""Weights by the last number of the address."""


@pytest.fixture
def pair(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as (_, *directors):
        yield directors


def start(*directors):
    for director in directors:
        director.daemon.start()
    wait_until_joined(*directors)


def start_with_roles(master, backup):
    master.start(master=True)
    backup.start(master=False)
    wait_until_joined(master, backup)


def wait_until_joined(*directors):
    for director in directors:
        wait_until(lambda each=director: each.snapshot().cluster)  # the socket opens earlier
        wait_until(lambda each=director: len(each.snapshot().cluster.nodes) == len(directors))


def test_an_order_and_its_end_hold_on_both_when_the_command_returns(pair):
    one, two = pair
    start(one, two)
    done = one.command("weight", FIRST, "5", "--for", "1h", "--reason", "new disks")
    assert (done.returncode, done.stderr) == (0, "")
    assert "also on lb2" in done.stdout
    assert one.weights() == two.weights() == {21: 5, 22: 1}
    order = two.snapshot().director.virtual_servers[0].servers[0].override
    assert order.reason == "new disks"
    assert 3000 < order.expires_in < 3600

    assert two.command("weight", FIRST, "reset").returncode == 0
    assert one.weights() == two.weights() == BOTH
    assert two.command("disable", "192.0.2.10:80").returncode == 0
    assert one.weights() == two.weights() == {}
    assert one.command("enable", "192.0.2.10:80").returncode == 0
    assert one.weights() == two.weights() == BOTH

    shown = two.command("status", "-o", "wide").stdout
    assert "director lb1: lvskeeper " in shown
    assert "director lb2 (this one): lvskeeper " in shown
    assert "orders differ" not in shown


def end_connections(director):
    kernel = director.table.kernel
    kernel.active[DestKey(parse_address(SECOND), 80)] = kernel.idle = 0


def test_a_drain_on_the_backup_waits_for_the_connections_of_the_master(pair):
    one, two = pair
    start_with_roles(two, one)
    end_connections(one)
    command = one.command_line("drain", SECOND, "--wait")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
        assert any(line.startswith("on lb2: draining") for line in waiting.stdout)
        one.daemon.wait_for("drain_ended")
        assert waiting.poll() is None
        end_connections(two)
        assert waiting.stdout.read().endswith("on lb2: drained\n")
    assert waiting.returncode == 0


def test_a_drain_does_not_take_an_older_order_of_the_peer_for_its_own(pair):
    one, two = pair
    start_with_roles(one, two)
    end_connections(one)
    assert one.command("weight", SECOND, "5").returncode == 0
    rule = "type filter hook input priority 0; tcp dport 7443 reject with tcp reset;"
    one.host.run(["nft", f"table ip closed {{ chain in {{ {rule} }}; }}"])
    command = one.command_line("drain", SECOND, "--wait")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
        assert any("drained" in line for line in waiting.stdout)
        for _ in range(3):  # as the command does meanwhile
            assert "weight 5 on lb2" in one.command("status", "--cluster").stdout
        assert waiting.poll() is None
        one.host.run(["nft", "delete table ip closed"])
        end_connections(two)
        assert one.command("drain", SECOND).returncode == 0
        assert waiting.stdout.read().endswith("on lb2: drained\n")
    assert (waiting.returncode, two.weights()) == (0, {21: 1})


def test_a_weight_that_replaces_a_drain_is_no_end_of_the_drain(pair):
    one, two = pair
    start(one, two)
    command = one.command_line("drain", SECOND, "--wait")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as waiting:
        assert any("also on lb2" in line for line in waiting.stdout)
        assert two.command("weight", SECOND, "5").returncode == 0
    assert waiting.returncode == ExitStatus.REFUSED


def test_a_server_that_only_one_file_has_fails_no_order(pair):
    one, two = pair
    two.daemon.file.write_text(two.daemon.file.read_text().replace(SECOND, "192.0.2.29"))
    start(one, two)
    end_connections(one)
    assert one.command("drain", SECOND, "--wait").returncode == 0
    done = one.command("weight", FIRST, "5", "--reason", os.fsdecode(b"d\xe9j\xe0 vu"))
    assert (done.returncode, done.stderr) == (0, "")
    assert two.weights() == {21: 5, 29: 1}
    assert "d\ufffdj\ufffd vu" in two.command("status", "overrides").stdout


def test_a_director_that_was_away_fetches_orders_and_does_not_revive_ended_ones(pair):
    one, two = pair
    start(one, two)
    assert one.command("drain", FIRST).returncode == 0
    two.shut_down()
    done = one.command("undrain", FIRST)
    assert done.returncode == 10
    assert "cannot reach lb2 (Connection refused). It gets the order" in done.stderr
    assert one.command("weight", SECOND, "7").returncode == 10
    one.shut_down()

    two.daemon.start()
    assert two.weights() == {22: 1}
    one.daemon.start()
    wait_until(lambda: two.weights() == {21: 1, 22: 7}, lambda: str(two.weights()))
    assert one.weights() == {21: 1, 22: 7}


def test_without_the_keyword_an_order_stays_on_its_director_and_all_say_so(pair):
    one, two = pair
    for director in pair:
        director.block.write_text(director.block.read_text().replace("share_orders", ""))
    start(one, two)
    done = one.command("drain", FIRST)
    assert done.returncode == 0
    assert "this holds on this director only; `share_orders` in the block" in done.stderr
    line = f"orders differ: {FIRST}:80 of tcp 192.0.2.10:80: drain on lb1, none on lb2"
    assert line in two.command("status", "--cluster").stdout
    wait_until(lambda: line in one.command("status").stdout)
    assert (one.weights(), two.weights()) == ({22: 1}, BOTH)
    cards = "".join(overview.directors(one.snapshot()).itertext())
    assert cards.count("lvskeeper ") == len(pair)
    assert "lb1 (this director)" in cards
    assert line in cards

    one.block.write_text(one.block.read_text().replace("}", "share_orders\n}"))
    assert one.command("reload").returncode == 0
    done = one.command("weight", SECOND, "3")
    assert done.returncode == 10
    assert "its file lacks share_orders" in done.stderr
    assert two.weights() == BOTH


def test_without_the_block_it_names_the_command_and_the_order_outlives_a_reboot(pair):
    one, _ = pair
    one.block.write_text("")
    one.daemon.start()
    done = one.command("drain", FIRST)
    assert done.returncode == 0
    assert "this holds on this director only. If it has a peer, repeat it there" in done.stderr
    one.shut_down()
    one.daemon.start()
    assert one.weights() == {22: 1}


def test_drains_of_two_directors_that_were_apart_add_up_even_to_no_server(pair):
    one, two = pair
    one.daemon.start()
    assert one.command("drain", FIRST).returncode == 10
    one.shut_down()
    two.daemon.start()
    assert two.command("drain", SECOND).returncode == 10
    one.daemon.start()
    wait_until(lambda: one.weights() == two.weights() == {})
    assert one.command("status", "--is-serving", "192.0.2.10:80").returncode == 1
    assert one.command("undrain", SECOND).returncode == 0
    assert one.weights() == two.weights() == {22: 1}


def test_both_serve_when_their_token_is_gone(pair):
    for director in pair:
        (director.block.parent / "token").unlink()
        director.daemon.start()
        assert director.weights() == BOTH


def test_a_finished_drain_names_the_peer_that_does_not_answer(pair):
    one, two = pair
    start_with_roles(one, two)
    two.shut_down()
    end_connections(one)
    done = one.command("drain", SECOND, "--wait", "--limit", "6")
    assert done.returncode == ExitStatus.TIMED_OUT
    assert "drained here, but lb2 has not reported the order" in done.stderr


@pytest.mark.parametrize("line", ["undrain 192.0.2.21", "undeny 203.0.113.7", "handover --cancel"])
def test_a_refused_order_says_in_json_that_nothing_has_changed(pair, line):
    pair[0].daemon.start()
    done = pair[0].command(*line.split(), "-o", "json")
    assert (done.returncode, json.loads(done.stdout)["changed"]) == (ExitStatus.NOT_FOUND, False)
