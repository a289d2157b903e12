"""The first version of Linux with each feature, for ``doctor`` and for the manual."""

from collections.abc import Callable
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.types import Forward, TunnelType
from lvskeeper.daemon.specs.director import RealServerSpec, VirtualServerSpec, XdpMode
from lvskeeper.doctor.findings import Needs
from lvskeeper.kernel.system.release import is_at_least

type UsageTest = Callable[[Needs], object]

OWNED: Final = "owned tables"


class Feature(NamedTuple):
    """A row of the table."""

    name: str
    since: str
    is_used: UsageTest
    proof: str = ""
    """The nft feature that ``doctor`` tests, because a distribution may have backported it."""
    is_tried: bool = False
    """Whether another check of ``doctor`` tries it and reports the result, whatever the version."""

    def is_newer_than(self, release: str) -> bool:
        """Return whether it came after the version in *release*, the output of ``uname -r``."""
        return not is_at_least(self.since, release)


def _service(uses: Callable[[VirtualServerSpec], object]) -> UsageTest:
    """Return a test whether any virtual server *uses* a feature; false on FULLNAT kernels.

    These kernels either have the feature or refuse it.
    """
    return lambda needs: (
        needs.director and not needs.native and any(map(uses, needs.director.virtual_servers))
    )


def _server(uses: Callable[[RealServerSpec], object]) -> UsageTest:
    return _service(lambda virtual: any(map(uses, virtual.servers)))


def _tunnel(kind: TunnelType) -> UsageTest:
    return _server(lambda server: server.forward is Forward.TUN and server.tunnel.kind is kind)


def _has_no_file(needs: Needs) -> bool:
    return not (needs.given or needs.native)


def _has_xdp(needs: Needs) -> object:
    return needs.cookies and needs.director and needs.director.syn_proxy_xdp is not XdpMode.NO


FEATURES: Final = (
    Feature("VRRP, health checks, NAT, DR, TUN", "2.6.32", lambda _: True),
    Feature(
        "FULLNAT and SYN cookies on kernels patched for FULLNAT",
        "2.6.32",
        lambda needs: needs.native,
    ),
    Feature("`lb_algo mh`", "4.18", lambda needs: "mh" in needs.schedulers, is_tried=True),
    Feature(
        "FULLNAT on a stock kernel",
        "5.2",
        lambda needs: needs.fullnat or _has_no_file(needs),
        "source NAT",
    ),
    Feature("TUN by GUE", "5.2", _tunnel(TunnelType.GUE)),
    Feature(
        "`check_vip`",
        "5.2",
        _server(lambda server: any(check.way for check in server.checks)),
        is_tried=True,
    ),
    Feature("TUN by GRE", "5.3", _tunnel(TunnelType.GRE)),
    Feature(
        "SYN cookies on a stock kernel",
        "5.3",
        lambda needs: needs.cookies or _has_no_file(needs),
        "SYN cookies",
    ),
    Feature("access lists and limits per client", "5.4", _service(lambda virtual: virtual.access)),
    Feature(
        "SYN cookies without delays and with resets of old connections; also needs nft 1.0.3",
        "5.10",
        lambda needs: needs.cookies,
        "early reject",
    ),
    Feature(
        "FULLNAT connections that outlive `nft flush ruleset`",
        "5.12",
        lambda needs: needs.fullnat,
        OWNED,
    ),
    Feature(
        "`on_server_down reset`",
        "5.12",
        _server(lambda server: server.reset_after is not None),
        OWNED,
    ),
    Feature(
        "probing a real server as soon as it refuses a client",
        "5.12",
        _server(lambda server: server.checks and server.forward in {Forward.NAT, Forward.FULLNAT}),
        OWNED,
    ),
    Feature("`redispatch`", "5.12", _service(lambda virtual: virtual.redispatch), OWNED),
    Feature("SYN cookies in XDP", "6.0", _has_xdp, is_tried=True),
    Feature(
        "`toa`: real servers see the client's address behind FULLNAT",
        "6.1",
        lambda needs: needs.toa,
        is_tried=True,
    ),
    Feature(
        "`proxy_protocol`", "6.1", _server(lambda server: server.proxy_protocol), is_tried=True
    ),
    Feature("`fast_path`", "6.1", _service(lambda virtual: virtual.fast_path), is_tried=True),
)
_HEAD: Final = "| feature | since Linux |\n| --- | --- |\n"


def with_table(page: str) -> str:
    """Return the text of *page* with the current rows in its table of kernels."""
    before, _, rest = page.partition(_HEAD)
    rows = "".join(f"| {feature.name} | {feature.since} |\n" for feature in FEATURES)
    return before + _HEAD + rows + rest[rest.index("\n\n") + 1 :]
