"""Rows of real servers from dumps whose messages differ in length."""

import sys

import pytest

from lvskeeper.core.ipvs.codec.decode_rows import TUNNEL_TYPE, WEIGHT, RowReader
from lvskeeper.netlink import NLMSG_DONE, CodecError, attribute, message

ADDRESS, PORT = bytes([192, 0, 2, 1]) + bytes(12), b"\0\x50"
DONE = message(NLMSG_DONE, 2, 1, bytes(4))


def server(weight, *, padding=0, sequence=1, counters=10):
    stats = attribute(11, b"") * padding + b"".join(
        attribute(kind, (weight + kind).to_bytes(8, sys.byteorder))
        for kind in range(1, counters + 1)
    )
    values = (1, ADDRESS), (2, PORT), (4, weight.to_bytes(4, sys.byteorder)), (12, stats)
    inside = b"".join(attribute(kind, value) for kind, value in values)
    return message(26, 2, sequence, bytes(4) + attribute(2, inside))


@pytest.mark.parametrize("paddings", [(0, 0, 0), (1, 0, 0), (0, 1, 0), (0, 0, 1), (1, 1, 0)])
@pytest.mark.parametrize("end", [b"", DONE], ids=["alone", "with the end"])
def test_padding_before_the_counters_may_differ_within_a_datagram(paddings, end):
    data = b"".join(server(weight, padding=padding) for weight, padding in enumerate(paddings))
    assert RowReader((WEIGHT,), counters=True).rows([data + end], 1) == [
        (ADDRESS, PORT, weight, b"", *range(weight + 1, weight + 11)) for weight in range(3)
    ]


def test_a_missing_attribute_is_empty_and_keeps_its_place():
    rows = RowReader((TUNNEL_TYPE, WEIGHT)).rows([server(7)], 1)
    assert rows == [(ADDRESS, PORT, b"", 7, b"")]


def test_replies_to_other_requests_are_skipped():
    assert RowReader(()).rows([server(1, sequence=2), DONE], 1) == []


def test_missing_counters_are_an_error_of_the_codec():
    with pytest.raises(CodecError):
        RowReader((), totals=True).rows([server(1, counters=4)], 1)
