"""What ``plan`` says of the eBPF programs."""

import contextlib

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace

from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.planning.change import Effect
from lvskeeper.daemon.planning.programs import program_changes
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK

SAME_TIME = "; the servers must change at the same time"


def changes(working, present=("a", "b"), **keywords) -> list[tuple[str, Effect]]:
    server = RealServerSpec(bytes(4), 80, Forward.FULLNAT, **keywords)
    spec = DirectorSpec(
        virtual_servers=tuple(VirtualServerSpec(name, (), "rr", (server,)) for name in "ab")
    )
    found = program_changes(spec, working, native=False, present=present)
    return [(one.what, one.impact) for one in found]


def test_beside_a_daemon_each_virtual_server_counts() -> None:
    assert changes({"proxy_protocol": ("a", "b")}, proxy_protocol=True) == []
    assert changes({"proxy_protocol": ("a",), "toa": ("b",)}, proxy_protocol=True) == [
        ("switch `toa` off for b", Effect.IN_PLACE),
        (f"switch `proxy_protocol` on for b{SAME_TIME}", Effect.INTERRUPTS),
    ]


def test_a_new_virtual_server_has_no_clients_to_interrupt() -> None:
    assert changes({"proxy_protocol": ("a",)}, present=("a",), proxy_protocol=True) == [
        ("switch `proxy_protocol` on for b", Effect.IN_PLACE)
    ]


@pytest.mark.integration
@pytest.mark.root
@NEEDS_PROGRAMS
def test_without_a_daemon_the_devices_count() -> None:
    with empty_namespace(), contextlib.closing(DirectorPrograms()) as programs:
        assert changes(None) == []
        assert [what for what, _ in changes(None, toa=254)] == [
            "switch `toa` on for a", "switch `toa` on for b",
        ]  # fmt: skip
        programs.attach_to([LOOPBACK])
        assert changes(None, toa=254) == []
        assert changes(None) == [("switch `toa` off for all", Effect.IN_PLACE)]
