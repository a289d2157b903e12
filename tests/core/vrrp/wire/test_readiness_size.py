"""How large an answer gets."""

import pytest
from msgspec import msgpack

from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.wire import readiness
from lvskeeper.core.vrrp.wire.peer_message import ANSWER, SENDER_SIZE, PeerMessage, seal
from lvskeeper.core.vrrp.wire.readiness import MAX_TEXT, Answer, Resources, Services
from lvskeeper.core.vrrp.wire.validate import Rules

MAX_PAYLOAD = 1500 - 40
"""Of IPv6 on Ethernet."""


@pytest.mark.parametrize("lengths", [(MAX_TEXT, MAX_TEXT, 0), (120, 140, MAX_TEXT)])
def test_an_answer_with_full_lists_and_long_texts_needs_no_fragments(lengths):
    problem, failures, sync_problem = ("x" * length for length in lengths)
    names = [f"name {number}" for number in range(readiness.MAX_LISTED)]
    numbers = readiness.numbers_of_names(names)
    answer = Answer(
        2**30,
        f"{'x' * 64} (2001:db80:1234:5678:1234:5678:9abc:def0)",
        2**32 - 1,
        254,
        problem,
        True,
        services=Services.of(names, sync_problem),
        condition=Condition(bytes(16), 254, lowered=500, handed_over=True),
        failures=failures,
        excluded=(2**32 - 1,) * readiness.MAX_EXCLUDED,
        resources=Resources(True, True, True, True, True, 1000, True, True, numbers, True),
        failed=numbers,
        lacks_orders=True,
    )
    message = PeerMessage(ANSWER, bytes(SENDER_SIZE), msgpack.encode(answer))
    assert len(seal(message, Rules(3, 51, 1.0), 0.0)) <= MAX_PAYLOAD
