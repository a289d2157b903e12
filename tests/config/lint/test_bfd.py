"""Findings for BFD sessions and fast fail-over."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import Loaded, load
from lvskeeper.core.vrrp.spec import FastFailover
from lvskeeper.core.vrrp.tracking.priority import Track, TrackId, TrackKind
from lvskeeper.daemon.compile.bfd import REAL_TIME, compile_bfd
from lvskeeper.daemon.compile.router import compile_router

PEER = "bfd_instance peer {\nneighbor_ip 192.0.2.9\n%s\n}\n"
INSTANCE = (
    "vrrp_instance %s {\ninterface eth0\nvirtual_router_id %d\n%s\n"
    "virtual_ipaddress { 192.0.2.%d/24 }\n}\n"
)
CHECKED = (
    "virtual_server 192.0.2.1 80 {\nprotocol TCP\nlb_algo rr\nlb_kind NAT\n"
    "real_server 198.51.100.1 80 {\nBFD_CHECK {\n%s\n}\n}\n}\n"
)
GROUP = "vrrp_sync_group G { group { V1 V2 } }"
TRACKING = "track_bfd {\npeer%s\n}"


def instance(line: str = "", number: int = 1) -> str:
    return INSTANCE % (f"V{number}", number, line, number)


def read(text: str, *, compat: bool = False) -> Loaded:
    return load("a.conf", MemoryFiles({"a.conf": text}), compat=compat)


def codes(text: str) -> list[Code]:
    return [one.code for one in read(text).diagnostics]


USED = instance(TRACKING % "")


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (PEER % "" + USED, []),
        (PEER % "" + CHECKED % "name peer", []),
        (PEER % "", [Code.UNUSED_TRACK]),
        (USED, [Code.TRACK_UNKNOWN]),
        (CHECKED % "name peer", [Code.TRACK_UNKNOWN]),
        (CHECKED % "", [Code.REQUIRED]),
        ("bfd_instance peer {\n}\n" + USED, [Code.REQUIRED]),
        (PEER % "" + PEER % "" + USED, [Code.SAME_NAME]),
        (PEER % "source_ip 2001:db8::1" + USED, [Code.PEER]),
        (PEER % "" + PEER.replace("peer", "other") % "" + USED, [Code.UNUSED_TRACK, Code.BFD]),
        (PEER % "min_rx 1\nmultiplier 3" + USED, [Code.BFD_LOAD]),
        (PEER % "min_rx 0.1" + USED, [Code.BAD_VALUE]),
        ("global_defs {\nbfd_rt_priority 9\n}\n" + PEER % "min_rx 8" + USED, []),
        ("global_defs {\nbfd_rt_priority 9\n}\n" + PEER % "min_rx 5" + USED, [Code.BFD_LOAD]),
        ("global_defs {\nbfd_rlimit_rttime 9\n}\n" + PEER % "" + USED, [Code.NO_EFFECT]),
        (instance("fast_failover"), []),
        (instance("fast_failover 10"), []),
        (instance("fast_failover 5 2"), [Code.BFD_LOAD]),
        (instance("fast_failover 1000"), [Code.BFD]),
        (
            instance("fast_failover") + instance(number=2) + GROUP,
            [Code.GROUP_DIFFERS],
        ),
    ],
)
def test_findings(text: str, found: list[Code]) -> None:
    assert codes(text) == found


@pytest.mark.parametrize(("user", "other"), [("vrrp", "checker"), ("checker", "vrrp")])
def test_a_session_may_be_for_one_process_only(user: str, other: str) -> None:
    uses = {"vrrp": USED, "checker": CHECKED % "name peer"}
    assert codes(PEER % user + uses[user]) == []
    assert codes(PEER % user + uses[other])[0] is Code.TRACK_UNKNOWN
    assert codes(PEER % f"{user}\n{other}" + uses[other]) == []


def test_as_in_keepalived_an_unknown_session_is_not_tracked() -> None:
    loaded = read(USED, compat=True)
    assert loaded.config is not None
    assert loaded.config.vrrp is not None
    assert loaded.config.vrrp.instances[0].track_bfd == ()


def test_as_in_keepalived_the_second_session_to_a_neighbour_is_ignored() -> None:
    other = PEER.replace("peer", "other") % ""
    loaded = read(other + PEER % "" + USED, compat=True)
    assert loaded.config is not None
    assert loaded.config.vrrp is not None
    assert [one.name for one in loaded.config.vrrp.bfd_instances] == ["other"]
    assert loaded.config.vrrp.instances[0].track_bfd == ()


def test_an_entry_has_the_weight_of_its_session_unless_it_has_its_own() -> None:
    for own, weight in (("", 7), (" weight -9", -9)):
        config = read(PEER % "weight 7 reverse" + instance(TRACKING % own)).config
        assert config is not None
        spec = compile_router(config)
        assert spec is not None
        assert spec.instances[0].spec.tracks == (
            Track(TrackId(TrackKind.BFD, "peer"), weight, reverse=True),
        )


def test_fast_failover_needs_no_other_keyword() -> None:
    config = read(instance("fast_failover")).config
    assert config is not None
    router, bfd = compile_router(config), compile_bfd(config)
    assert router is not None
    assert router.instances[0].spec.fast_failover == FastFailover()
    assert bfd is not None
    assert bfd.scheduling.rr_priority == REAL_TIME
    config = read(instance()).config
    assert config is not None
    assert compile_bfd(config) is None
