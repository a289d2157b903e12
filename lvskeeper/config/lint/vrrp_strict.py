"""Rules for ``vrrp_strict``, with which keepalived refuses or ignores features outside the RFC."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.vrrp_instance import VrrpSite
from lvskeeper.core.vrrp.machine.timers import OWNER

_HINT: Final = "Remove it, or vrrp_strict."
_LINK_LOCAL: Final = (0xFE, 0x80)
_ANNOUNCE: Final = ("garp_lower_prio_delay", "garp_lower_prio_repeat")


def strict_rules(site: VrrpSite) -> Iterator[Diagnostic]:
    """Check an instance with ``vrrp_strict``."""
    if not site.resolved.strict:
        return
    yield from _refused(site)
    yield from _ignored(site)


def _refused(site: VrrpSite) -> Iterator[Diagnostic]:
    instance, resolved = site.instance, site.resolved
    if not instance.virtual_ipaddress:
        message = "vrrp_strict requires a VIP"
        yield error(
            Code.STRICT, site.span(), message, "Add virtual_ipaddress, or remove vrrp_strict."
        )
    if instance.unicast_peer:
        # keepalived 2.2.7 accepts it without a warning
        message = "unicast is not part of the RFC that vrrp_strict enforces, but the peers are used"
        yield warning(Code.STRICT, site.span("unicast_peer", word=0), message, _HINT)
    if resolved.family == 6 and instance.version == 2:
        message = "with vrrp_strict, version 2 does not support IPv6"
        yield error(Code.STRICT, site.span("version"), message, "Set version 3.", ignored=True)
    if resolved.family == 6 and resolved.addresses:
        first = resolved.addresses[0].address
        if first[0] != _LINK_LOCAL[0] or first[1] & 0xC0 != _LINK_LOCAL[1]:
            message = "with vrrp_strict, the first IPv6 VIP must be link-local"
            at = site.entry("virtual_ipaddress", first)
            hint = "Put an address of fe80::/10 first."
            yield error(Code.STRICT, at, message, hint, logged=True)


def _ignored(site: VrrpSite) -> Iterator[Diagnostic]:
    instance, resolved = site.instance, site.resolved
    if instance.state == "MASTER" and resolved.priority != OWNER:
        message = "with vrrp_strict, it starts as BACKUP, because it does not own its addresses"
        hint = "Set state BACKUP, or priority 255 if this router owns the addresses."
        yield warning(Code.STRICT, site.span("state"), message, hint)
    if instance.authentication and resolved.version == 2:
        message = "authentication is ignored with vrrp_strict"
        yield warning(Code.STRICT, site.span("authentication", word=0), message, _HINT)
    if instance.preempt_delay:
        message = "preempt_delay is ignored with vrrp_strict"
        yield warning(Code.STRICT, site.span("preempt_delay"), message, _HINT)
    if (
        instance.accept is not None
        and resolved.version == 2
        and instance.accept is not resolved.accept
    ):
        message = "with vrrp_strict and version 2, only the owner of the addresses accepts packets"
        yield warning(Code.STRICT, site.span("accept", "no_accept", word=0), message, _HINT)
    if instance.lower_prio_no_advert is False:
        message = "lower_prio_no_advert stays on with vrrp_strict"
        yield warning(Code.STRICT, site.span("lower_prio_no_advert"), message, _HINT)
    if instance.higher_prio_send_advert:
        message = "higher_prio_send_advert stays off with vrrp_strict"
        yield warning(Code.STRICT, site.span("higher_prio_send_advert"), message, _HINT)
    if instance.vmac_xmit_base:
        message = "vmac_xmit_base stays off with vrrp_strict"
        yield warning(Code.STRICT, site.span("vmac_xmit_base", word=0), message, _HINT)
    if instance.down_timer_adverts not in {None, 3}:
        message = "with vrrp_strict, a backup always waits for three missing adverts"
        yield warning(Code.STRICT, site.span("down_timer_adverts"), message, _HINT)
    given = [name for name in _ANNOUNCE if site.given(name)]
    if given:
        message = f"{given[0]} is ignored with vrrp_strict"
        yield warning(Code.STRICT, site.span(given[0], word=0), message, _HINT)
