"""Whether this process runs in an unprivileged container, and what the kernel refuses there.

Root of such a container has all capabilities, but only in its own user namespace. That is enough
for the addresses, routes, sockets and nftables of its network namespace. IPVS
(``GENL_ADMIN_PERM``), eBPF (``bpf_capable``), priorities and locked memory ask for a capability in
the host's user namespace.
"""

from pathlib import Path
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError

_HOST: Final = 0xEFFFFFFD
"""``PROC_USER_INIT_INO``: the inode of the first user namespace, the same on every kernel."""


def is_unprivileged() -> bool:
    """Return whether this process is outside the host's user namespace."""
    # The uid map is no proof: a container may have the same one as the host.
    try:
        return Path("/proc/self/ns/user").stat().st_ino != _HOST
    except OSError:
        return False  # a kernel without user namespaces


def cannot_have(what: str, status: ExitStatus = ExitStatus.PERMISSION) -> OperatorError:
    """Return the error for IPVS or eBPF in such a container."""
    return OperatorError(
        f"this unprivileged container cannot have {what}",
        status=status,
        hint="A VIP with vrrp_check or track_script works here, in front of a local program. "
        "For load balancing, use a VM or a privileged container.",
    )
