"""Properties of AgentX messages, of the search for OIDs, and of a session."""

import contextlib
import struct
from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import astuple, replace

from lvskeeper.core.snmp import agentx, values
from lvskeeper.core.snmp.agentx import InvalidMessageError, Message
from lvskeeper.core.snmp.session import PING_INTERVAL, RESPONSE_TIMEOUT, Session
from lvskeeper.core.snmp.tables import Table, Tree

ROOT = (1, 3, 6, 1, 4)
small = st.lists(st.integers(0, 3), max_size=5).map(lambda numbers: (*ROOT, *numbers))
rows = st.dictionaries(
    st.tuples(st.integers(0, 3), st.integers(0, 3)), st.none() | st.integers(0, 9), max_size=6
)
words = st.integers(0, 2**32 - 1)
bodies = st.lists(st.binary(min_size=4, max_size=4), max_size=9).map(b"".join)
messages = st.builds(Message, st.integers(1, 18), bodies, words, words, words, st.integers(0, 31))


def tree_and_cells(first, second):
    columns = {1: ("A", values.integer), 3: ("B", values.gauge)}
    tables = [
        Table("", (*ROOT, 1), columns).filled(first),
        Table("", (*ROOT, 3), columns).filled(second),
    ]
    cells = {
        (*table.entry, number, *index): cell(row)
        for table, filled in tables
        for number, (_, cell) in columns.items()
        for index, row in filled.items()
        if row is not None
    }
    return Tree(tables), dict(sorted(cells.items()))


def request(kind, *oids, order=">", before=b""):
    """Return a request whose OIDs have a shortened prefix, as snmpd sends them."""
    ranges = (struct.pack(f"{order}BBxx{len(oid) - 5}I4x", len(oid) - 5, *oid[4:]) for oid in oids)
    return Message(kind, before + b"".join(ranges), 1, 2, 3, agentx.BIG_ENDIAN * (order == ">"))


def bindings(found):
    return agentx.notification((), found)[len(agentx.notification((), ())) :]


def response_to(message, tree):
    (response,), _ = agentx.split(agentx.answer(message, lambda *_: [tree]))
    assert astuple(response)[2:5] == astuple(message)[2:5]
    return response


@given(rows, rows, small, st.booleans(), st.just(()) | small)
def test_search_finds_the_first_cell_of_a_range(first, second, start, include, end):
    tree, cells = tree_and_cells(first, second)
    inside = [
        (oid, value)
        for oid, value in cells.items()
        if (oid > start or (include and oid == start)) and (not end or oid < end)
    ]
    assert tree.after(start, include, end) == next(iter(inside), (start, values.END_OF_VIEW))
    absent = {values.NO_OBJECT, values.NO_INSTANCE}
    assert tree.get(start) == cells[start] if start in cells else tree.get(start) in absent


@given(rows, rows, st.sampled_from("<>"))
def test_get_bulk_walks_all_cells_in_both_byte_orders(first, second, order):
    tree, cells = tree_and_cells(first, second)
    asked = request(agentx.GET_BULK, ROOT, order=order, before=struct.pack(f"{order}HH", 0, 99))
    last = (max(cells, default=ROOT), values.END_OF_VIEW)
    assert response_to(asked, tree).body == bytes(8) + bindings([*cells.items(), last])
    asked = request(agentx.GET, *cells, order=order)
    assert response_to(asked, tree).body == bytes(8) + bindings(cells.items())


@given(st.lists(messages, max_size=4), st.integers(1, 30))
def test_messages_do_not_depend_on_how_the_stream_is_cut(sent, size):
    stream, found, rest = b"".join(map(Message.encode, sent)), [], b""
    for start in range(0, len(stream), size):
        more, rest = agentx.split(rest + stream[start : start + size])
        found += more
    assert (found, rest) == (sent, b"")


@given(
    st.lists(messages.map(lambda one: replace(one, packet=1).encode()) | st.binary(), max_size=4)
)
def test_any_input_is_answered_or_ends_the_connection(pieces):
    session = Session([ROOT], lambda *_: [tree_and_cells({(1, 1): 1}, {})[0]], deque())
    with contextlib.suppress(InvalidMessageError, ConnectionError):
        for piece in pieces:
            session.tick(0)
            assert agentx.split(session.receive(piece, 0))[1] == b""


def test_a_tree_that_cannot_be_read_is_an_error_and_no_missing_row():
    for kind in (agentx.GET, agentx.GET_NEXT):
        assert response_to(request(kind, ROOT), None).error == agentx.GENERAL_ERROR


def test_a_value_that_cannot_be_computed_hides_no_other():
    errors = []
    table = Table("", ROOT, {1: ("A", lambda row: values.integer(1 // row))})
    tree = Tree([table.filled({(0,): 0, (1,): 1})], lambda oid, _: errors.append(oid))
    assert tree.get((*ROOT, 1, 0)) == values.NO_INSTANCE
    assert tree.after(ROOT, False, ()) == ((*ROOT, 1, 1), values.integer(1))
    assert errors == [(*ROOT, 1)] * 2


def test_a_trap_stays_until_the_master_has_it_and_silence_ends_the_session():
    traps = deque([bytes(4), bytes(8)])
    session = Session([ROOT], lambda *_: [], traps)

    def exchange(now):
        (asked,), _ = agentx.split(session.tick(now))
        assert not session.tick(now)
        session.receive(Message(agentx.RESPONSE, bytes(8), 7, 0, asked.packet).encode(), now)
        return asked.kind, asked.session, len(traps)

    assert [exchange(0) for _ in range(4)] == [
        (agentx.OPEN, 0, 2), (agentx.REGISTER, 7, 2), (agentx.NOTIFY, 7, 1), (agentx.NOTIFY, 7, 0),
    ]  # fmt: skip
    assert not session.tick(1)
    assert exchange(PING_INTERVAL)[0] == agentx.PING
    traps.append(bytes(4))
    assert session.tick(PING_INTERVAL)
    with pytest.raises(ConnectionError):
        session.tick(PING_INTERVAL + RESPONSE_TIMEOUT)
    assert traps
