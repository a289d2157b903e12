"""Whether this machine forwards, and whether lvskeeper has switched that on.

The kernel forwards with any value but 0 (Documentation/networking/ip-sysctl.rst). lvskeeper writes
2, and so sees when an administrator or a program such as Docker wants a router: they write 1.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.kernel.system.sysctls import FORWARDING, ROOT, Requirement, read_number
from lvskeeper.kernel_names import daemon_number

LIMITED: Final = 2
REDIRECTS: Final = "net/ipv4/conf/all/accept_redirects"
"""The kernel sets it to 0 when IPv4 forwarding begins, and to 1 when it ends."""


def is_limited(family: Family, root: Path = ROOT) -> bool:
    """Return whether lvskeeper has switched forwarding on for *family*."""
    return daemon_number() == 1 and read_number(FORWARDING[family], root) == LIMITED


def may_limit(family: Family, root: Path = ROOT) -> bool:
    """Return whether nothing else needs forwarding for *family*.

    A further daemon does not limit it, because each would drop the replies of the other's servers.
    """
    if daemon_number() != 1 or read_number(FORWARDING[family], root) != 0:
        return is_limited(family, root)
    return family is Family.INET6 or not any(_devices_with("ipv4", "forwarding", root))


def keeping_adverts(root: Path = ROOT) -> list[Requirement]:
    """Return what keeps the routes from router advertisements when IPv6 forwarding begins."""
    lost = "the machine loses its default route from router advertisements"
    return [Requirement(name, 2, lost) for name in _devices_with("ipv6", "accept_ra", root)]


def _devices_with(family: str, sysctl: str, root: Path) -> Iterator[str]:
    """Yield the name of *sysctl* for each device on which it is 1."""
    for device in sorted((root / f"net/{family}/conf").glob("*")):
        name = f"net/{family}/conf/{device.name}/{sysctl}"
        if device.name not in {"all", "lo"} and read_number(name, root) == 1:
            yield name
