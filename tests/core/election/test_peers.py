"""Which peer may get the addresses in a handover."""

import msgspec
import pytest
from support.vrrp.machine_shorthand import HIGH, KEY, master, spec

from lvskeeper.core.election.fitness import Health
from lvskeeper.core.election.inquiry import Inquiry
from lvskeeper.core.election.peers import PeerConditions, Served
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.wire.readiness import Answer, Question, Services, read_answer

NOW = 200.0


@pytest.mark.parametrize(("failed", "refused"), [("script ntp", False), ("script haproxy", True)])
def test_a_failure_here_excuses_only_the_same_failure_of_the_peer(failed, refused):
    instance, inquiry = master(spec()), Inquiry(b"1234")
    peers = PeerConditions(inquiry, lambda _: None)
    peers.served = Served(received=NOW)
    (sent,) = inquiry.query([KEY], NOW)
    answer = Answer(
        msgspec.msgpack.decode(sent.message.content, type=Question).serial,
        "lb2",
        instance.spec.number,
        80,
        "",
        True,
        services=Services.of((), ""),
        condition=Condition(HIGH, 80, lowered=20),
        failures=failed,
    )
    assert inquiry.on_answer(KEY, HIGH, read_answer(msgspec.msgpack.encode(answer)), NOW)
    doubt = peers.doubt(
        instance, Condition(), Health(True, False, False, 20, ("script ntp",)), NOW, NOW
    )
    expected = f"has a lower priority, because {failed} has failed" if refused else None
    assert (doubt and doubt.problem) == expected
