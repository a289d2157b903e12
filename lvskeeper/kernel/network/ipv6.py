"""Whether an interface takes IPv6 addresses."""

from pathlib import Path
from typing import Final

ROOT: Final = Path("/proc/sys/net/ipv6/conf")


def has_ipv6(device: str) -> bool:
    """Return whether *device* has IPv6.

    It has none if ``disable_ipv6`` is set, its MTU is below 1280, or the kernel lacks IPv6.
    """
    try:
        return (ROOT / device / "disable_ipv6").read_bytes().strip() == b"0"
    except FileNotFoundError:
        return False
    except OSError:  # such as no free descriptor, for which a master must not resign
        return True
