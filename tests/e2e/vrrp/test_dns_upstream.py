"""The manual's DNS pair with Unbound, when its upstream is lost."""

import contextlib
import time
from functools import partial

import pytest
from support.networks.forwarding_net import forwarding_network
from support.vrrp.vip_recipes import (
    FAR_ANSWER,
    RECIPES,
    UPSTREAM,
    manual_file,
    resolve,
    start_upstream,
)
from support.vrrp.vip_site import Director, move_the_vip, settled
from support.waiting import wait_until

pytestmark = [pytest.mark.root, pytest.mark.long]

LOSE = f"""table ip loss {{ chain in {{ type filter hook input priority 0;
    ip saddr {UPSTREAM} drop; }}; }}"""
LOST = f"DNS_CHECK {UPSTREAM}:53"


@pytest.fixture
def directors(tmp_path):
    (tmp_path / "file.conf").write_text(manual_file("dns"))
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        start_upstream(hosts, tmp_path)
        both = [Director(RECIPES["dns"], hosts, name, tmp_path) for name in ("one", "two")]
        for director in both:
            director.program.start()
            stack.enter_context(director.daemon).start()
        yield settled(both)


def resolves(director, name, *address):
    """Return whether the client gets the upstream's answer, by default at the VIP."""
    recipe = director.recipe._replace(request=partial(resolve, name=name))
    return recipe.ask(director.client, *address) == FAR_ANSWER


def lose_upstream(*directors):
    for director in directors:
        director.host.run(["nft", LOSE])
    for director in directors:
        director.says(LOST)


def test_the_vip_leaves_a_lost_upstream_that_the_cache_hides(directors):
    wait_until(lambda: resolves(directors[0], "example.org"))
    old, seconds = move_the_vip(directors, lose_upstream)
    assert seconds < 17.61
    assert resolves(old, "example.org", old.program.address)
    assert not resolves(old, "new.example.org", old.program.address)
    wait_until(lambda: resolves(old, "new.example.org"))


def test_an_upstream_that_both_lose_moves_nothing(directors):
    master, backup = directors
    mark = time.monotonic()
    lose_upstream(master, backup)
    assert master.instance().state == "MASTER"
    master.wait_for_adverts(5)
    for director in directors:
        assert not director.daemon.events("vrrp_state_changed", since=mark)
    assert master.serves()


def test_without_any_upstream_the_vip_leaves_each_dead_server(directors):
    lose_upstream(*directors)
    # Both take a turn, because a tie would favour one of them
    for dead, live in (directors, directors[::-1]):
        dead.program.stop()
        wait_until(live.serves, live.head)
        dead.program.start()
        wait_until(lambda dead=dead: "connection refused" not in dead.head(), dead.head, pause=0.2)
