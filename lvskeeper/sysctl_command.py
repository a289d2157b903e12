"""Names of sysctls as sysctl(8) reads them, and the command that sets them."""

import shlex
from collections.abc import Mapping
from typing import Final

QUIET_ARP: Final = {"net.ipv4.conf.all.arp_ignore": 1, "net.ipv4.conf.all.arp_announce": 2}
"""With these, each interface uses only its own addresses in ARP."""

_COMMAND: Final = "sysctl -w "


def dotted(path: str) -> str:
    """Return the name for a *path* below ``/proc/sys``; a dot, as in a VLAN, becomes a slash."""
    return path.translate(str.maketrans("/.", "./"))


def of_device(device: str, name: str) -> str:
    """Return the full name of the IPv4 sysctl *name* of *device*."""
    return dotted(f"net/ipv4/conf/{device}/{name}")


def sysctl_command(settings: Mapping[str, int | str]) -> str:
    """Return the shell command that gives the named sysctls their values."""
    return _COMMAND + shlex.join(f"{name}={value}" for name, value in settings.items())


def settings_of(command: str) -> list[str]:
    """Return each ``name=value`` of a :func:`sysctl_command`; nothing for another command."""
    if not command.startswith(_COMMAND):
        return []
    return shlex.split(command.removeprefix(_COMMAND))
