"""Describe what the kernel does not have as asked, from the events that reported it."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from lvskeeper.observe.events.catalogue import SysctlWrong, UpkeepFailed
from lvskeeper.observe.events.fullnat import LocalAddressFailed
from lvskeeper.observe.events.programs import (
    FastPathUnavailable,
    ProxyProtocolUnavailable,
    ToaUnavailable,
)
from lvskeeper.observe.events.syn_cookies import XdpUnavailable
from lvskeeper.observe.events.vips import VipBindFailed, VipChecksUnavailable, VipRefused
from lvskeeper.observe.events.vrrp import SchedulingFailed
from lvskeeper.observe.status.views import RefusalView

_KEYWORDS: Final = {
    ToaUnavailable: "toa",
    ProxyProtocolUnavailable: "proxy_protocol",
    VipChecksUnavailable: "check_vip",
    FastPathUnavailable: "fast_path",
}


def view_refusals(
    events: Iterable[object], groups: Mapping[str, str] | None = None
) -> Iterator[RefusalView]:
    """Yield a view for each of *events* that reported a refusal.

    A setting in ``ipvs_sysctls`` that this kernel does not know is none: it is left out.

    *groups* has the local-address group of each local address.
    """
    for event in events:
        match event:
            case UpkeepFailed(message=message, hint=hint):
                yield RefusalView(message, hint)
            case SysctlWrong(sysctl=name, value=value, wanted=wanted, consequence=consequence):
                text = f"{name} is {value}, not {wanted}: {consequence}"
                yield RefusalView(text, f"sysctl -w {name}={wanted}")
            case LocalAddressFailed(address=address, device=device, reason=reason):
                text = f"local address {address} on {device}: {reason}"
                yield RefusalView(text, part=(groups or {}).get(address, ""))
            case VipBindFailed(change=change, reason=reason, hint=hint):
                yield RefusalView(f"{change}: {reason}", hint, change.split()[2].partition("/")[0])
            case (
                ToaUnavailable()
                | ProxyProtocolUnavailable()
                | VipChecksUnavailable()
                | FastPathUnavailable()
            ):
                text = f"`{_KEYWORDS[type(event)]}` does not work: {event.reason}"
                yield RefusalView(text, event.hint)
            case XdpUnavailable(reason=reason):
                text = f"nftables answers a SYN flood without XDP: {reason}"
                yield RefusalView(text, "`syn_proxy_xdp no` does without it")
            case VipRefused(instance=instance, what=what, reason=reason, hint=hint):
                yield RefusalView(f"{what}: {reason}", hint, instance)
            case SchedulingFailed(what=what, reason=reason):
                yield RefusalView(f"the router process runs without {what}: {reason}")
            case _:
                pass
