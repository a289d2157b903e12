"""Rules for BFD sessions and fast fail-over."""

from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.context import place
from lvskeeper.config.lint.vrrp_instance import VrrpSite
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import ADVERTS, first
from lvskeeper.units import Address, format_address

MAX_PACKETS: Final = 40_000.0
"""Packets per second, sent and received. The BFD process needs 10 µs of CPU time for each."""
LATE: Final = {False: 0.05, True: 0.03}
"""Seconds that a busy machine delayed packets in tests, without and with real-time priority."""


def lint_bfd(
    vrrp: VrrpConfig, origin: VrrpOrigin, sites: Sequence[VrrpSite]
) -> Iterator[Diagnostic]:
    """Return the findings for BFD sessions and fast fail-over."""
    yield from _same_neighbour(vrrp, origin)
    for site in sites:
        yield from _fast_failover(site)
    yield from _load(vrrp, origin, sites)


def _same_neighbour(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    seen: dict[Address, str] = {}
    for session, at in zip(vrrp.bfd_instances, origin.of("bfd_instances"), strict=True):
        other = seen.setdefault(session.neighbor_ip, session.name)
        if other != session.name:
            message = f"'{other}' has the same neighbour {format_address(session.neighbor_ip)}"
            hint = "Remove one of them: several instances and checks may use the same session."
            where = place(at, "neighbor_ip", "neighbour_ip")
            yield error(Code.BFD, where, message, hint, logged=True)


def _fast_failover(site: VrrpSite) -> Iterator[Diagnostic]:
    instance = site.instance
    fast = instance.fast_failover
    if fast is None:
        return
    at = site.span("fast_failover", word=0)
    adverts = first(
        instance.down_timer_adverts, site.settings.vrrp_down_timer_adverts, default=ADVERTS
    )
    silence, detection = adverts * instance.advert_int, fast.interval * fast.multiplier
    if detection >= silence:
        message = (
            f"fast_failover has no effect: BFD needs {detection:g} s to find a dead master, and "
            f"missing adverts show it after {silence:g} s"
        )
        yield warning(Code.BFD, at, message, "Set a shorter interval.")


def _load(vrrp: VrrpConfig, origin: VrrpOrigin, sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    """Find intervals that the BFD process cannot keep."""
    fast = {
        (site.instance.interface, site.resolved.family): (
            fast_failover.interval,
            fast_failover.multiplier,
            site,
        )
        for site in sites
        if (fast_failover := site.instance.fast_failover) is not None
    }
    real_time = bool(vrrp.globals.bfd_rt_priority or fast)
    sessions = [
        (
            session.min_tx,
            session.min_rx,
            session.multiplier,
            place(at, "min_tx", "min_rx", "multiplier"),
        )
        for session, at in zip(vrrp.bfd_instances, origin.of("bfd_instances"), strict=True)
    ]
    sessions += [
        (interval, interval, multiplier, site.span("fast_failover", word=0))
        for interval, multiplier, site in fast.values()
    ]
    packets = 0.0
    for sent, received, multiplier, at in sessions:
        packets += 1 / sent + 1 / received
        if packets > MAX_PACKETS:
            message = f"up to here, sessions need more than {MAX_PACKETS:.0f} packets per second"
            yield warning(Code.BFD_LOAD, at, message, "Set longer intervals.")
            return
        detection = min(sent, received) * multiplier
        if detection < LATE[real_time]:
            message = (
                f"the session goes down after {detection * 1000:g} ms without a packet, but a busy "
                "machine may delay them for longer"
            )
            hint = "Set a longer interval."
            if not real_time:
                hint = "Set bfd_rt_priority in global_defs, or a longer interval."
            yield warning(Code.BFD_LOAD, at, message, hint)
            return
