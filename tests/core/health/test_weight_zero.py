"""Each way to weight 0, and back, has the same effects."""

import pytest

from lvskeeper.core.health.agent import SILENCE, read_agent
from lvskeeper.core.health.pool import Pool, Share
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.slow_start import steps_of
from lvskeeper.core.health.spec import (
    Agent,
    CheckKind,
    CheckSpec,
    FileNumber,
    Phase,
    ProbeResult,
    QuorumSpec,
    ScriptRun,
)

ADDRESS = bytes((192, 0, 2, 1))
AGENT = CheckSpec(CheckKind.AGENT, ADDRESS, 1, alpha=True, agent=Agent(b"", 10))
CHECKS = {
    "agent": AGENT,
    "script": CheckSpec(CheckKind.MISC, ADDRESS, 0, script=ScriptRun(("/x",), dynamic=True)),
    "file": CheckSpec(CheckKind.FILE, ADDRESS, 0, file=FileNumber("/x")),
}
WAYS = ["order", "reload", *CHECKS]


def pool_of(weight, now, others, **more):
    servers = [Server("a", weight, tuple(CHECKS.values())), *others]
    return Pool(servers, QuorumSpec(), now, priors={"a": True}, **more)


def weigh(pool, way, weight, now, others=(), **more):
    """Give server `a`, whose weight is 10, *weight*; return the pool."""
    if way == "reload":
        pool, old = pool_of(weight, now, others, **more), pool
        pool.carry(old)
    elif way == "order":
        pool.order({} if weight else {"a": 0}, now)
    else:
        (checker,) = (one for _, one in pool.checkers if one.spec == CHECKS[way])
        checker.on_start(now)
        given = {"shift": weight - 10} if way == "file" else {"weight": weight}
        pool.on_result("a", checker, ProbeResult(Phase.DONE, **given), now)
    return pool


@pytest.mark.parametrize("way", WAYS)
def test_the_last_server_keeps_its_connections_beside_the_sorry_server(way):
    pool = pool_of(10, 0, (), sorry=True)
    pool.start()
    serving = weigh(pool, way, 0, 1, sorry=True).serving()
    assert (serving.sorry, serving.servers) == (True, (Share("a", True, 0),))


@pytest.mark.parametrize("way", WAYS)
def test_a_server_that_gets_its_weight_back_starts_slowly(way):
    others = [Server("b", 10)]
    pool = pool_of(10, 0, others)
    pool.start()
    pool = weigh(weigh(pool, way, 0, 100, others), way, 10, 1000, others)
    assert steps_of(pool.servers, pool.serving().servers, 60, 1012) == {"a": 2, "b": 10}


def test_no_other_check_undoes_the_drain_of_an_agent():
    pool = pool_of(10, 0, ())
    pool.start()
    assert weigh(weigh(pool, "agent", 0, 1), "script", 15, 2).servers["a"].weight == 0


@pytest.mark.parametrize("prior", [{}, {"a": False}, {"a": True}])
@pytest.mark.parametrize(
    ("said", "share"),
    [("", Share("a", True, 10)), ("drain", Share("a", True, 0)), ("down", Share("a", False, 0))],
)
def test_an_agent_starts_from_its_last_words_whatever_alpha_and_the_table_say(prior, said, share):
    agents = {AGENT.agent_name: read_agent(said, SILENCE, 0) or SILENCE}
    pool = Pool([Server("a", 10, (AGENT,))], QuorumSpec(), 0, priors=prior, agents=agents)
    pool.start()
    assert pool.serving().servers == (share,)
