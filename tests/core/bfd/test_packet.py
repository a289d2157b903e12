"""BFD packets: both directions, and data that is none."""

from random import Random

import pytest

from lvskeeper.core.bfd.packet import SIZE, Packet, State, decode, encode

GOOD = Packet(State.UP, 0x01020304, 0x0A0B0C0D, 3, True, False, False, 5, 50_000, 100_000)


def test_a_packet_has_the_layout_of_the_rfc():
    assert encode(GOOD).hex(" ") == (
        "23 e0 05 18 01 02 03 04 0a 0b 0c 0d 00 00 c3 50 00 01 86 a0 00 00 00 00"
    )


@pytest.mark.parametrize(
    ("offset", "value", "reason"),
    [
        (0, 0x43, "version 2"),
        (1, 0xE4, "authentication, which is not supported"),
        (1, 0xE1, "multipoint flag"),
        (2, 0, "multiplier 0"),
        (3, 23, "length field 23 in a packet of 24 bytes"),
        (3, 25, "length field 25 in a packet of 24 bytes"),
    ],
)
def test_invalid_packets_are_refused_with_the_reason(offset, value, reason):
    data = bytearray(encode(GOOD))
    data[offset] = value
    assert decode(bytes(data)) == reason


def test_discriminators_are_required():
    data = encode(GOOD)
    assert decode(data[:4] + bytes(4) + data[8:]) == "discriminator 0"
    assert decode(data[:8] + bytes(4) + data[12:]) == (
        "state UP without the discriminator of this side"
    )
    assert decode(data[:23]) == "23 bytes instead of 24"


def test_random_data_is_decoded_or_refused():
    random = Random(21)
    decoded = 0
    for _ in range(50_000):
        data = bytearray(encode(GOOD)) + random.randbytes(random.choice((0, 0, 0, 7)))
        for _ in range(random.randrange(6)):
            data[random.randrange(SIZE)] = random.randrange(256)
        del data[random.choice((SIZE, 99, 99, 99)) - random.randrange(2) :]
        packet = decode(bytes(data))
        if isinstance(packet, Packet):
            decoded += 1
            data[1] &= 0xF7  # the control plane bit is not used
            data[3] = SIZE
            assert encode(packet) == data[:SIZE]
        else:
            assert packet
    assert 10_000 < decoded < 40_000
