"""What nodes of a cluster see differently, and for how long."""

import pytest

from lvskeeper.core.health.agreement import (
    DIFFERENCE_DELAY,
    SILENT_NODE_TIMEOUT,
    Agreement,
    Change,
    NodeReport,
    configurations_of,
)

WEB, MAIL = ("web", "rs1"), ("mail", "rs1")


def report(configuration: str = "x", *, web: bool = True, mail: bool = True) -> NodeReport:
    return NodeReport(configuration, {WEB: web, MAIL: mail})


def outline(changes: list[Change]) -> list[tuple[bool, object, object]]:
    return [(one.began, one.difference.servers, one.difference.views) for one in changes]


def test_nodes_that_agree_say_nothing() -> None:
    nodes = Agreement()
    for now in (0.0, 1e6):
        assert nodes.update(now, {}) == []
        assert nodes.update(now, {"a": report()}) == []
        assert nodes.update(now, {"a": report(web=False), "b": report(web=False)}) == []


def test_a_difference_counts_when_it_lasts_and_its_start_and_end_are_reported_once() -> None:
    nodes = Agreement()
    differ = {"a": report(), "b": report(web=False), "c": report()}
    assert nodes.update(0, differ) == []
    assert nodes.update(DIFFERENCE_DELAY - 1, differ) == []
    assert nodes.lasting == ()
    views = (("up", ("a", "c")), ("down", ("b",)))
    assert outline(nodes.update(DIFFERENCE_DELAY, differ)) == [(True, (WEB,), views)]
    assert nodes.update(DIFFERENCE_DELAY + 99, differ) == []
    assert [(one.servers, one.since) for one in nodes.lasting] == [((WEB,), 0)]
    alike = dict.fromkeys("abc", report(web=False))
    assert outline(nodes.update(DIFFERENCE_DELAY + 100, alike)) == [(False, (WEB,), views)]
    assert nodes.lasting == ()


def test_a_failure_that_nodes_notice_one_after_the_other_is_none() -> None:
    nodes = Agreement()
    for start in range(0, 10_000, 1000):
        down = start % 2000 == 0
        assert nodes.update(start, {"a": report(web=not down), "b": report(web=down)}) == []
        both = report(web=not down)
        assert nodes.update(start + DIFFERENCE_DELAY - 1, {"a": both, "b": both}) == []


def test_servers_that_the_same_nodes_see_alike_are_reported_together() -> None:
    nodes = Agreement()
    differ = {"a": report(), "b": report(web=False, mail=False)}
    nodes.update(0, differ)
    ((began, servers, _),) = outline(nodes.update(DIFFERENCE_DELAY, differ))
    assert (began, servers) == (True, (MAIL, WEB))
    # One of them recovers first.
    half = {"a": report(), "b": report(web=False)}
    assert [one[:2] for one in outline(nodes.update(DIFFERENCE_DELAY + 1, half))] == [
        (False, (MAIL,))
    ]
    assert [one.servers for one in nodes.lasting] == [(WEB,)]


def test_another_configuration_is_a_difference_of_its_own() -> None:
    nodes = Agreement()
    without = NodeReport("y", {MAIL: True})
    differ = {"a": report(web=False), "b": without}
    nodes.update(0, differ)
    assert outline(nodes.update(DIFFERENCE_DELAY, differ)) == [
        (True, (), (("y", ("b",)), ("x", ("a",))))
    ]


def test_a_node_that_died_is_not_said_to_see_what_fails_later() -> None:
    nodes = Agreement()
    nodes.update(0, {"a": report(), "b": report()})
    for now in range(1, 1000, 10):
        assert nodes.update(now, {"a": report(web=False)}) == []


def test_a_difference_goes_on_while_a_node_is_silent_for_a_while() -> None:
    nodes = Agreement()
    differ = {"a": report(), "b": report(web=False)}
    nodes.update(0, differ)
    nodes.update(DIFFERENCE_DELAY, differ)
    alone = {"a": report(web=False)}
    assert nodes.update(DIFFERENCE_DELAY + SILENT_NODE_TIMEOUT - 1, alone) == []
    assert nodes.lasting
    assert [one.began for one in nodes.update(DIFFERENCE_DELAY + SILENT_NODE_TIMEOUT, alone)] == [
        False
    ]


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        ([("a", "s"), ("b", "s")], "aa"),
        ([("a", "s"), ("a", "t")], "aa"),
        ([("a", "s"), ("b", "t")], "ab"),
        ([("a", "s"), ("a", "")], "aa"),
        ([("a", ""), ("b", "")], "ab"),
        ([("b", ""), ("c", "t"), ("b", "s"), ("a", "s")], "acaa"),
    ],
)
def test_nodes_agree_by_their_text_or_by_their_settings(nodes, expected) -> None:
    found = configurations_of({f"lb{number}": node for number, node in enumerate(nodes)})
    assert "".join(found.values()) == expected
