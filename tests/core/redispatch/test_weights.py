"""Which of the servers that fail their probes get weight 0."""

import pytest

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.core.redispatch.weights import (
    UNTESTED,
    Doubt,
    ProbeFailure,
    Scheduling,
    all_refuse,
    is_nearly_full,
    joined,
    suspects_in,
    without_suspects,
)

SILENT = ProbeFailure(0.0, "no answer")
REFUSES = ProbeFailure(0.0, "refused", refuses=True)
RR = Scheduling("rr")


def serving(**weights):
    return Serving(tuple(Share(key, True, weight) for key, weight in weights.items()), False)


@pytest.mark.parametrize(
    ("failing", "weights"),
    [("", [1, 2, 0, 0]), ("a", [0, 2, 0, 0]), ("acd", [0, 2, 0, 0]), ("ab", [1, 2, 0, 0])],
)
def test_never_are_all_servers_suspects(failing, weights):
    shares = Share("a", True, 1), Share("b", True, 2), Share("c", True, 0), Share("d", False, 0)
    found = without_suspects(Serving(shares, False), dict.fromkeys(failing, SILENT), RR).servers
    assert [share.weight for share in found] == weights
    assert [share.live for share in found] == [True, True, True, False]


@pytest.mark.parametrize(("full", "suspects"), [("a", {"a"}), ("b", {"a"}), ("bc", set())])
def test_a_full_server_does_not_count_as_left(full, suspects):
    assert (
        suspects_in(serving(a=1, b=1, c=1), {"a": SILENT}, Scheduling("rr", full=full)) == suspects
    )


@pytest.mark.parametrize(
    ("connections", "upper", "lower", "max_active", "full"),
    [
        (999, 0, 0, 0, False), (74, 100, 0, 0, False), (75, 100, 0, 0, True),
        (20, 100, 20, 0, True), (75, 100, 90, 0, True), (7, 0, 0, 10, False), (8, 0, 0, 10, True),
    ],
)  # fmt: skip
def test_a_server_is_full_where_the_kernel_may_pass_over_it(
    connections, upper, lower, max_active, full
):
    assert is_nearly_full(connections, 0, upper=upper, lower=lower, max_active=max_active) is full


@pytest.mark.parametrize(
    ("scheduler", "weights", "suspects"),
    [
        ("sh", {"a": 1, "b": 9, "c": 9}, {"a"}),
        ("sh", {"a": 2, "b": 1, "c": 1}, set()),
        ("sh", {"a": 9, "b": 9}, {"a"}),
        ("mh", {"a": 9, "b": 9, "c": 9}, {"a"}),
        ("dh", {"a": 1, "b": 1, "c": 1}, set()),
        ("dh", {"a": 1, "b": 1}, {"a"}),
    ],
)
def test_no_weight_changes_the_server_of_other_clients(scheduler, weights, suspects):
    assert suspects_in(serving(**weights), {"a": SILENT}, Scheduling(scheduler)) == suspects


@pytest.mark.parametrize("persistent", [False, True])
@pytest.mark.parametrize("lasting", [False, True])
def test_only_a_lasting_refusal_of_persistent_clients_removes_a_server(persistent, lasting):
    failing = {"a": REFUSES._replace(is_lasting=lasting)}
    first = without_suspects(serving(a=1, b=1), failing, Scheduling("rr", persistent)).servers[0]
    assert first == Share("a", not (persistent and lasting), 0)


def test_a_closed_port_concerns_only_its_clients():
    failing = {"a": joined(joined(None, REFUSES, 81), SILENT, 82), "b": joined(None, SILENT, 82)}
    found = [suspects_in(serving(a=1, b=1), failing, RR, port) for port in (0, 80, 81, 82)]
    assert found == [set(), set(), {"a"}, set()]
    assert failing["a"].reason == "port 81: refused; port 82: no answer"
    assert not all_refuse(serving(a=1), failing)


@pytest.mark.parametrize(("second", "expected"), [(REFUSES, True), (SILENT, False), (None, False)])
def test_a_silent_server_may_be_merely_full(second, expected):
    assert all_refuse(serving(a=1, b=1, c=0), {"a": REFUSES, "b": second}) is expected


@pytest.mark.parametrize(
    ("servers", "suspects"), [("abcd", "abc"), ("abc", "ab"), ("ab", "a"), ("b", "")]
)
def test_the_servers_with_the_lightest_doubt_serve(servers, suspects):
    doubts = {"a": SILENT, "b": SILENT._replace(doubt=Doubt.CERTIFICATE), "c": UNTESTED}
    assert suspects_in(serving(**dict.fromkeys(servers, 1)), doubts, RR) == set(suspects)
