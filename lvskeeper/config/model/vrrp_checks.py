"""The defaults of the probes in a ``vrrp_check``."""

from typing import Final

from lvskeeper.config.model.checks import Connected, UdpCheck
from lvskeeper.units import Address, parse_address

USUAL_PORTS: Final = {"HTTP_GET": 80, "SSL_GET": 443, "DNS_CHECK": 53, "SMTP_CHECK": 25}
NEED_PORTS: Final = ("TCP_CHECK", "UDP_CHECK")
KINDS: Final = (*USUAL_PORTS, *NEED_PORTS, "PING_CHECK")
OF_REAL_SERVERS: Final = {
    "retry": "Use `fall` of the vrrp_check.",
    "nb_get_retry": "Use `fall` of the vrrp_check.",
    "delay_before_retry": "Use `interval` of the vrrp_check.",
    "delay_loop": "Use `interval` of the vrrp_check.",
    "warmup": "Remove it. To give a service time to start, use vrrp_startup_delay in global_defs, "
    "or warmup in its vrrp_resource.",
    "alpha": "Use `init_fail` of the vrrp_check.",
    "flap_damping": "Use `rise` of the vrrp_check.",
    "log_all_failures": "Remove it.",
    "fast_recovery": "Remove it.",
    "expiry_warning": "Remove it: only checks of real servers report certificates that expire.",
}
"""Keywords of probes that have no effect in a ``vrrp_check``, each with its hint."""


def address_of(probe: Connected) -> Address:
    """Return the address that *probe* asks: by default this machine."""
    return probe.connect_ip or parse_address(
        "::1" if len(probe.bindto or b"") == 16 else "127.0.0.1"
    )


def share_of_timeout(probe: Connected) -> float:
    """Return the part of its check's ``timeout`` for which *probe* may wait."""
    # Without a reply, UDP_CHECK waits for its whole timeout, and then sends a ping.
    return 0.5 if isinstance(probe, UdpCheck) and probe.require_reply is None else 1.0
