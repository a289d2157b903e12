"""conntrackd's configuration, and what is read from its figures."""

from typing import Final

import pytest
from msgspec.structs import replace

from lvskeeper.core.sync.transfer.conntrackd import (
    Figures,
    Link,
    Mode,
    Paths,
    parse_figures,
    render,
)
from lvskeeper.core.sync.transfer.resends import (
    ENTRY_COST,
    MIN_REFRESH_INTERVAL,
    REFRESH_SHARE,
    refresh_pause,
)
from lvskeeper.units import Address, parse_address

PATHS: Final = Paths("/run/x/lock", "/run/x/ctl")
OWN, PEER = parse_address("10.255.0.1"), parse_address("10.255.0.2")
UNICAST: Final = Link("sync0", OWN, peer=PEER)

STATS: Final = """\
cache internal:
current active connections:\t          10
connections created:\t\t          11\tfailed:\t           0
connections updated:\t\t           0\tfailed:\t           0
connections destroyed:\t\t           1\tfailed:\t           0

external inject:
connections created:\t\t           7\tfailed:\t           2
connections updated:\t\t          14\tfailed:\t           3
connections destroyed:\t\t           5\tfailed:\t           4

traffic processed:
                   0 Bytes                         0 Pckts

UDP traffic (active device=sync):
                1144 Bytes sent                 2584 Bytes recv
                   5 Pckts sent                   31 Pckts recv
                   1 Error send                    2 Error recv

message tracking:
                   6 Malformed msgs                    8 Lost msgs

allocated queue nodes:\t\t           1

queue txqueue:
current elements:\t\t           4
maximum elements:\t\t  2147483647
not enough space errors:\t           0

queue errorq:
current elements:\t\t          99
maximum elements:\t\t         128
not enough space errors:\t           0

queue rsqueue:
current elements:\t\t           3
maximum elements:\t\t      131072
not enough space errors:\t           0

netlink stats:
\tevents received:\t                  30
\tnetlink overrun:\t\t           9
"""


def test_the_figures_are_read_from_what_conntrackd_prints() -> None:
    assert parse_figures(STATS) == Figures(
        own=10, injected=7, updated=14, removed=5, failed=5, received=31, sent=5, errors=3,
            malformed=6,        lost=8, unconfirmed=7, overruns=9,
    )  # fmt: skip


def test_missing_figures_are_zero() -> None:
    assert parse_figures("") == Figures()


def test_unicast_names_both_ends() -> None:
    text = render(UNICAST, PATHS, 0, Mode.MASTER)
    assert "UDP {\nIPv4_address 10.255.0.1\nIPv4_Destination_Address 10.255.0.2\nPort 3780" in text
    assert "Interface sync0" in text


def test_multicast_names_the_group() -> None:
    text = render(
        Link("sync0", OWN, group=parse_address("225.0.0.50"), port=3781),
        PATHS,
        0,
        Mode.MASTER,
    )
    assert "Multicast {\nIPv4_address 225.0.0.50\nIPv4_interface 10.255.0.1\nGroup 3781" in text


def test_with_several_peers_no_message_is_confirmed() -> None:
    link = Link("sync0", OWN, group=parse_address("225.0.0.50"), several=True)
    assert "Mode NOTRACK {\nDisableExternalCache On\n}" in render(link, PATHS, 0, Mode.MASTER)
    assert "Mode FTFW {\nResendQueueSize" in render(UNICAST, PATHS, 0, Mode.MASTER)


@pytest.mark.parametrize("part", Mode)
def test_only_a_master_takes_the_kernels_table_for_its_own_after_an_overrun(
    part: Mode,
) -> None:
    assert ("NetlinkOverrunResync On" in render(UNICAST, PATHS, 0, part)) is (part is Mode.MASTER)


def test_only_loopback_and_the_link_are_left_out() -> None:
    ignored = (
        render(UNICAST, PATHS, 0, Mode.MASTER).partition("Address Ignore {\n")[2].partition("}")[0]
    )
    assert ignored.split() == [
        "IPv4_address", "127.0.0.1", "IPv6_address", "::1",
        "IPv4_address", "10.255.0.1", "IPv4_address", "10.255.0.2",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("limit", "size", "buckets"),
    [(0, 131_072, 65_536), (1_000_000, 2_000_000, 524_288), (64_000_000, 128_000_000, 2_097_152)],
)
def test_sizes_follow_what_the_kernel_may_hold(limit: int, size: int, buckets: int) -> None:
    lines = render(UNICAST, PATHS, limit, Mode.MASTER).splitlines()
    assert f"HashLimit {size}" in lines
    assert f"HashSize {buckets}" in lines


@pytest.mark.parametrize(("peer", "group"), [(None, None), (PEER, parse_address("225.0.0.50"))])
def test_a_link_has_one_way_to_the_peer(peer: Address | None, group: Address | None) -> None:
    with pytest.raises(ValueError, match="either"):
        replace(UNICAST, peer=peer, group=group)


def test_refreshes_come_well_before_the_shortest_timeout() -> None:
    assert refresh_pause(1000, 120) == 40


def test_refreshes_of_a_big_table_keep_to_their_share() -> None:
    assert refresh_pause(10_000_000, 120) == 10_000_000 * ENTRY_COST / REFRESH_SHARE


def test_refreshes_are_never_too_close() -> None:
    assert refresh_pause(10, 1) == MIN_REFRESH_INTERVAL
