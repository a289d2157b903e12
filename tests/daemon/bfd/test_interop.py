"""The bfd role against FRR's bfdd and against keepalived, over a real link."""

import pytest
from msgspec.structs import replace
from support.vrrp.bfd_peers import (
    HAS_BFDD,
    HAS_KEEPALIVED,
    Bfdd,
    Keepalived,
    Role,
    checked_by_tshark,
    ending,
)
from support.vrrp.two_hosts import HERE4, HERE6, THERE4, THERE6, two_hosts
from support.waiting import wait_until

from lvskeeper.core.bfd.spec import SessionSpec

pytestmark = [pytest.mark.integration, pytest.mark.root]

PEER4 = SessionSpec("peer", THERE4, HERE4, min_rx=0.2, min_tx=0.2, multiplier=5)
"""The detection time of a second is long enough for a busy machine."""
PEER6 = replace(PEER4, name="far", neighbour=THERE6, source=HERE6, multihop=True, max_hops=10)
FOUR, SIX = PEER4, replace(PEER4, name="six", neighbour=THERE6, source=HERE6)
ALL = (
    FOUR,
    SIX,
    replace(FOUR, name="far4", multihop=True, max_hops=-1),
    replace(SIX, name="far6", multihop=True, max_hops=-1),
)
"""Every kind of session, with the defaults of a ``bfd_instance``."""
TTLS = pytest.mark.parametrize("ttl", [0, 64])


@pytest.mark.skipif(not HAS_BFDD, reason="needs FRR with bfdd")
def test_bfdd(tmp_path):
    """A session over one hop with IPv4, and one over several hops with IPv6."""
    peers = (
        "peer 192.0.2.1 local-address 192.0.2.2 interface eth0",
        "peer 2001:db8::1 multihop local-address 2001:db8::2",
    )
    settings = "  detect-multiplier 4\n  receive-interval 100\n  transmit-interval 60\n"
    both = {"names": ("peer", "far")}
    with (
        two_hosts() as (here, there),
        checked_by_tshark(here, tmp_path),
        ending(Bfdd(there, "bfd\n" + "".join(f" {peer}\n{settings}" for peer in peers))) as bfdd,
        ending(Role(here, tmp_path, PEER4, PEER6)) as role,
    ):
        role.wait_for("up", **both)
        bfdd.wait_for(
            status="up", remote_transmit_interval=200, remote_receive_interval=200,
            remote_detect_multiplier=5,
        )  # fmt: skip
        role.reload(
            *(replace(spec, min_rx=0.3, min_tx=0.25, multiplier=6) for spec in (PEER4, PEER6))
        )
        bfdd.wait_for(
            status="up", remote_transmit_interval=250, remote_receive_interval=300,
            remote_detect_multiplier=6,
        )  # fmt: skip
        assert len(role.changes("peer")) == 1, "new intervals do not end the session"

        for peer in peers:
            bfdd.query("configure", "bfd", peer, "shutdown")
        role.wait_for("admin_down", "the neighbour ended the session", **both)
        for peer in peers:
            bfdd.query("configure", "bfd", peer, "no shutdown")
        role.wait_for("up", **both)

        for peer in peers:
            bfdd.query("configure", "bfd", peer, "transmit-interval 500")
        wait_until(
            lambda: {one["detection"] for one in role.view()["sessions"]} == {2.0},
            lambda: f"not four times 500 ms: {role.view()}",
            pause=0.1,
        )
        here.ip("link set eth0 down")
        role.wait_for("down", "no packet for", **both)
        bfdd.wait_for(status="down", diagnostic="control detection time expired")
        here.ip("link set eth0 up", "addr replace 2001:db8::1/64 dev eth0 nodad")
        role.wait_for("up", **both)

        role.stop()
        bfdd.wait_for(status="down", remote_diagnostic="administratively down")
        with ending(Role(here, tmp_path, PEER4, PEER6)) as again:
            again.wait_for("up", **both)
            bfdd.kill()
            again.wait_for("down", "no packet for", **both)


@pytest.mark.skipif(not HAS_KEEPALIVED, reason="needs keepalived")
def test_keepalived(tmp_path):
    settings = (
        " neighbor_ip 192.0.2.1\n source_ip 192.0.2.2\n min_rx 100\n min_tx 60\n multiplier 4"
    )
    with (
        two_hosts() as (here, there),
        checked_by_tshark(here, tmp_path),
        ending(Role(here, tmp_path, PEER4)) as role,
        ending(Keepalived(there, tmp_path, {"peer": settings})) as keepalived,
    ):
        role.wait_for("up")
        keepalived.wait_for("Up")
        role.reload(replace(PEER4, min_rx=0.3, min_tx=0.25, multiplier=6))
        here.ip("link set eth0 down")
        role.wait_for("down", "no packet for")
        keepalived.wait_for("Down")
        here.ip("link set eth0 up")
        role.wait_for("up")
        keepalived.wait_for("Up")
        role.stop()
        keepalived.wait_for("Down")
        with ending(Role(here, tmp_path, PEER4)) as again:
            again.wait_for("up")
            keepalived.kill()
            again.wait_for("down", "no packet for")


@TTLS
def test_two_lvskeepers_meet_in_every_kind_of_session(tmp_path, ttl):
    here_specs = [replace(spec, ttl=ttl) for spec in ALL]
    there_specs = [
        replace(spec, neighbour=spec.source, source=spec.neighbour) for spec in here_specs
    ]
    for name in ("here", "there"):
        (tmp_path / name).mkdir()
    with (
        two_hosts() as (here, there),
        ending(Role(here, tmp_path / "here", *here_specs)) as role,
        ending(Role(there, tmp_path / "there", *there_specs)),
    ):
        role.wait_for("up", names=[spec.name for spec in ALL])


@pytest.mark.skipif(not HAS_BFDD, reason="needs FRR with bfdd")
@TTLS
def test_bfdd_meets_every_kind_of_session(tmp_path, ttl):
    peers = "".join(
        f" peer {spec_source} {hops}\n"
        for spec_source, hops in (
            ("192.0.2.1", "local-address 192.0.2.2 interface eth0"),
            ("2001:db8::1", "local-address 2001:db8::2 interface eth0"),
            ("192.0.2.1", "multihop local-address 192.0.2.2"),
            ("2001:db8::1", "multihop local-address 2001:db8::2"),
        )
    )
    with (
        two_hosts() as (here, there),
        ending(Bfdd(there, f"bfd\n{peers}")),
        ending(Role(here, tmp_path, *(replace(spec, ttl=ttl) for spec in ALL))) as role,
    ):
        role.wait_for("up", names=[spec.name for spec in ALL])


@pytest.mark.skipif(not HAS_KEEPALIVED, reason="needs keepalived")
@pytest.mark.parametrize("ttl", [0, 64, 255])
def test_keepalived_meets_every_session_over_one_hop(tmp_path, ttl):
    """Its sessions over several hops came with version 2.4."""
    own = f" hoplimit {ttl}\n" if ttl else ""
    sessions = {
        name: f" neighbor_ip {here}\n source_ip {there}\n min_rx 200\n min_tx 200\n{own}"
        for name, here, there in (
            ("peer", "192.0.2.1", "192.0.2.2"),
            ("six", "2001:db8::1", "2001:db8::2"),
        )
    }
    with (
        two_hosts() as (here, there),
        ending(Role(here, tmp_path, *(replace(one, ttl=ttl) for one in (FOUR, SIX)))) as role,
        ending(Keepalived(there, tmp_path, sessions)) as keepalived,
    ):
        role.wait_for("up", names=["peer", "six"])
        keepalived.wait_for("Up")
