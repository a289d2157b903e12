"""The invariants of docs/design/architecture.md, checked at each effect of random stories."""

import random

import pytest
from support.pair.sync_model import BACKUP, MASTER, SPEC, ModelPair

from lvskeeper.core.sync.effects import Task
from lvskeeper.core.sync.exchange import Exchange, Reading
from lvskeeper.core.sync.transfer.conntrackd import Figures, Mode, Request

CALM = 130
"""Seconds; a master beside a second one asks only once a minute."""


def boot_backup(pair):
    pair.serving.other.kernel = set()
    pair.serving.other.follow(BACKUP)
    pair.serving.other.restart()


def flush_backup(pair):
    if (backup := pair.serving.other).mode is Mode.BACKUP:
        backup.kernel, backup.was_flushed = set(), True


def toggle_link(pair):
    pair.has_link = not pair.has_link


def toggle_second_master(pair):
    pair.serving.other.follow(MASTER if pair.serving.other.role == BACKUP else BACKUP)


def move_between_effects(pair):
    pair.interruptions.append(ModelPair.move)


def toggle_clients(pair):
    pair.is_busy = not pair.is_busy


def on(side, name):
    return lambda pair: getattr(pair.serving.other if side else pair.serving, name)()


RESTARTS = "restart", "kill_conntrackd", "reload"
CLIENTS = 3 * (ModelPair.connect, ModelPair.connect, ModelPair.close)
OF_BACKUP = (boot_backup, flush_backup, *(on(1, name) for name in RESTARTS))
OF_MASTER = tuple(on(0, name) for name in RESTARTS)
ROLES = toggle_second_master, ModelPair.move, move_between_effects
ALL = (*OF_BACKUP, *OF_MASTER, *ROLES, toggle_link, toggle_clients)


def play(seed, faults, *, is_busy=True):
    chooser = random.Random(seed)
    pair = ModelPair(chooser.choice((0, 1)), is_busy=is_busy).run(20)
    for _ in range(30):
        chooser.choice(CLIENTS + faults)(pair)
        pair.run(chooser.choice((0, 1, 1, 2, 4, 8, 20)))
        assert pair.open <= pair.serving.kernel, f"seed {seed}: the peer has ended a connection"
    pair.has_link, pair.interruptions = True, []
    pair.serving.other.follow(BACKUP)
    return pair.run(CALM)


@pytest.mark.parametrize("is_busy", [True, False])
def test_after_any_story_the_backup_gets_each_connection_and_both_say_yes(is_busy):
    for seed in range(100):
        pair = play(seed, ALL, is_busy=is_busy)
        both = pair.serving, pair.serving.other
        assert [it.mode for it in both] == [Mode.MASTER, Mode.BACKUP], seed
        assert pair.open <= both[1].kernel, seed
        assert all(it.exchange.keeps for it in both), seed


def test_no_restart_and_no_lost_link_leaves_the_copy_of_an_ended_connection():
    for seed in range(100):
        pair = play(seed, (*OF_BACKUP, *OF_MASTER, toggle_link))
        assert pair.serving.other.kernel == pair.open, seed


def test_a_second_master_without_clients_revives_nothing():
    for seed in range(50):
        pair = play(seed, (toggle_second_master, toggle_link))
        assert pair.serving.kernel == pair.open, seed


def test_neither_says_yes_without_the_link():
    toggle_link(pair := ModelPair().run(20))
    assert [it.exchange.keeps for it in pair.run(6).directors] == [False, False]


def test_a_calm_pair_only_refreshes():
    for director in (pair := ModelPair().run(100)).directors:
        director.effects.clear()
    assert [it.effects for it in pair.run(120).directors] == [[Request.SEND_BULK] * 3, []]


@pytest.mark.parametrize("role_first", [False, True], ids=["configured", "starting"])
@pytest.mark.parametrize("role", [BACKUP, MASTER], ids=["backup", "master"])
def test_a_new_master_frees_the_ports_of_ended_connections(role, role_first):
    """A take-over can come while a restarted IPVS process still applies its configuration."""
    exchange = Exchange()
    effects = exchange.on_role(role, 0) if role_first else []
    effects += exchange.on_spec(SPEC) + exchange.on_role(role, 1)
    assert (Task.FREE_CLIENT_PORTS in effects) is role.master


def test_copies_that_lvskeeper_changes_are_no_clients_of_the_peer():
    exchange = ModelPair().run(20).serving.exchange
    for arrived in (0, 1):
        [*exchange.on_reading(Reading(Figures(injected=arrived), has_written_copies=True), 21)]
        assert exchange.peer.has_clients == arrived


def test_new_beacons_start_searches_at_a_limited_rate():
    pair = ModelPair().run(100)
    (effects := pair.serving.other.effects).clear()
    for _ in range(3):
        pair.serving.kill_conntrackd()
        pair.run(9)
    assert effects.count(Task.FIND_MISSED_ENDS) == 2, "one marking and one deletion"
    pair.run(CALM)
    assert effects.count(Task.FIND_MISSED_ENDS) == 4
