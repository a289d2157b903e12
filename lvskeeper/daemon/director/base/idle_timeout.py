"""Lets an idle TCP session outlive the usual keepalive, where that harms nothing."""

from typing import Final

from msgspec.structs import replace

from lvskeeper.core.ipvs.types import TRANSLATING
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec

KERNEL_TIMEOUT: Final = 900
IDLE_TIMEOUT: Final = 7440
"""Seconds: TCP's keepalive comes after two hours, and RFC 5382 (REQ-5) adds four minutes."""


def with_idle_timeout(spec: DirectorSpec, present: int, *, is_shared: bool) -> DirectorSpec:
    """Return *spec* as if it had the right `lvs_timeouts`, unless another one has chosen that.

    The *present* timeout *is_shared* if another program has services too.
    """
    if spec.timeouts.tcp or present not in {KERNEL_TIMEOUT, IDLE_TIMEOUT}:
        return spec
    is_safe = spec.manage_sysctls and not is_shared and all(map(_sees_ends, spec.virtual_servers))
    wanted = IDLE_TIMEOUT if spec.virtual_servers and is_safe else KERNEL_TIMEOUT
    if wanted == present == KERNEL_TIMEOUT:
        return spec
    return replace(spec, timeouts=replace(spec.timeouts, tcp=wanted))


def _sees_ends(virtual: VirtualServerSpec) -> bool:
    """Return whether IPVS sees each end of a connection, and no limit counts abandoned ones."""
    is_limited = virtual.access is not None and virtual.access.connections > 0
    if virtual.announce or virtual.scheduler == "ovf" or is_limited:
        return False
    return all(server.forward in TRANSLATING and not server.upper for server in virtual.servers)
